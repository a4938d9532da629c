(ns quorate.ring.api.splits
  "`/_partitions/split`: previews, starts and cancels splits. `/_cluster` reports their progress."
  (:require [clojure.string :as str]
            [quorate.impl.futures :refer [otherwise then then-compose]]
            [quorate.kv :as kv]
            [quorate.ring.formats.payloads :as payloads]
            [quorate.ring.http.request :as request]
            [quorate.ring.http.response :as response]
            [quorate.ring.store.keyspaces :as keyspaces]
            [quorate.spi :as spi]))

(set! *warn-on-reflection* true)

(defn- target
  "The store and the key for `quorate.kv/split!`."
  [{:keys [store] :as context} {{:strs [at edn]} :params, :as request}]
  (when (empty? at)
    (request/refuse 400 "Specify the first key of the new partition, as in at=users/m."))
  (if (request/flag "edn" edn)
    (do (keyspaces/check-typed context request)
        [(spi/typed-view (:kv store)) (payloads/read-edn "key" at)])
    [(kv/raw (:kv store)) (request/key-bytes at)]))

(defn- options [{:keys [store]}]
  (select-keys store [:timeout-ms]))

(defn preview
  "A future of the response with what a split would change."
  [context request]
  (let [[kv k] (target context request)]
    (then (kv/check-split kv k (options context))
          #(response/json 200 (assoc % :exists (spi/split-key? kv k))))))

(defn- unfinished
  "The response to a split that has timed out, which says nothing about whether the cluster has recorded it."
  [kv k]
  (cond (spi/splitting-at? kv k) (response/sentence 202 "The split is in progress.")
        (spi/split-key? kv k)    (response/empty-body 204)
        :else (response/unavailable (str "The cluster did not confirm the split in time, so it may or may not begin; "
                                         "see split in /_cluster, or repeat the request."))))

(defn- start! [kv k opts]
  (-> (kv/split! kv k opts)
      (then (constantly (response/empty-body 204)))
      (otherwise #(if (= :raft/command-timeout (:error (ex-data %))) (unfinished kv k) (response/failure %)))))

(defn split
  "Starts a split, unless it changes behaviour and is not forced."
  [context {given :params, :as request}]
  (let [[kv k] (target context request)
        opts   (cond-> (options context)
                 (given "replicas") (assoc :replicas (request/whole "replicas" (given "replicas") 1 64 nil)))]
    (if (request/flag "force" (given "force"))
      (start! kv k (assoc opts :force? true))
      (then-compose (kv/check-split kv k (options context))
                    (fn [{:keys [differences]}]
                      (when (seq differences)
                        (request/refuse 409 (str/join " " differences) " To split anyway, add force=true."))
                      (start! kv k opts))))))

(defn cancel
  "Cancels the running split."
  [{:keys [store] :as context} _]
  (then (kv/cancel-split! (:kv store) (options context)) #(response/json 200 {:cancelled %})))
