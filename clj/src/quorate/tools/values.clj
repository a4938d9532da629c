(ns quorate.tools.values
  "How keys and values are sent."
  (:require [clojure.string :as str]
            [quorate.cli.arguments :as arguments]
            [quorate.cli.http :as http]
            [quorate.tools.answers :refer [stop]]))

(set! *warn-on-reflection* true)

(defn reserved?
  "Whether the path of the key `k` belongs to the server."
  [k]
  (or (contains? #{"" "metrics"} k) (str/starts-with? k "_")))

(defn key-target
  "The request target for the key `k`, with more query `parameters`."
  [keyspace k parameters]
  (cond (not (reserved? k)) (http/target (str "/" (http/escaped k)) (assoc parameters :keys keyspace))
        ;; Only the path is reserved, not the typed key.
        (= "text" keyspace) (recur "edn" (pr-str k) parameters)
        (= "edn" keyspace)  (recur keyspace (str " " k) parameters)
        :else (stop 1 "Invalid key " (pr-str k) ": the empty key, metrics and keys that start with _ are reserved.")))

(def ^:private value-bytes-max "The largest value that any server accepts." (* 8 1024 1024))

(defn- standard-input ^bytes []
  (let [octets (.readNBytes System/in (inc (int value-bytes-max)))]
    (when (< (long value-bytes-max) (alength octets))
      (stop 1 "The value has more than " value-bytes-max " bytes; store it in parts."))
    octets))

(defn edn?
  "Whether values are sent as EDN."
  [{:keys [keyspace] :as context}]
  (= "edn" (or (arguments/choice context "--value" ["bytes" "edn"]) keyspace)))

(defn upload
  "The request options that send the argument `value`, or else standard input."
  [context value]
  {:type (when (edn? context) "application/edn")
   :body (if (contains? #{nil "-"} value) (standard-input) (.getBytes ^String value "UTF-8"))})
