(ns quorate.ring.borders
  "The borders of partitions as SPLIT_AT has them: keys between commas, with the escapes of a path."
  (:require [clojure.string :as str]
            [quorate.ring.request :as request])
  (:import (clojure.lang ExceptionInfo)
           (java.net URLEncoder)
           (java.nio.charset StandardCharsets)))

(set! *warn-on-reflection* true)

(def ^:private borders-max "As in the engine." 63)

(defn- refuse [& sentence]
  (throw (ex-info (apply str "SPLIT_AT has " sentence) {:error :ring/config})))

(defn- border [entry]
  (let [k (try (request/path-key (str "/" entry))
               (catch ExceptionInfo _
                 (refuse "the entry \"" entry "\", which cannot be decoded; escape its bytes of UTF-8 as in a path, and % as %25.")))]
    (cond (= "" k)                 (refuse "an empty entry; write it like g,n,users/5.")
          (str/starts-with? k "_") (refuse "the entry \"" entry "\", but keys that start with _ are in no partition; leave it out.")
          :else                    k)))

(defn parsed
  "The keys in `text`. Throws an ex-info `:ring/config`."
  [text]
  (let [found (into [] (comp (map str/trim) (map border) (distinct)) (str/split text #"," -1))]
    (when (< (long borders-max) (count found))
      (refuse (count found) " keys; give " borders-max " at most."))
    found))

(defn text
  "The text that is [[parsed]] as `borders`. It needs no quotes in a shell."
  [borders]
  (str/join "," (for [^String k borders]
                  (str/replace (URLEncoder/encode k StandardCharsets/UTF_8) #"\+|\*|%2F|^-" {"+" "%20", "*" "%2A", "%2F" "/", "-" "%2D"}))))
