(ns quorate.ring.kv-store
  "The ring server's store on `quorate.kv`: a node of this process, replicated and durable."
  (:require [quorate.impl.codec.kv-op :as kv-op]
            [quorate.impl.node :as runtime]
            [quorate.impl.node.backups :as backups]
            [quorate.impl.node.kv-changes :as changes]
            [quorate.impl.node.partitions :as partitions]
            [quorate.impl.node.answers :as answers]
            [quorate.impl.threads.task-queues :as task-queues]
            [quorate.kv :as kv]
            [quorate.raft :as raft]
            [quorate.ring.access :as access]
            [quorate.ring.address :as address]
            [quorate.ring.futures :refer [then]]
            [quorate.ring.store :as store]
            [quorate.ring.token-cache :as token-cache])
  (:import (java.nio.charset StandardCharsets)
           (java.util.concurrent CompletableFuture)
           (java.util.function Consumer Supplier)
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

(defrecord KvStore [kv timeout-ms token-cache ^Gathering gathering]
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

(defn attach
  "The store on `kv`, an open store of `quorate.kv`."
  [kv {:keys [command-timeout-ms] :as config}]
  (->KvStore kv command-timeout-ms (token-cache/open kv config)
             (Gathering. (reify Consumer (accept [_ writes] (answers/together! (:quorate.raft/runtime kv) writes))))))

(defn open
  "Opens the node of the configuration; `:servers` maps names to raft addresses. Throws an ex-info with `:error` and a message of
  one sentence if the directory is locked, the raft port is in use, or the configuration is wrong."
  [{:keys [name servers data-dir join? insecure? tls host listen raft-port layout] :as config}]
  (attach (kv/open (cond-> {:this-server   name
                            :servers       servers
                            :log-directory data-dir
                            :join?         join?
                            :tls           tls
                            :insecure      insecure?}
                     layout                          (merge layout)
                     (and listen (not= host listen)) (assoc :listen (address/host-port listen raft-port))))
          config))

(defn tokens
  "The tokens for clients, see `quorate.ring.access/grants`; `:unknown` unless a quorum has just confirmed them."
  [store]
  (token-cache/current (:token-cache store)))

(defn tokens-known
  "A CompletableFuture of the tokens, once a quorum has confirmed them."
  ^CompletableFuture [store]
  (token-cache/confirmed (:token-cache store)))

(defn access-options
  "The options of `quorate.ring.handler/handler` that concern tokens, for the store that `(store-now)` returns."
  [store-now {:keys [admin-token assume-no-tokens?]}]
  {:tokens         #(tokens (store-now))
   :tokens-known   (if assume-no-tokens?
                     #(token-cache/best-effort (:token-cache (store-now)) nil)
                     #(tokens-known (store-now)))
   :tokens-offline #(token-cache/best-effort (:token-cache (store-now)) %)
   :own-tokens     (access/administrator admin-token)})

(defn close
  "Closes the node. Does nothing if `store` is nil."
  [store]
  (when store
    (kv/close (:kv store))))
