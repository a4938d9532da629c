(ns quorate.impl.locks.leased
  "Locks for callers without a session, such as HTTP clients. Their keys are in the same wait queue as those of JVM
  holders, but have a TTL. A *lease* is `{:name :id :token}`; servers keep no state for it, so any of them can renew it.
  Renewing rewrites the key, which keeps its creation revision and therefore its position."
  (:require [quorate.impl.codec :as codec]
            [quorate.impl.codec.abi :as abi]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.keys :as keys]
            [quorate.impl.codec.kv-op :as kv-op]
            [quorate.impl.codec.kv-read :as read]
            [quorate.impl.codec.kv-txn :as txn]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.futures :as futures]
            [quorate.impl.locks.entries :as entries]
            [quorate.impl.locks.permits :as permits]
            [quorate.impl.locks.wait-queues :as wait-queues]
            [quorate.impl.node :as node]
            [quorate.impl.threads.background :as background]
            [quorate.impl.threads.runner :as runner])
  (:import (java.util.concurrent CompletableFuture)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(defn- key-of [lease]
  (entries/key-bytes (entries/lock-id (:name lease)) (:id lease)))

(defn- lost []
  (errors/error :locks/lost "This ticket has expired or was released; acquire the lock again."))

(defn- submit! [rt guard write timeout-ms]
  (node/request! rt abi/kind-command :lock (txn/command kv-op/encoded {:if [guard], :then [write]})
                 timeout-ms #(txn/outcome kv-op/encoded %)))

(defn- transact! [rt guard write timeout-ms]
  (futures/then (submit! rt guard write timeout-ms) #(if (:succeeded? %) (:revision %) (throw (lost)))))

(defn enqueue!
  "Joins the wait queue. Returns a future of the lease. Idempotent if the caller chooses the `:id`, a random UUID."
  [rt lock-name {:keys [id ttl-ms permits note holder]} timeout-ms]
  (let [lease {:name (keys/check-key lock-name), :id (or id (random-uuid))}
        k     (key-of lease)
        value (entries/stamped false (or permits 1)
                               (codec/encode (cond-> {:server "http", :note note, :ttl-ms ttl-ms}
                                               holder           (assoc :holder holder)
                                               (not= 1 permits) (assoc :permits permits))))]
    (futures/then (submit! rt [:absent k] [:put k value {:ttl-ms ttl-ms}] timeout-ms)
                  (fn [{:keys [succeeded? revision current]}]
                    (permits/compare! rt lock-name (or permits 1))
                    (assoc lease :token (if succeeded? revision (:create-revision current)))))))

(def ^:private nobody {:ahead 0, :smallest Long/MAX_VALUE})

(defn- look-ahead!
  "A future of the number of keys `:ahead` of a lease, and the `:smallest` of their permits. They can only disappear, so
  reading several pages never misses one."
  [rt {:keys [token] :as lease} timeout-ms]
  (let [prefix (entries/prefix (entries/lock-id (:name lease)))
        add    (fn [found entry]
                 (if (< (long (:token entry)) (long token))
                   {:ahead    (inc (long (:ahead found)))
                    :smallest (min (long (:smallest found))
                                   (long (or (entries/permits (:value entry)) Long/MAX_VALUE)))}
                   found))]
    (futures/iterate! (fn [[found opts]]
                        (futures/then (entries/scan rt prefix opts)
                                      #(let [found (reduce add found (keep entries/entry (:entries %)))]
                                         (if (:next %) [found (assoc opts :after (:next %))] (reduced found)))))
                      [nobody {:timeout-ms timeout-ms}])))

(defn- standing [{:keys [ttl-ms permits] :or {permits 1} :as stored} value {:keys [ahead smallest]}]
  (let [held? (< (long ahead) (min (long permits) (long smallest)))]
    {:value (if (and held? (not (:held? stored)))
              (entries/stamped false permits (codec/encode (assoc stored :held? true)))
              value)
     :ahead ahead, :permits permits, :ttl-ms ttl-ms, :held? held?}))

(defn- locate!
  "A future of the lease's [[standing]]. A holder's value says that it is one, so it need not read the wait queue."
  [rt lease timeout-ms]
  (futures/then (node/request! rt abi/kind-read :lock
                               (read/get-request kv-op/encoded (:linearizable wire/consistencies) (key-of lease))
                               timeout-ms #(read/get-answer kv-op/encoded %))
                (fn [{:keys [value create-revision]}]
                  (let [stored (when (= create-revision (:token lease)) (codec/decode value))]
                    (cond (nil? (:ttl-ms stored)) (throw (lost))
                          (:held? stored)         (standing stored value nobody)
                          :else (futures/then (look-ahead! rt lease timeout-ms) #(standing stored value %)))))))

(defn renew!
  "Returns a future of the lease with `:held?`, `:ahead`, `:permits` and `:ttl-ms`. Fails with `:locks/lost`."
  [rt {:keys [token] :as lease} timeout-ms]
  ;; Renewing comes last: a lease that expired while it moved to the front must not be reported as held.
  (futures/then (locate! rt lease timeout-ms)
                (fn [{:keys [value ttl-ms] :as found}]
                  (let [k (key-of lease)]
                    (futures/then (transact! rt [:create-revision k token] [:put k value {:ttl-ms ttl-ms}] timeout-ms)
                                  (fn [_]
                                    (node/refresh-local-reads! rt)
                                    (merge lease (dissoc found :value))))))))

(defn release!
  "Leaves the wait queue. The future fails with `:locks/lost` if the lease has already ended."
  [rt lease timeout-ms]
  (let [k (key-of lease)]
    (transact! rt [:create-revision k (:token lease)] [:delete k] timeout-ms)))

(defn evict!
  "Deletes the key of the holder or waiter with the fencing `token`, whoever it is. A future of whether there was one."
  [rt lock-name token timeout-ms]
  (let [prefix (entries/prefix (entries/lock-id lock-name))
        named? #(= token (:create-revision %))]
    (-> (futures/iterate! (fn [opts]
                            (futures/then (entries/scan rt prefix opts)
                                          #(let [k (:key (first (filter named? (:entries %))))]
                                             (if (or k (nil? (:next %))) (reduced k) (assoc opts :after (:next %))))))
                          {:keys-only? true, :timeout-ms timeout-ms})
        (futures/then (fn [k]
                        (and (some? k)
                             (futures/then (submit! rt [:create-revision k token] [:delete k] timeout-ms)
                                           :succeeded?)))))))

(defn await-turn!
  "A future that completes after `wait-ms`, or earlier if the renewed `lease` may have reached the front or ended; only
  [[renew!]] tells which. Completing it ends the wait."
  ^CompletableFuture [rt {:keys [token permits] :as lease} wait-ms]
  (let [woken (CompletableFuture.)
        wake! #(.complete woken nil)
        id    (wait-queues/next-id rt)]
    (wait-queues/track! rt id (key-of lease))
    (wait-queues/listen! rt id (fn [_] (background/later! rt 0 wake!)))
    (wait-queues/claim! rt id token permits false)
    (futures/on-complete! woken (fn [_ _] (wait-queues/forget! rt id)))
    (runner/cancel-with! woken (background/later! rt wait-ms wake!))
    woken))

(defn fence!
  "A future of the `:while` option for writes under `lease`, or of nil if it is still waiting: the guard alone would
  accept a waiter's key too. Fails with `:locks/lost`."
  [rt lease timeout-ms]
  (futures/then (locate! rt lease timeout-ms)
                #(when (:held? %)
                   {:entry [:quorate.locks/line (:name lease) (:id lease)], :token (:token lease)})))
