(ns quorate.ring.kv-store
  "Opens the server's node, or attaches to an application's, as a store of `quorate.ring.store`."
  (:require [clojure.tools.logging :as log]
            [quorate.common.address :as address]
            [quorate.impl.futures :refer [done otherwise then-compose]]
            [quorate.impl.log-queue :as log-queue]
            [quorate.kv :as kv]
            [quorate.ring.access :as access]
            [quorate.ring.access.known-tokens :as known-tokens]
            [quorate.ring.cluster.readiness :as readiness]
            [quorate.ring.store :as store]
            [quorate.spi :as spi]
            [quorate.spi.health :as health])
  (:import (java.util.concurrent CompletableFuture)))

(set! *warn-on-reflection* true)

(def ^:private reports-ms "Longer than the engine waits for a member's report." 2000)

(defn attach
  "The store on `kv`, an open store of `quorate.kv`; with `:operations-only?`, any node. It also reports on the
  `:certificate` of `quorate.ring.http.server/start`."
  [kv {:keys [command-timeout-ms operations-only?] :as config}]
  (store/view {:kv           kv
               :timeout-ms   command-timeout-ms
               :known-tokens (when-not operations-only? (known-tokens/open kv config))
               :certificate  (:certificate config)
               :readiness    (atom (readiness/initial (health/election-timeout-ms kv)))}
              false nil))

(defn own-problem
  "Why this server's disk or partition replicas keep it from being ready, or nil. Call it after a confirmation."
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
