(ns quorate.ring.kv-store
  "The ring server's store on `quorate.kv`: a node of this process, replicated and durable."
  (:require [clojure.tools.logging :as log]
            [quorate.common.address :as address]
            [quorate.impl.futures :refer [all done otherwise then then-compose]]
            [quorate.impl.log-queue :as log-queue]
            [quorate.kv :as kv]
            [quorate.raft :as raft]
            [quorate.ring.access :as access]
            [quorate.ring.access.known-tokens :as known-tokens]
            [quorate.ring.cluster.readiness :as readiness]
            [quorate.ring.http.certificate :as certificate]
            [quorate.ring.store :as store]
            [quorate.spi :as spi]
            [quorate.spi.health :as health])
  (:import (java.nio.charset StandardCharsets)
           (java.util.concurrent CompletableFuture)))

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

(def ^:private reports-ms "Longer than the engine waits for a member's report." 2000)
(def ^:private backup-ms "How long the snapshot of a backup may take." 600000)

(defn confirm-root
  "Like `store/confirm`, but only for the root group."
  ^CompletableFuture [{:keys [kv known-tokens]} timeout-ms]
  (health/confirm-root! kv (when known-tokens no-key) timeout-ms))

(defrecord KvStore [kv timeout-ms known-tokens]
  store/Store
  (fetch [_ k consistency]
    (then (kv/raw-get kv k {:consistency consistency, :timeout-ms timeout-ms}) found))
  (transact [_ txn]
    (then (kv/raw-txn! kv txn {:timeout-ms timeout-ms}) outcome))
  (confirm [this timeout-ms]
    (if (spi/partitioned? kv)
      (all [(confirm-root this timeout-ms) (health/confirm-partitions! kv timeout-ms)])
      (confirm-root this timeout-ms)))
  (remove-member [_ server]
    (raft/remove-server! kv server {:timeout-ms timeout-ms}))
  (transfer-lead [_ server]
    (raft/transfer-leader! kv server {:timeout-ms timeout-ms}))
  (backup [_]
    (spi/open-backup! kv backup-ms))
  (events [_]
    (raft/explain kv))
  (scan [_ prefix opts]
    (kv/raw-scan kv prefix (assoc opts :timeout-ms timeout-ms)))
  (changes [_ prefix after wait-ms]
    (spi/changes! kv prefix after wait-ms timeout-ms))
  (queue [_ queue-name]
    (spi/run-blocking! kv #(spi/open-queue kv queue-name timeout-ms)))
  (log [_ log-name]
    (spi/run-blocking! kv #(spi/open-log kv log-name timeout-ms)))
  (ttl [_ k]
    (kv/raw-ttl kv k {:timeout-ms timeout-ms}))
  (status [{:keys [certificate]}]
    (cond-> (spi/status kv) certificate (certificate/with-problem @certificate)))
  (metrics [{:keys [certificate]}]
    (str (raft/metrics kv) (some-> certificate deref certificate/metric)))

  store/Partitioned
  (divided? [_]
    (spi/partitioned? kv))
  (partition-of [_ k]
    (spi/partition-of kv k))
  (move [_ number servers]
    (kv/move! kv number servers {:timeout-ms timeout-ms})))

(defn attach
  "The store on `kv`, an open store of `quorate.kv`; with `:operations-only?`, any node. It also reports on the
  `:certificate` of `quorate.ring.http.server/start`."
  [kv {:keys [command-timeout-ms operations-only?] :as config}]
  (assoc (->KvStore kv command-timeout-ms (when-not operations-only? (known-tokens/open kv config)))
         :certificate (:certificate config)
         :readiness   (atom (readiness/initial (health/election-timeout-ms kv)))))

(defn own-problem
  "Why this server's disk or partition replicas keep it from being ready, or nil. Call it after [[confirm-root]]."
  [{:keys [kv] state :readiness}]
  (:problem (swap! state readiness/advance (spi/status kv) (quot (System/nanoTime) 1000000))))

(defn member-reports
  "See `quorate.spi/member-reports!`. Empty if the engine fails: the status matters most at such times."
  [store]
  (-> (then-compose (done (:kv store)) #(spi/member-reports! % reports-ms))
      (otherwise (fn [thrown]
                   (log-queue/later
                    (log/warn "The other members could not be queried over Raft:" (ex-message thrown)))
                   []))))

(defn- client-port [{:keys [client-address client-advertise admin-token]}]
  {:listen    client-address
   :advertise client-advertise
   :tokens    (if admin-token [{:token (access/admin-secret admin-token), :name "ADMIN_TOKEN", :admin? true}] [])})

(defn open
  "Opens the node of the configuration; `:servers` maps names to raft addresses. Throws an ex-info with `:error` and a
  message of one sentence if the directory is locked, the raft port is in use, or the configuration is wrong."
  [{:keys [name servers data-dir join? insecure? tls host listen raft-port layout] :as config}]
  (attach (kv/open (cond-> {:this-server   name
                            :servers       servers
                            :log-directory data-dir
                            :join?         join?
                            :tls           tls
                            :insecure      insecure?}
                     layout                          (merge layout)
                     (:tuning config)                (merge (:tuning config))
                     (:client-address config)        (assoc :clients (client-port config))
                     (and listen (not= host listen)) (assoc :listen (address/host-port listen raft-port))))
          config))

(defn tokens
  "The tokens for clients, see `quorate.ring.access/grants`; `:unknown` unless a quorum has just confirmed them."
  [store]
  (known-tokens/current (:known-tokens store)))

(defn tokens-known
  "A CompletableFuture of the tokens, once a quorum has confirmed them."
  ^CompletableFuture [store]
  (known-tokens/confirmed (:known-tokens store)))

(defn access-options
  "The options of `quorate.ring.handler/handler` that concern tokens, for the store that `(store-now)` returns."
  [store-now {:keys [admin-token assume-no-tokens? operations-only?]}]
  {:tokens         (if operations-only? (constantly (access/administrator admin-token)) #(tokens (store-now)))
   :tokens-known   (if assume-no-tokens?
                     #(known-tokens/best-effort (:known-tokens (store-now)) nil)
                     #(tokens-known (store-now)))
   :tokens-offline #(known-tokens/best-effort (:known-tokens (store-now)) %)
   :own-tokens     (access/administrator admin-token)})

(defn close
  "Closes the node. Does nothing if `store` is nil."
  [store]
  (when store
    (kv/close (:kv store))))
