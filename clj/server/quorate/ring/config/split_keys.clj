(ns quorate.ring.config.split-keys
  "The format of SPLIT_AT: comma-separated, percent-encoded split keys."
  (:require [clojure.string :as str]
            [quorate.ring.http.request :as request])
  (:import (clojure.lang ExceptionInfo)
           (java.net URLEncoder)
           (java.nio.charset StandardCharsets)))

(set! *warn-on-reflection* true)

(def ^:private keys-max "The engine's limit." 63)

(defn- refuse [& message]
  (throw (ex-info (apply str "SPLIT_AT has " message) {:error :ring/config})))

(defn- split-key [entry]
  (let [k (try (request/path-key (str "/" entry))
               (catch ExceptionInfo _
                 (refuse "the entry \"" entry "\", which cannot be decoded; percent-encode UTF-8, and % as %25.")))]
    (when (= "" k)
      (refuse "an empty entry; write it like g,n,users/5."))
    (when (str/starts-with? k "_")
      (refuse "the entry \"" entry "\", but keys that start with _ are in no partition; remove it."))
    k))

(defn parse
  "The split keys in `text`. Throws ex-info `:ring/config`."
  [text]
  (let [found (into [] (comp (map str/trim) (map split-key) (distinct)) (str/split text #"," -1))]
    (when (< (long keys-max) (count found))
      (refuse (count found) " keys; the limit is " keys-max "."))
    found))

(defn text
  "The inverse of [[parse]]. The result needs no quoting in a shell."
  [split-keys]
  (str/join "," (for [^String k split-keys]
                  (str/replace (URLEncoder/encode k StandardCharsets/UTF_8)
                               #"\+|\*|%2F|^-" {"+" "%20", "*" "%2A", "%2F" "/", "-" "%2D"}))))
