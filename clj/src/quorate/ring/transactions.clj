(ns quorate.ring.transactions
  "Several keys in one request: `POST /_txn`, which is atomic, and `POST /_keys`, a bulk load in batches."
  (:require [clojure.string :as str]
            [quorate.ring.access :as access]
            [quorate.ring.futures :refer [done otherwise then-compose]]
            [quorate.ring.json :as json]
            [quorate.ring.request :as request]
            [quorate.ring.response :as response]
            [quorate.ring.routes :as routes]
            [quorate.ring.store :as store]
            [quorate.ring.times :as times]
            [quorate.ring.values :as values])
  (:import (java.nio.charset StandardCharsets)
           (java.util Base64)
           (java.util.concurrent CompletableFuture)))

(set! *warn-on-reflection* true)

(def ^:private operations-max "Guards, or writes, of one transaction." 10000)
(def ^:private part-lines "Keys of one transaction of `POST /_keys`." 1000)

;; --- what clients send

(defn- key-of
  "The bytes of a key that clients may use."
  ^bytes [k]
  (cond (not (string? k))               (request/refuse 400 "A key must be a string, not " (json/shown k) ".")
        (contains? #{"" "metrics"} k)   (request/refuse 400 "The key \"" k "\" is reserved.")
        (str/starts-with? k "_")        (request/refuse 400 "Keys that start with _ are reserved.")
        :else                           (request/key-bytes k)))

(defn- value-of
  "The bytes in `value`, a text, or `base64`; nil if there is neither."
  ^bytes [{:strs [value base64] :as item}]
  (cond (and value base64)      (request/refuse 400 "Specify value or base64, not both: " (json/shown item) ".")
        (string? value)         (.getBytes ^String value StandardCharsets/UTF_8)
        (string? base64)        (try (.decode (Base64/getDecoder) ^String base64)
                                     (catch IllegalArgumentException _
                                       (request/refuse 400 "Invalid base64: " (json/shown item) ".")))
        (or value base64)       (request/refuse 400 "A value must be a string: " (json/shown item) ".")))

(defn- guard [{:strs [revision exists] k "key" :as item}]
  (json/only #{"key" "revision" "exists" "value" "base64"} item)
  (let [k (key-of k), value (value-of item)]
    (cond (and (nat-int? revision) (nil? exists) (nil? value)) [:mod-revision k revision]
          (and (boolean? exists) (nil? revision) (nil? value)) [(if exists :exists :absent) k]
          (and value (nil? revision) (nil? exists))            [:value k value]
          :else (request/refuse 400 "A condition needs a key and one of revision, exists, value or base64: "
                                (json/shown item) "."))))

(def ^:private put-fields (into #{"put" "value" "base64"} times/expiry-fields))
(def ^:private write-fields (conj put-fields "delete" "get"))
(def ^:private line-fields (into #{"key" "value" "base64" "revision"} times/expiry-fields))

(defn- put [k item]
  [:put (key-of k) (or (value-of item) (request/refuse 400 "Missing value: " (json/shown item) "."))
   (times/expiry item)])

(defn- write [{:strs [delete get] :as item}]
  (json/only write-fields item)
  (cond (contains? item "put")  (put (item "put") (json/only put-fields item))
        delete                  [:delete (key-of ((json/only #{"delete"} item) "delete"))]
        get                     [:get (key-of ((json/only #{"get"} item) "get"))]
        :else                   (request/refuse 400 "An operation needs put, delete or get, with a key: "
                                                (json/shown item) ".")))

(defn- items [f part content]
  (let [found (get content part)]
    (when-not (or (nil? found) (vector? found))
      (request/refuse 400 "\"" part "\" must be an array."))
    (when (< (long operations-max) (count found))
      (request/refuse 413 "\"" part "\" has " (count found) " elements; at most " operations-max " are allowed."))
    (mapv f found)))

;; --- transactions

(defn- entry [{:keys [value mod-revision revision]}]
  (merge (when value (values/as-json value)) {:revision (or mod-revision revision)}))

(defn- result [{:keys [existed?] :as found}]
  (cond (nil? found)      nil
        (some? existed?)  {:existed existed?}
        :else             (entry found)))

(defn- check
  "Rejects what the client's token does not allow."
  [grant operations]
  (doseq [[kind ^bytes k] operations]
    (access/check grant (if (contains? #{:put :delete} kind) :write :read) (String. k StandardCharsets/UTF_8)))
  operations)

(defn- transact [{:keys [store grant]} octets]
  (let [content (json/read-object (values/body-text octets) #{"if" "then" "else"})]
    (then-compose (store/transact store {:if   (check grant (items guard "if" content))
                                         :then (check grant (items write "then" content))
                                         :else (check grant (items write "else" content))})
                  (fn [{:keys [succeeded? revision results failed-guard current]}]
                    (done
                     (response/json 200
                                    (cond-> {:succeeded succeeded?, :revision revision, :results (mapv result results)}
                                      failed-guard (assoc :failed-condition failed-guard
                                                          :current (some-> current entry)))))))))

;; --- many keys

(defn- line [n text]
  (try
    (let [{k "key" :as item} (json/read-object text line-fields)]
      (put k item))
    (catch clojure.lang.ExceptionInfo e
      (request/refuse (:status (ex-data e) 400) "Line " (inc (long n)) ": " (ex-message e)))))

(defn- failed-after
  "The response for a part that failed; `so-far` says what is written."
  [so-far thrown]
  (let [{:keys [status sentence headers]} (response/failure thrown)]
    (-> (response/sentence status (str so-far " " sentence))
        (update :headers #(merge headers %)))))

(defn- write-parts
  "Writes one part after the other. A future of the response."
  ^CompletableFuture [store [part & more] written revision]
  (if (nil? part)
    (done (response/json 200 {:written written, :revision revision}))
    (let [written (+ (long written) (count part))]
      (then-compose (store/transact store {:if [], :then part, :else []})
                    (fn [{:keys [revision]}]
                      (-> (then-compose (done more) #(write-parts store % written revision))
                          (otherwise #(failed-after (str "The first " written " keys were written; resend the rest.")
                                                    %))))))))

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
        (otherwise #(failed-after (str "The first " written " keys were written, and possibly others; "
                                       "resend the rest. One partition failed:")
                                  %)))))

(defn- load-keys
  "All lines are read before the first one is written, so that a mistake in one changes nothing."
  [{:keys [store grant]} octets]
  (let [lines (remove (comp str/blank? second) (map-indexed vector (str/split-lines (values/body-text octets))))
        puts  (check grant (mapv (fn [[n text]] (line n text)) lines))
        parts (partition-all part-lines puts)]
    (if (and (store/partitioned? store) (next (distinct (map #(store/partition-of store (second %)) puts))))
      (write-partitioned store parts 0)
      (write-parts store parts 0 nil))))

;; --- routes

(defn mine?
  "Whether the request for the decoded path `k` is one of these."
  [k {:keys [request-method]}]
  (or (= "_txn" k) (and (= "_keys" k) (= :post request-method))))

(defn route
  "The route for a request; see `quorate.ring.queues/route`."
  [context {:keys [uri request-method query-string]}]
  (request/no-query query-string)
  (routes/by-method {:post {:body (if (= "_txn" (request/path-key uri)) #(transact context %) #(load-keys context %))}}
                    request-method))
