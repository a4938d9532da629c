(ns quorate.impl.locks.wait-queue
  "The local view of a lock's wait queue. All threads share one watch per lock name.

  Holders and waiters are ephemeral keys, `[:quorate.locks/line name id]`, ordered by creation revision. The queue is
  scanned after its watch is registered. No key is written twice, so pages and events can be merged in any order as
  long as deletions during the scan are remembered.

  A write can be acknowledged before the watch has delivered earlier events, so no decision is made for a waiter until
  the view has caught up with its revision."
  (:require [clojure.tools.logging :as log]
            [quorate.impl.node.kv-watches :as kv-watches]
            [quorate.impl.reloadable :refer [deftype-once]]
            [quorate.impl.threads.background :as background]
            [quorate.kv :as kv])
  (:import (java.util.function BiConsumer)
           (quorate.impl Answer)))

(set! *warn-on-reflection* true)

(def ^:private ^:const retry-ms "Delay before retrying a failed scan." 500)

(def ^:private ^:const page-ms "Timeout for reading one page." 10000)

(defn prefix
  "The key prefix of the wait queue for `lock-name`."
  [lock-name]
  [:quorate.locks/line lock-name])

;; `state` is an atom, updated only under the queue's monitor:
;;     :order      sorted map, revision -> {:key k, :value v}
;;     :revisions  key -> revision
;;     :seen       the revision up to which the loaded view is complete
;;     :deleted    keys deleted during the current load; nil once loaded
;;     :load       sequence number of the latest load
;;     :waiters    this process's keys -> {:revision n, :permits n, :now? bool, :notify f, :has-turn? bool}
;;     :watchers   key -> function called with the head of the queue
;;     :users      reference count
(deftype-once WaitQueue [store lock-name state watch])

