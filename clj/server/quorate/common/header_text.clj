(ns quorate.common.header-text
  "Non-ASCII text in HTTP headers. A header is bytes, which Jetty and HttpCore represent as a Latin-1 string."
  (:require [clojure.string :as str]
            [quorate.common.text :refer [fmt]])
  (:import (java.nio.charset StandardCharsets)))

(set! *warn-on-reflection* true)

(defn- latin-1? [text]
  (not (re-find #"[^\x00-\xff]" text)))

(defn decode
  "The text of a header `value` that is UTF-8; any other value is returned unchanged. Decoding never introduces U+FFFD,
  which stands for unknown bytes."
  [^String value]
  (let [text (String. (.getBytes value StandardCharsets/ISO_8859_1) StandardCharsets/UTF_8)]
    (if (and (latin-1? value) (not (str/includes? text "\uFFFD"))) text value)))

(defn encode
  "The header value with the UTF-8 bytes of `text`."
  [^String text]
  (String. (.getBytes text StandardCharsets/UTF_8) StandardCharsets/ISO_8859_1))

(defn escape-url
  "Percent-encodes the characters that the path and query of a URL cannot contain (RFC 3986). Existing escapes stay."
  [path]
  (str/replace path #"[^\w.~!$&'()*+,;=:@/?%-]+"
               (fn [^String text]
                 (str/join (map #(fmt "%%%02X" %) (.getBytes text StandardCharsets/UTF_8))))))
