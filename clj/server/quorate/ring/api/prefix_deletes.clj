(ns quorate.ring.api.prefix-deletes
  "`DELETE /_keys`. It deletes what a listing would show, so reserved keys are out of its reach."
  (:require [quorate.impl.futures :refer [all done otherwise then-compose]]
            [quorate.ring.access.audit :as audit]
            [quorate.ring.formats.payloads :as payloads]
            [quorate.ring.http.request :as request]
            [quorate.ring.http.response :as response]
            [quorate.ring.store :as store]
            [quorate.ring.store.keyspaces :as keyspaces]
            [quorate.ring.store.scans :as scans]))

(set! *warn-on-reflection* true)

(def ^:private ^:const batch-keys 1000)
(def ^:private ^:const keys-max 100000)

(defn- delete-batch! [store ks]
  (all (for [group (vals (group-by (if (store/partitioned? store) #(store/partition-of store %) any?) ks))]
         (store/transact store {:if [], :then (mapv #(vector :delete %) group), :else []}))))

(defn- delete-from! [{:keys [store] :as context} {:keys [prefix limit deadline-ns] :as plan} deleted opts]
  (then-compose
   (scans/page context prefix (assoc opts :limit (min batch-keys (- (long limit) (long deleted)))))
   (fn [{:keys [entries next]}]
     (then-compose
      (delete-batch! store (map :key entries))
      (fn [outcomes]
        ;; The state before the first batch is the one to go back to. Partitions have no common revision.
        (when (and (zero? (long deleted)) (not (store/partitioned? store)))
          (audit/note! context :revision (:revision (first outcomes))))
        (let [deleted (+ (long deleted) (count (filter :existed? (mapcat :results outcomes))))]
          ;; Stopping before the first deletion could keep a client repeating forever.
          (if (and next (< deleted (long limit)) (or (zero? deleted) (< (System/nanoTime) (long deadline-ns))))
            (-> (then-compose (done next) #(delete-from! context plan deleted (assoc opts :after %)))
                (otherwise #(response/partial-failure (str deleted " keys were deleted; repeat the request.") %)))
            (done (response/json 200 (cond-> {:deleted deleted, :more (some? next)}
                                       next (assoc :next (request/encode-cursor next))))))))))))

(defn- empty-prefix? [{:keys [keyspace]} text]
  (or (empty? text) (and (= :edn keyspace) (contains? #{nil "" []} (payloads/read-edn "prefix" text)))))

(defn delete!
  "A future of the response, once the keys are gone or a limit is reached."
  [{:keys [command-timeout-ms] :as context} {{:strs [prefix limit cursor] :or {prefix ""} :as params} :params}]
  ;; An empty prefix usually comes from an unset variable in a script.
  (when (not= (empty-prefix? context prefix) (request/flag "all" (params "all")))
    (request/refuse 400 "Specify either a prefix that is not empty, or all=true to delete every key."))
  (delete-from! context
                {:prefix      (keyspaces/check context :write (keyspaces/prefix-bytes context prefix) prefix)
                 :limit       (request/whole "limit" limit 1 keys-max keys-max)
                 :deadline-ns (+ (System/nanoTime) (* 1000000 (quot (long command-timeout-ms) 2)))}
                0
                ;; Without it, each request passes over all keys that the earlier ones deleted.
                (cond-> {:keys-only? true} cursor (assoc :after (request/decode-cursor cursor)))))
