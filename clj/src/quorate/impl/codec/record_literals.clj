(ns quorate.impl.codec.record-literals
  "Reads `#my.Order{...}` without its class, so that it is written back as the same bytes. `clojure.edn` alone cannot
  tell it from the tagged literal `#my.Order {...}`, and loses the order of more than eight fields."
  (:require [clojure.edn :as edn]
            [clojure.string :as str]
            [quorate.impl.codec.reader :as reader])
  (:import (clojure.lang PersistentArrayMap)
           (java.util ArrayDeque)
           (quorate.impl UnknownRecord)))

(set! *warn-on-reflection* true)

(def ^:private token
  "A string, character, comment or brace; or a word, with the brace that directly follows it."
  #"(?s)\"(?:[^\"\\]++|\\.)*+\"|\\.|;[^\r\n]*+|[{}]|[^\s,\"\\;\[\](){}]++\{?")

(defn- as-vectors
  "`text` with each record as `#marker [tag field value ...]`."
  [text marker]
  (let [closers (ArrayDeque.)]
    (str/replace text token
                 (fn [found]
                   (cond (= "}" found) (or (.poll closers) found)

                         (and (str/ends-with? found "{") (not (#{\\ \;} (first found))))
                         (let [[_ tag] (re-matches #"#(\p{L}[^/.]*+\.[^/{]*+)\{" found)]
                           (.push closers (if tag "]" "}"))
                           (if tag (str "#" marker " [" tag " ") found))

                         :else found)))))

(defn- record [[tag & fields]]
  (UnknownRecord. tag (PersistentArrayMap. (object-array fields))))

(defn read-records
  "The value of `text`, which must be valid EDN, in a vector; nil if it contains no records."
  [text]
  (when (str/includes? text "#")
    (let [marker    (symbol "quorate" (str "record-" (random-uuid)))
          rewritten (as-vectors text marker)]
      (when (not= text rewritten)
        [(edn/read-string {:readers (assoc (:readers (:options reader/plain)) marker record), :default tagged-literal}
                          rewritten)]))))
