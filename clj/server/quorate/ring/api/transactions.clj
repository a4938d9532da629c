(ns quorate.ring.api.transactions
  "Several keys in one request: `POST /_txn`, which is atomic, and `POST /_keys`, a bulk load in batches."
  (:require [clojure.string :as str]
            [quorate.impl.futures :refer [done otherwise then then-compose]]
            [quorate.ring.access.audit :as audit]
            [quorate.ring.formats.export-marks :as marks]
            [quorate.ring.formats.times :as times]
            [quorate.ring.formats.values :as values]
            [quorate.ring.http.request :as request]
            [quorate.ring.http.response :as response]
            [quorate.ring.json :as json]
            [quorate.ring.store :as store]
            [quorate.ring.store.keyspaces :as keyspaces])
  (:import (java.nio.charset StandardCharsets)
           (java.util Base64)
           (java.util.concurrent CompletableFuture)))

(set! *warn-on-reflection* true)

(def ^:private operations-max "Guards, or writes, of one transaction." 10000)
(def ^:private part-lines "Keys of one transaction of `POST /_keys`." 1000)

;; --- what clients send

(defn- key-of
  "The bytes of a key that the client has the `right` to use."
  ^bytes [context right k]
  (cond (not (string? k))               (request/refuse 400 "A key must be a string, not " (json/shown k) ".")
        (:keyspace context)             nil
        (contains? #{"" "metrics"} k)   (request/refuse 400 "The key \"" k "\" is reserved.")
        (str/starts-with? k "_")        (request/refuse 400 "Keys that start with _ are reserved."))
  (keyspaces/checked-key context right k))

(defn- check-typed [context field item]
  (when-not (:keyspace context)
    (request/refuse 400 field " needs typed keys; add ?keys=text or ?keys=edn: " (json/shown item) ".")))

(def ^:private value-fields ["value" "base64" "edn"])

(defn- parse-value [context field ^String text item]
  (case field
    "value"  (.getBytes text StandardCharsets/UTF_8)
    "base64" (try (.decode (Base64/getDecoder) text)
                  (catch IllegalArgumentException _
                    (request/refuse 400 "Invalid base64: " (json/shown item) ".")))
    "edn"    (do (check-typed context field item)
                 (keyspaces/stored-edn context "value" text))))

(defn- value-of
  "What to store for the one of the [[value-fields]] that `item` has; nil if it has none."
  ^bytes [context item]
  (let [[field other] (filter item value-fields)]
    (cond other                  (request/refuse 400 "Specify " field " or " other ", not both: " (json/shown item) ".")
          (string? (item field)) (cond->> (parse-value context field (item field) item)
                                   (not= "edn" field) (keyspaces/stored-value context))
          field                  (request/refuse 400 "A value must be a string: " (json/shown item) "."))))

(def ^:private guard-fields (into #{"key" "revision" "exists"} value-fields))

(defn- guard [context {:strs [revision exists] k "key" :as item}]
  (json/only guard-fields item)
  (let [k (key-of context :read k), value (value-of context item)]
    (cond (and (nat-int? revision) (nil? exists) (nil? value)) [:mod-revision k revision]
          (and (boolean? exists) (nil? revision) (nil? value)) [(if exists :exists :absent) k]
          (and value (nil? revision) (nil? exists))            [:value k value]
          :else (request/refuse 400 "A condition needs a key and one of revision, exists, value, base64 or edn: "
                                (json/shown item) "."))))

(def ^:private put-fields (into #{"put"} cat [value-fields times/expiry-fields]))
(def ^:private add-fields (into #{"add" "by"} times/expiry-fields))
(def ^:private write-fields (conj put-fields "add" "by" "delete" "get"))
(def ^:private line-fields (into #{"key" "key_base64" "revision" "ephemeral"} cat [value-fields times/expiry-fields]))

(defn- put [context k item]
  [:put k
   (or (value-of context item) (request/refuse 400 "Missing value: " (json/shown item) "."))
   (times/expiry item)])

(defn- add
  "Returns the sum, so it needs both rights."
  [context {:strs [by] k "add" :or {by 1} :as item}]
  (check-typed context "add" item)
  (when-not (int? by)
    (request/refuse 400 "by must be a 64-bit integer: " (json/shown item) "."))
  [:add (keyspaces/check context :read (key-of context :write k) k) by
   (cond-> (times/expiry item) (false? (item "keep_ttl")) (assoc :keep-ttl? false))])

(defn- write [context {:strs [delete get] :as item}]
  (json/only write-fields item)
  (cond (contains? item "put")  (put context (key-of context :write (item "put")) (json/only put-fields item))
        (contains? item "add")  (add context (json/only add-fields item))
        delete                  [:delete (key-of context :write ((json/only #{"delete"} item) "delete"))]
        get                     [:get (key-of context :read ((json/only #{"get"} item) "get"))]
        :else                   (request/refuse 400 "An operation needs put, add, delete or get, with a key: "
                                                (json/shown item) ".")))

(defn- items [f part content]
  (let [found (get content part)]
    (when-not (or (nil? found) (vector? found))
      (request/refuse 400 "\"" part "\" must be an array."))
    (when (< (long operations-max) (count found))
      (request/refuse 413 "\"" part "\" has " (count found) " elements; at most " operations-max " are allowed."))
    (mapv f found)))

;; --- transactions

(defn- entry [context {:keys [value mod-revision revision]}]
  (merge (when value (keyspaces/value-json context value)) {:revision (or mod-revision revision)}))

(defn- result [context {:keys [existed? value] :as found}]
  (cond (nil? found)      nil
        (some? existed?)  {:existed existed?}
        (int? value)      {:sum value}
        :else             (entry context found)))

(defn transact
  "A future of the response with a transaction's outcome."
  [{:keys [store] :as context} {:keys [octets]}]
  (let [content (json/read-object (values/body-text octets) #{"if" "then" "else"})
        txn     {:if   (items #(guard context %) "if" content)
                 :then (items #(write context %) "then" content)
                 :else (items #(write context %) "else" content)}]
    (audit/note! context :writes txn)
    (then (store/transact store txn)
          (fn [{:keys [succeeded? revision results failed-guard current]}]
            (response/json 200 (cond-> {:succeeded succeeded?, :revision revision
                                        :results   (mapv #(result context %) results)}
                                 failed-guard (assoc :failed-condition failed-guard
                                                     :current (some->> current (entry context)))))))))

;; --- many keys

(defn- line-key [context {k "key", encoded "key_base64", :as item}]
  (cond (nil? encoded)                   (key-of context :write k)
        (and (nil? k) (string? encoded)) (->> (parse-value context "base64" encoded item)
                                              (keyspaces/checked-bytes context :write))
        :else (request/refuse 400 "Specify either key or key_base64, as a string: " (json/shown item) ".")))

(defn- line
  "The line's write, or the keyword of its `times/omission`."
  [context n text]
  (try
    (when (re-find #"^\s*(?:\[|\{\s*$)" text)
      (request/refuse 400 "Expected JSON Lines, with one object on each line; convert an array with jq -c '.[]'."))
    (let [item  (json/read-object text line-fields)
          write (put context (line-key context item) item)]
      (when-not (contains? #{nil false true} (item "ephemeral"))
        (request/refuse 400 "ephemeral must be true or false."))
      (or (times/omission item) write))
    (catch clojure.lang.ExceptionInfo e
      (request/refuse (:status (response/failure e)) "Line " (inc (long n)) ": " (ex-message e)))))

(defn- lines-of
  "The [[line]]s of a body, which may be a whole export."
  [context ^String text]
  (let [state (volatile! nil)
        lines (into [] (keep-indexed (fn [n text]
                                       (if-let [mark (marks/mark text)]
                                         (do (vswap! state marks/after mark) nil)
                                         (when-not (str/blank? text) (line context n text)))))
                    (iterator-seq (.iterator (.lines text))))]
    (marks/check-finished @state)
    lines))

(defn- write-parts
  "Writes one part after the other. A future of the response."
  ^CompletableFuture [store [part & more] written revision]
  (if (nil? part)
    (done (response/json 200 {:written written, :revision revision}))
    (let [written (+ (long written) (count part))]
      (then-compose (store/transact store {:if [], :then part, :else []})
                    (fn [{:keys [revision]}]
                      (-> (then-compose (done more) #(write-parts store % written revision))
                          (otherwise #(response/partial-failure
                                       (str "The first " written " keys were written; resend the rest.") %))))))))

(defn- write-groups
  "Writes the keys of `part` with one transaction for each partition, all at once. A future that completes when all have
  ended."
  [store part]
  (CompletableFuture/allOf
   (into-array CompletableFuture (for [group (vals (group-by #(store/partition-of store (second %)) part))]
                                   (then-compose (done group) #(store/transact store {:if [], :then %, :else []}))))))

(defn- write-partitioned
  "[[write-parts]] for keys of several partitions, which have no common revision."
  ^CompletableFuture [store [part & more] written]
  (if (nil? part)
    (done (response/json 200 {:written written, :revision nil}))
    (-> (write-groups store part)
        (then-compose (fn [_] (write-partitioned store more (+ (long written) (count part)))))
        (otherwise #(response/partial-failure (str "The first " written " keys were written, and possibly others; "
                                                   "resend the rest. One partition failed:")
                                              %)))))

(defn load-keys
  "All lines are read before the first one is written, so that a mistake in one changes nothing."
  [{:keys [store] :as context} {:keys [octets]}]
  (let [lines   (lines-of context (values/body-text octets))
        puts    (filterv vector? lines)
        omitted (frequencies (keep {:ephemeral :skipped, :expired :expired} (filter keyword? lines)))
        parts   (partition-all part-lines puts)]
    (audit/note! context :writes {:then puts})
    (then (if (and (store/partitioned? store) (next (distinct (map #(store/partition-of store (second %)) puts))))
            (write-partitioned store parts 0)
            (write-parts store parts 0 nil))
          #(if (and (:data %) (seq omitted))
             (response/json 200 (merge (:data %) omitted))
             %))))
