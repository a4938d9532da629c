(ns quorate.ring.kv-store
  "The ring server's store on `quorate.kv`: a node of this process, replicated and durable."
  (:require [quorate.impl.codec.kv-op :as kv-op]
            [quorate.impl.node :as runtime]
            [quorate.impl.node.backups :as backups]
            [quorate.impl.node.kv-changes :as changes]
            [quorate.impl.node.kv-watches :as kv-watches]
            [quorate.impl.node.partitions :as partitions]
            [quorate.impl.node.answers :as answers]
            [quorate.impl.threads.runner :as runner]
            [quorate.impl.threads.task-queues :as task-queues]
            [quorate.kv :as kv]
            [quorate.raft :as raft]
            [quorate.ring.access :as access]
            [quorate.ring.address :as address]
            [quorate.ring.futures :refer [done then then-compose]]
            [quorate.ring.store :as store])
  (:import (java.nio.charset StandardCharsets)
           (java.util.concurrent CompletableFuture)
           (java.util.function BiConsumer Consumer Supplier)
           (quorate.http Gathering)))

(set! *warn-on-reflection* true)

(defn- found
  "The result of `raw-get` in the form of `store/Store`."
  [{:keys [value mod-revision] :as entry}]
  (when entry
    {:value value, :revision mod-revision}))

(defn- outcome
  "The result of a transaction in the form of `store/Store`."
  [{:keys [current] :as result}]
  (cond-> result
    current (assoc :current {:revision (:mod-revision current)})))

(def ^:private no-key
  "The key that [[store/confirm]] reads. Keys of clients never begin with an underscore."
  (.getBytes "_health" StandardCharsets/UTF_8))

(defn- opened
  "A CompletableFuture of `(open!)`, which waits for the cluster."
  ^CompletableFuture [kv open!]
  (let [out  (CompletableFuture.)
        lane (task-queues/lane (:pool (:quorate.raft/runtime kv)))]
    (task-queues/offer! lane (fn []
                               (try
                                 (.complete out (open!))
                                 (catch Throwable t
                                   (.completeExceptionally out t)))))
    out))

(def ^:private backup-ms "How long the snapshot of a backup may take." 600000)

(def ^:private retry-ms "The pause before the tokens are read again after a failure." 20)

(defn- newest!
  "Puts `grants` into `tokens`, unless what is there was read at a later revision; returns what is there."
  [tokens revision grants]
  (swap! tokens (fn [known]
                  (if (< (long revision) (long (::revision (meta known) 0)))
                    known
                    (with-meta grants {::revision revision})))))

