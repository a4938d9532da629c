(ns quorate.ring.store
  "What the endpoints ask of their node. A *store* is a map of the node, `:kv`, its `:bytes` view, and a `:timeout-ms`;
  `quorate.ring.kv-store` makes one. Keys and values are byte arrays."
  (:require [quorate.impl.futures :refer [all then then-compose]]
            [quorate.kv :as kv]
            [quorate.raft :as raft]
            [quorate.ring.http.certificate :as certificate]
            [quorate.ring.http.request :as request]
            [quorate.spi :as spi]
            [quorate.spi.health :as health])
  (:import (java.util.concurrent CompletableFuture)))

(set! *warn-on-reflection* true)

(defn view
  "`store` for one request: over encoded typed keys if `typed?`, else over raw keys. A lock's `lease` fences writes."
  [store typed? lease]
  (assoc store :bytes (spi/byte-view (:kv store) typed?), :lease lease))

;; --- keys

(defn fetch
  "A future of `{:value :revision}`, or of nil if the key is absent."
  ^CompletableFuture [{:keys [bytes timeout-ms]} k consistency]
  (then (kv/get bytes k {:consistency consistency, :timeout-ms timeout-ms})
        #(when % {:value (:value %), :revision (:mod-revision %)})))

(defn- fenced-txn! [{:keys [bytes timeout-ms lease]} txn]
  (when (seq (:else txn))
    (request/refuse 400 "A transaction with ?while= cannot have else, which would run without the lock."))
  (then-compose (spi/lock-fence! bytes lease timeout-ms)
                #(if %
                   (kv/txn! bytes txn {:timeout-ms timeout-ms, :while %})
                   (request/refuse 409 "This ticket is still waiting for its lock, so nothing was written."))))

(defn transact
  "`quorate.kv/txn!`, except that `:current` is only the `{:revision n}` of the key whose guard failed."
  ^CompletableFuture [{:keys [bytes timeout-ms lease] :as store} txn]
  (then (if lease (fenced-txn! store txn) (kv/txn! bytes txn {:timeout-ms timeout-ms}))
        (fn [{:keys [current] :as result}]
          (cond-> result current (assoc :current {:revision (:mod-revision current)})))))

(defn scan
  "See `quorate.kv/scan`."
  [{:keys [bytes timeout-ms]} prefix opts]
  (kv/scan bytes prefix (assoc opts :timeout-ms timeout-ms)))

(defn changes
  "See `quorate.spi/changes!`."
  [{:keys [bytes timeout-ms]} prefix after wait-ms]
  (spi/changes! bytes prefix after wait-ms timeout-ms))

(defn ttl
  "See `quorate.kv/ttl`."
  [{:keys [bytes timeout-ms]} k]
  (kv/ttl bytes k {:timeout-ms timeout-ms}))

(defn local-ttl
  "[[ttl]] without another round trip to a quorum, for a key that a scan has just returned.
  A future of `{:expiry :mod-revision}`, or of nil."
  [{:keys [bytes timeout-ms]} k]
  (then (kv/ttl bytes k {:consistency :local, :timeout-ms timeout-ms})
        #(when % {:expiry %, :mod-revision (:mod-revision (meta %))})))

(defn queue
  "A future of the queue with this name."
  [{:keys [kv timeout-ms]} queue-name]
  (spi/run-blocking! kv #(spi/open-queue kv queue-name timeout-ms)))

(defn log
  "A future of the log with this name."
  [{:keys [kv timeout-ms]} log-name]
  (spi/run-blocking! kv #(spi/open-log kv log-name timeout-ms)))

;; --- the cluster

(defn partitioned?
  "Whether the keys are in partitions. Then each has revisions of its own."
  [store]
  (spi/partitioned? (:kv store)))

(defn partition-of
  "The number of the partition with the key `k`."
  [store k]
  (spi/partition-of (:bytes store) k))

(def ^:private no-key
  "The key that [[confirm]] reads. Keys of clients never begin with an underscore."
  (request/key-bytes "_health"))

(defn confirm-root
  "Like [[confirm]], but only for the root group."
  ^CompletableFuture [{:keys [kv known-tokens]} timeout-ms]
  (health/confirm-root! kv (when known-tokens no-key) timeout-ms))

(defn confirm
  "A future that completes once a majority has confirmed a leader, and this node has caught up with it."
  ^CompletableFuture [store timeout-ms]
  (if (partitioned? store)
    (all [(confirm-root store timeout-ms) (health/confirm-partitions! (:kv store) timeout-ms)])
    (confirm-root store timeout-ms)))

(defn remove-member
  "See `quorate.raft/remove-server!`."
  [{:keys [kv timeout-ms]} server]
  (raft/remove-server! kv server {:timeout-ms timeout-ms}))

(defn transfer-lead
  "See `quorate.raft/transfer-leader!`."
  [{:keys [kv timeout-ms]} server]
  (raft/transfer-leader! kv server {:timeout-ms timeout-ms}))

(defn move
  "See `quorate.kv/move!`."
  [{:keys [kv timeout-ms]} number servers]
  (kv/move! kv number servers {:timeout-ms timeout-ms}))

(def ^:private backup-ms "How long the snapshot of a backup may take." 600000)

(defn backup
  "See `quorate.spi/open-backup!`."
  [store]
  (spi/open-backup! (:kv store) backup-ms))

(defn events
  "See `quorate.spi/events`."
  [store]
  (spi/events (:kv store)))

(defn status
  "The node's status, with any problem of the HTTPS certificate."
  [{:keys [kv certificate]}]
  (cond-> (spi/status kv) certificate (certificate/with-problem @certificate)))

(defn metrics
  "The node's metrics in Prometheus' text format."
  [{:keys [kv certificate]}]
  (str (raft/metrics kv) (some-> certificate deref certificate/metric)))
