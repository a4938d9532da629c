(ns quorate.tools.keys
  "How keys are named in requests."
  (:require [clojure.string :as str]
            [quorate.tools.answers :refer [stop]]
            [quorate.tools.http :as http]))

(set! *warn-on-reflection* true)

(defn reserved?
  "Whether the path of the key `k` belongs to the server."
  [k]
  (or (contains? #{"" "metrics"} k) (str/starts-with? k "_")))

(defn fits-path?
  "Whether any server accepts the key `k` in a path, where a character may take nine bytes."
  [k]
  (and (<= (count k) 1500) (not (re-find #"[\x00\uFFFD]|^\.\." k))))

(defn key-target
  "The request target for the key `k`, with more query `parameters`."
  [keyspace k parameters]
  (cond (not (reserved? k)) (http/target (str "/" (http/escaped k)) (assoc parameters :keys keyspace))
        ;; Only the path is reserved, not the typed key.
        (= "text" keyspace) (recur "edn" (pr-str k) parameters)
        (= "edn" keyspace)  (recur keyspace (str " " k) parameters)
        :else (stop 1 "Invalid key " (pr-str k) ": the empty key, metrics and keys that start with _ are reserved.")))