(defn- scan-all
  "A future of all `:entries` with `prefix` that this server has, and the `:revision` of the first ones. One scan ends after 1 MiB."
  [kv prefix opts]
  (then-compose (kv/raw-scan kv prefix opts)
                (fn [{:keys [next] :as found}]
                  (if next
                    (then (scan-all kv prefix (assoc opts :after next)) #(update found :entries into (:entries %)))
                    (done found)))))

(defn- follow-tokens!
  "Keeps the tokens of the cluster in `tokens` as this server knows them, and `more`; `:unknown` at first; then `known` completes."
  [kv tokens known more]
  (let [prefix (.getBytes ^String access/prefix StandardCharsets/UTF_8)
        look   (fn look []
                 (.whenComplete ^CompletableFuture (scan-all kv prefix {:consistency :local})
                                (reify BiConsumer
                                  (accept [_ {:keys [entries revision]} thrown]
                                    (cond (nil? thrown) (.complete ^CompletableFuture known (newest! tokens revision (merge (access/grants entries) more)))
                                          ;; The cluster has other partitions than this server was told.
                                          (= :raft/invalid (:error (ex-data (ex-cause thrown))))
                                          (.completeExceptionally ^CompletableFuture known (ex-info (ex-message (ex-cause thrown)) {:error :raft/unavailable}))
                                          ;; It cannot be read while a snapshot is being installed.
                                          (not (runtime/closed? (:quorate.raft/runtime kv)))
                                          (runner/later! retry-ms look))))))]
    ;; First the watch, so that no change is missed. After a snapshot was installed it tells that changes are lost.
    (kv-watches/watch! (:quorate.raft/runtime kv) kv-op/raw prefix true 0 (fn [_] (look)))
    (look)))

(defrecord KvStore [kv timeout-ms tokens known ^Gathering gathering]
  store/Store
  (fetch [_ k consistency]
    (then (kv/raw-get kv k {:consistency consistency, :timeout-ms timeout-ms}) found))
  (transact [_ txn]
    (then (kv/raw-txn! kv txn {:timeout-ms timeout-ms}) outcome))
  (confirm [this timeout-ms]
    (if (store/divided? this)
      (runtime/barrier! (:quorate.raft/runtime kv) {:timeout-ms timeout-ms})
      ;; Any linearizable read needs exactly this confirmation.
      (kv/raw-get kv no-key {:consistency :linearizable, :timeout-ms timeout-ms})))
  (remove-member [_ server]
    (raft/remove-server! kv server {:timeout-ms timeout-ms}))
  (transfer-lead [_ server]
    (raft/transfer-leader! kv server {:timeout-ms timeout-ms}))
  (backup [_]
    (backups/open! (:quorate.raft/runtime kv) backup-ms))
  (events [_]
    (raft/explain kv))
  (scan [_ prefix opts]
    (kv/raw-scan kv prefix (assoc opts :timeout-ms timeout-ms)))
  (changes [_ prefix after wait-ms]
    (changes/check-prefix (:quorate.raft/runtime kv) prefix)
    (if after
      (changes/since! (:quorate.raft/runtime kv) prefix after wait-ms timeout-ms)
      (then (kv/raw-scan kv prefix {:limit 1, :keys-only? true, :timeout-ms timeout-ms}) (fn [{:keys [revision]}] {:changes [], :next revision}))))
  (queue [_ queue-name]
    (opened kv #((requiring-resolve 'quorate.queues/queue) kv queue-name {:timeout-ms timeout-ms})))
  (log [_ log-name]
    (opened kv #((requiring-resolve 'quorate.queues/log) kv log-name {:timeout-ms timeout-ms})))
  (status [_]
    (raft/status kv))
  (metrics [_]
    (raft/metrics kv))

  store/Plain
  (put-plainly [_ k v]
    (let [command (kv-op/plain-put kv-op/raw k v)]
      (.write gathering (reify Supplier
                          (get [_] (runtime/command-at-once! (:quorate.raft/runtime kv) :put command timeout-ms kv-op/revision))))))

  store/Partitioned
  (divided? [_]
    (partitions/divided? (:quorate.raft/runtime kv)))
  (partition-of [_ k]
    (partitions/owner (:quorate.raft/runtime kv) (kv-op/key-bytes kv-op/raw k)))
  (move [_ number servers]
    (kv/move! kv number servers {:timeout-ms timeout-ms})))

(defn open
  "Opens the node of the configuration; `:servers` maps names to raft addresses. Throws an ex-info with `:error` and a message of
  one sentence if the directory is locked, the raft port is in use, or the configuration is wrong."
  [{:keys [name servers data-dir join? insecure? tls command-timeout-ms host listen raft-port admin-token layout]}]
  (let [kv     (kv/open (cond-> {:this-server   name
                                   :servers       servers
                                   :log-directory data-dir
                                   :join?         join?
                                   :tls           tls
                                   :insecure      insecure?}
                            layout                          (merge layout)
                            (and listen (not= host listen)) (assoc :listen (address/host-port listen raft-port))))
        tokens (atom :unknown)
        known  (CompletableFuture.)]
    (follow-tokens! kv tokens known (access/administrator admin-token))
    (->KvStore kv command-timeout-ms tokens known
               (Gathering. (reify Consumer (accept [_ writes] (answers/together! (:quorate.raft/runtime kv) writes)))))))

(defn tokens
  "The tokens for clients, see `quorate.ring.access/grants`; `:unknown` at first."
  [store]
  @(:tokens store))

(defn tokens-known
  "A CompletableFuture of the tokens, as soon as they are known."
  ^CompletableFuture [store]
  (:known store))

(defn close
  "Closes the node. Does nothing if `store` is nil."
  [store]
  (when store
    (kv/close (:kv store))))
