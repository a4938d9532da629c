(ns quorate.impl.locks.leased
  "Locks for callers without a session, such as HTTP clients. Their keys are in the same wait queue as those of JVM
  holders, but have a TTL. A *lease* is `{:name :id :token}`; servers keep no state for it, so any of them can renew it.
  Renewing rewrites the key, which keeps its creation revision and therefore its position."
  (:require [quorate.impl.codec :as codec]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.kv-op :as kv-op]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.locks.entries :as entries]
            [quorate.impl.locks.tracker :as tracker]
            [quorate.impl.locks.wait-queue :as wait-queue]
            [quorate.impl.node :as node]
            [quorate.impl.queues.futures :as futures]
            [quorate.impl.threads.background :as background]
            [quorate.impl.threads.runner :as runner])
  (:import (java.util.concurrent CompletableFuture)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(defn- key-of [lease]
  (entries/key-bytes (entries/lock-id (:name lease)) (:id lease)))

(defn- lost []
  (errors/error :locks/lost "This ticket has expired or was released; acquire the lock again."))

(defn- transact! [rt guard write timeout-ms]
  (futures/then (node/request! rt wire/command :lock (kv-op/command kv-op/encoded {:if [guard], :then [write]})
                               timeout-ms #(kv-op/outcome kv-op/encoded %))
                #(if (:succeeded? %) (:revision %) (throw (lost)))))

(defn enqueue!
  "Joins the wait queue. Returns a future of the lease, whose `:id` cannot be guessed."
  [rt lock-name {:keys [ttl-ms permits note]} timeout-ms]
  (let [lease {:name (codec/check-key (:types rt) lock-name), :id (random-uuid)}
        k     (key-of lease)
        value (codec/encode (cond-> {:server "http", :note note, :ttl-ms ttl-ms}
                              (not= 1 permits) (assoc :permits permits)))]
    (futures/then (transact! rt [:absent k] [:put k value {:ttl-ms ttl-ms}] timeout-ms)
                  #(assoc lease :token %))))

(defn- standing [{:keys [value ahead]}]
  (let [{:keys [ttl-ms permits] :or {permits 1}} (some-> value codec/decode)]
    (when-not ttl-ms
      (throw (lost)))
    {:value value, :ahead ahead, :permits permits, :ttl-ms ttl-ms, :held? (< (long ahead) (long permits))}))

(defn- locate!
  "A future of the lease's [[standing]]. The keys ahead of it can only disappear, so reading several pages never counts
  too few."
  [rt {:keys [token] :as lease} timeout-ms]
  (let [prefix (entries/prefix (entries/lock-id (:name lease)))
        id     (entries/key-id (key-of lease))
        tally  (fn [found entry]
                 (cond (= id (:id entry))                     (assoc found :value (:value entry))
                       (< (long (:token entry)) (long token)) (update found :ahead inc)
                       :else                                  found))]
    (futures/iterate! (fn [found]
                        (futures/then (entries/scan rt prefix (select-keys found [:after :timeout-ms]))
                                      (fn [page]
                                        (let [found (reduce tally found (keep entries/entry (:entries page)))]
                                          (if (:next page)
                                            (assoc found :after (:next page))
                                            (reduced (standing found)))))))
                      {:ahead 0, :timeout-ms timeout-ms})))

(defn renew!
  "Returns a future of the lease with `:held?`, `:ahead`, `:permits` and `:ttl-ms`. Fails with `:locks/lost`."
  [rt {:keys [token] :as lease} timeout-ms]
  ;; Renewing comes last: a lease that expired while it moved to the front must not be reported as held.
  (futures/then (locate! rt lease timeout-ms)
                (fn [{:keys [value ttl-ms] :as found}]
                  (let [k (key-of lease)]
                    (futures/then (transact! rt [:create-revision k token] [:put k value {:ttl-ms ttl-ms}] timeout-ms)
                                  (fn [_] (merge lease (dissoc found :value))))))))

(defn release!
  "Leaves the wait queue. The future fails with `:locks/lost` if the lease has already ended."
  [rt lease timeout-ms]
  (let [k (key-of lease)]
    (transact! rt [:create-revision k (:token lease)] [:delete k] timeout-ms)))

(defn- withdraw!
  "A retried request may have replaced `claim` with its own, which must stay."
  [queues claim]
  (when-let [current (wait-queue/forget! queues (:id claim))]
    (when-not (identical? claim current)
      (wait-queue/join! queues current))))

(defn await-turn!
  "A future that completes after `wait-ms`, or earlier if the renewed `lease` may have reached the front or ended; only
  [[renew!]] tells which. Completing it ends the wait."
  ^CompletableFuture [rt {:keys [token permits] :as lease} wait-ms]
  (let [woken   (CompletableFuture.)
        wake!   #(.complete woken nil)
        ;; Claims are notified on the thread that polls the engine.
        claim   (wait-queue/->Claim (entries/key-id (key-of lease)) token permits false
                                    (fn [_] (background/later! rt 0 wake!)))
        tracker (tracker/retain! rt (entries/lock-id (:name lease)) woken)]
    (tracker/change! tracker #(wait-queue/join! % claim))
    (tracker/unpoll! tracker woken)
    (futures/on-complete! woken (fn [_ _] (tracker/change! tracker #(withdraw! % claim))))
    (runner/cancel-with! woken (background/later! rt wait-ms wake!))
    woken))

(defn fence!
  "A future of the `:while` option for writes under `lease`, or of nil if it is still waiting: the guard alone would
  accept a waiter's key too. Fails with `:locks/lost`."
  [rt lease timeout-ms]
  (futures/then (locate! rt lease timeout-ms)
                #(when (:held? %)
                   {:entry [:quorate.locks/line (:name lease) (:id lease)], :token (:token lease)})))
