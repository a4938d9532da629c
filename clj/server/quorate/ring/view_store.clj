(ns quorate.ring.view-store
  "Variants of a server's store for one request: over typed keys, or fenced by a lock. They cover only the key-value
  part of `quorate.ring.store/Store`."
  (:require [quorate.impl.futures :refer [then then-compose]]
            [quorate.kv :as kv]
            [quorate.ring.http.request :as request]
            [quorate.ring.store :as store]
            [quorate.spi :as spi]))

(set! *warn-on-reflection* true)

(defn- with-revision [entry]
  (some-> entry (assoc :revision (:mod-revision entry))))

(defn- outcome [{:keys [current] :as result}]
  (cond-> result current (assoc :current {:revision (:mod-revision current)})))

(defn- fenced-txn! [kv txn lease timeout-ms]
  (when (seq (:else txn))
    (request/refuse 400 "A transaction with ?while= cannot have else, which would run without the lock."))
  (then-compose (spi/lock-fence! kv lease timeout-ms)
                #(if %
                   (kv/txn! kv txn {:timeout-ms timeout-ms, :while %})
                   (request/refuse 409 "This ticket is still waiting for its lock, so nothing was written."))))

(defrecord ^:private View [kv timeout-ms lease]
  store/Store
  (fetch [_ k consistency]
    (then (kv/get kv k {:consistency consistency, :timeout-ms timeout-ms}) with-revision))
  (transact [_ txn]
    (then (if lease (fenced-txn! kv txn lease timeout-ms) (kv/txn! kv txn {:timeout-ms timeout-ms})) outcome))
  (scan [_ prefix opts]
    (kv/scan kv prefix (assoc opts :timeout-ms timeout-ms)))
  (changes [_ prefix after wait-ms]
    (spi/changes! kv prefix after wait-ms timeout-ms))
  (ttl [_ k]
    (kv/ttl kv k {:timeout-ms timeout-ms}))

  store/Partitioned
  (divided? [_]
    (spi/partitioned? kv))
  (partition-of [_ k]
    (spi/partition-of kv k)))

(defn supported?
  "Whether `store` has views. An application's own implementation of `Store` does not."
  [store]
  (spi/store? (:kv store)))

(defn node
  "The node behind `store`. Rejects the request for an application's own implementation of `Store`."
  [store]
  (or (:kv store) (request/refuse 404 "This server's custom store does not support this request.")))

(defn local-ttl
  "`store/ttl` without another round trip to a quorum, for a key that a scan has just returned.
  A future of `{:expiry :mod-revision}`, or of nil."
  [store typed? k]
  (then (kv/ttl (spi/byte-view (node store) typed?) k {:consistency :local, :timeout-ms (:timeout-ms store)})
        #(when % {:expiry %, :mod-revision (:mod-revision (meta %))})))

(defn view
  "`store` over encoded typed keys if `typed?`, otherwise over raw keys. A lock's `lease` fences all writes."
  [{:keys [kv timeout-ms]} typed? lease]
  (->View (spi/byte-view kv typed?) timeout-ms lease))