(def ^:private empty-queue
  {:order (sorted-map), :revisions {}, :seen 0, :deleted #{}, :load 0, :waiters {}, :watchers {}, :users 0, :version 0})

;; -------------------------------------------------------------------------------------------- pure transitions

(defn- joined [{:keys [deleted] :as state} k revision value]
  (if (contains? deleted k)
    state
    (-> state
        (assoc-in [:order revision] {:key k, :value value})
        (assoc-in [:revisions k] revision))))

(defn- without [{:keys [revisions] :as state} k]
  (cond-> (-> state
              (update :order dissoc (get revisions k))
              (update :revisions dissoc k))
    (:deleted state) (update :deleted conj k)))

(defn- seen [state revision]
  (update state :seen max revision))

(defn- settled
  "Returns `[state notices]`. Each notice is `[f what]`, where `what` is `:turn`, `:lost` or `:not-now`."
  [{:keys [order revisions deleted waiters] known :seen :as state}]
  (if (or deleted (empty? waiters))
    [state nil]
    (let [most  (transduce (map :permits) max 0 (vals waiters))
          ahead (zipmap (map :key (take most (vals order))) (range))]
      (reduce-kv (fn [[state notices] k {:keys [revision permits now? notify has-turn?]}]
                   (let [position (get ahead k)]
                     (cond
                       (< (long known) (long revision))
                       [state notices]

                       (not (contains? revisions k))
                       [(update state :waiters dissoc k) (conj notices [notify :lost])]

                       (and (not has-turn?) position (< (long position) (long permits)))
                       [(assoc-in state [:waiters k :has-turn?] true) (conj notices [notify :turn])]

                       (and now? (not has-turn?))
                       [(update state :waiters dissoc k) (conj notices [notify :not-now])]

                       :else [state notices])))
                 [state []]
                 waiters))))

(defn- first-of [{:keys [order deleted]}]
  (when-not deleted
    (when-let [[revision {:keys [value]}] (first order)]
      (assoc value :token revision))))

;; ----------------------------------------------------------------------------------------------------- changes

(defn- change!
  "Updates the state with `f`, then notifies waiters and watchers."
  [^WaitQueue queue f]
  (let [[notices version watchers leader]
        (locking queue
          (let [[state notices] (settled (update (f @(.-state queue)) :version inc))]
            (reset! (.-state queue) state)
            [notices (:version state) (when-not (:deleted state) (vals (:watchers state))) (first-of state)]))]
    (doseq [[notify what] notices]
      (notify what))
    (doseq [watcher watchers]
      (watcher version leader))))

(declare load!)

(defn- event! [queue {:keys [type key value revision create-revision]}]
  (case type
    :put       (change! queue #(-> % (joined key create-revision value) (seen revision)))
    :delete    (change! queue #(-> % (without key) (seen revision)))
    :compacted (load! queue)
    nil))

(defn- load-page! [^WaitQueue queue number after]
  (let [opts (cond-> {:consistency :local, :timeout-ms page-ms} after (assoc :after after))]
    (.whenComplete
     ^Answer (kv/scan (.-store queue) (prefix (.-lock-name queue)) opts)
     (reify BiConsumer
       (accept [_ page failure]
         (cond
           (not= number (:load @(.-state queue)))
           nil

           failure
           (do (log/debug failure "Failed to read a lock's wait queue; retrying.")
               (background/later! (:quorate.raft/runtime (.-store queue)) retry-ms (fn [] (load! queue))))

           :else
           (do (change! queue (fn [state]
                                (cond-> (reduce (fn [state {:keys [key value create-revision]}]
                                                  (joined state key create-revision value))
                                                state (:entries page))
                                  ;; The scan is complete only up to the first page's revision.
                                  (nil? after)        (seen (:revision page))
                                  (not (:more? page)) (assoc :deleted nil))))
               (when (:more? page)
                 (load-page! queue number (:next page))))))))))

(defn- load!
  "Reloads the whole queue."
  [^WaitQueue queue]
  (when-not (:closed? @(.-state queue))
    (let [number (locking queue
                   (:load (swap! (.-state queue) #(-> %
                                                      (merge (select-keys empty-queue [:order :revisions :deleted]))
                                                      (update :load inc)))))]
      (try
        (load-page! queue number nil)
        (catch clojure.lang.ExceptionInfo e
          (when-not (= :raft/shutdown (:error (ex-data e)))
            (background/later! (:quorate.raft/runtime (.-store queue)) retry-ms (fn [] (load! queue)))))))))

;; ------------------------------------------------------------------------------------------------------ public

(defn- queues-of
  "An atom of the wait queues in use, by lock name."
  [store]
  (:wait-queues (:quorate.raft/runtime store)))

(defn- open-queue [store lock-name]
  (let [queue (WaitQueue. store lock-name (atom empty-queue) (atom nil))]
    (reset! (.-watch queue)
            (kv-watches/watch! (:quorate.raft/runtime store) (::kv/coder store) (prefix lock-name) true 0
                               (fn [event] (event! queue event))))
    (load! queue)
    queue))

(defn use!
  "Retains the wait queue for `lock-name` until [[leave!]]. Throws ex-info `:raft/overloaded` if the node has too many
  watches."
  ^WaitQueue [store lock-name]
  (let [queues (queues-of store)]
    (locking queues
      (let [^WaitQueue queue (or (get @queues lock-name) (open-queue store lock-name))]
        (locking queue
          (swap! (.-state queue) update :users inc))
        (swap! queues assoc lock-name queue)
        queue))))

(defn leave!
  "Releases a queue retained by [[use!]]."
  [^WaitQueue queue]
  (let [queues (queues-of (.-store queue))]
    (locking queues
      (when (zero? (long (:users (locking queue (swap! (.-state queue) update :users dec)))))
        (swap! queues dissoc (.-lock-name queue))
        (locking queue (swap! (.-state queue) assoc :closed? true))
        (try
          (kv/unwatch! (.-store queue) @(.-watch queue))
          (catch clojure.lang.ExceptionInfo e
            (log/debug e "Could not remove a lock's watch because the node is closed.")))))))

(defn join!
  "Registers the local waiter `k`, created at `revision`. `notify` must not block. It receives `:turn` once fewer than
  `permits` keys are ahead, `:lost` if the key is deleted, or, with `now?`, `:not-now` if it would have to wait."
  [queue k revision permits now? notify]
  (change! queue #(assoc-in % [:waiters k]
                            {:revision revision, :permits permits, :now? now?, :notify notify, :has-turn? false})))

(defn forget!
  "Stops notifying the waiter `k`."
  [^WaitQueue queue k]
  (locking queue
    (swap! (.-state queue) update :waiters dissoc k)))

(defn watch!
  "Calls `(f version leader)` now and after each change. `leader` is the first key's value with its `:token`, or nil.
  Calls may be reordered; the highest version is the latest."
  [queue k f]
  (change! queue #(assoc-in % [:watchers k] f)))

(defn unwatch! [^WaitQueue queue k]
  (locking queue
    (swap! (.-state queue) update :watchers dissoc k)))
