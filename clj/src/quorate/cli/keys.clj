(ns quorate.cli.keys
  "Commands that read and write keys. Each takes the context, see `quorate.cli.arguments`, and its arguments."
  (:require [clojure.string :as str]
            [quorate.cli.answers :refer [ask data flush! hint say stop whole]]
            [quorate.cli.arguments :as arguments]
            [quorate.cli.http :as http]
            [quorate.cli.tables :as tables]))

(set! *warn-on-reflection* true)

(defn- key-path [{:keys [keyspace options] :as context} k]
  (let [reserved? (or (contains? #{"" "metrics"} k) (str/starts-with? k "_"))
        query     (remove nil? [(some->> keyspace (str "keys="))
                                (some->> (options "--while") http/escaped (str "while="))])]
    (cond (not reserved?)     (str "/" (http/escaped k) (some->> (seq query) (str/join "&") (str "?")))
          ;; Only the path is reserved, not the typed key.
          (= "text" keyspace) (recur (assoc context :keyspace "edn") (pr-str k))
          (= "edn" keyspace)  (recur context (str " " k))
          :else
          (stop 1 "Invalid key " (pr-str k) ": the empty key, metrics and keys that start with _ are reserved."))))

(defn- prefix-query [{:keys [keyspace]} prefix]
  (str "prefix=" (http/escaped (or prefix "")) (some->> keyspace (str "&keys="))))

(defn- shown-key [{:keys [keyspace]} entry]
  (tables/key-text keyspace (:key entry) (:key-base64 entry)))

(defn list-keys
  "Prints all keys; with `--json` one answer of the server in each line."
  [context [prefix]]
  (loop [cursor nil]
    (let [page (data context (str "/_keys?limit=1000&" (prefix-query context prefix)
                                  (when cursor (str "&cursor=" cursor))))]
      (apply say context page (map #(shown-key context %) (:keys page)))
      (hint context page)
      (flush!)
      (when-let [next (:next page)]
        (recur next)))))

(defn get-key [{:keys [json?] :as context} [k]]
  (let [answer (ask context "GET" (key-path context k))
        value  (whole answer)]
    (if json?
      ;; Loaded on demand: it requires tools.logging, which a server must configure first.
      (say context
           (merge {:key k, :revision (:revision answer)}
                  (if (= "application/edn" (:type answer))
                    {:edn (String. value "UTF-8")}
                    ((requiring-resolve 'quorate.ring.values/as-json) value))))
      (.writeBytes System/out value))))

(def ^:private value-bytes-max "The largest value that any server accepts." (* 8 1024 1024))

(defn- standard-input ^bytes []
  (let [octets (.readNBytes System/in (inc (int value-bytes-max)))]
    (when (< (long value-bytes-max) (alength octets))
      (stop 1 "The value has more than " value-bytes-max " bytes; store it in parts."))
    octets))

(defn- content-type [{:keys [keyspace] :as context}]
  (let [edn? (= "edn" (or (arguments/choice context "--value" ["bytes" "edn"]) keyspace))]
    (when (and edn? (nil? keyspace))
      (stop 2 "Raw keys hold only bytes; use --value edn with --keys text or --keys edn."))
    (when edn? "application/edn")))

(defn put-key [context [k value]]
  (let [answer (ask context "PUT" (key-path context k)
                    {:type (content-type context)
                     :body (if (contains? #{nil "-"} value) (standard-input) (.getBytes ^String value "UTF-8"))})]
    (say context {:key k, :revision (:revision answer)})))

(defn delete-key [context [k]]
  (ask context "DELETE" (key-path context k))
  (say context {:deleted k}))

(defn watch
  "Prints changes, one in each line, until it is interrupted or nobody reads them. Ends with status 3 if the
  server is cut off."
  [context [prefix]]
  (let [path (str "/_changes?" (prefix-query context prefix))]
    (loop [after (:next (data context path))]
      (let [{:keys [changes compacted next]} (data context (str path "&wait=20&after=" after))]
        (when compacted
          (say context {:type "compacted"} "... some changes were missed"))
        (doseq [{:keys [type edn value base64 revision] :as change} changes]
          (say context change
               (str revision " " type " " (shown-key context change) " "
                    (if edn (tables/edn-text edn) (tables/stored value base64)))))
        (flush!)
        (recur next)))))
