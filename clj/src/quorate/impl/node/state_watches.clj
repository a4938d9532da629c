(ns quorate.impl.node.state-watches
  "The watches on a reducer's state.

  The apply thread only queues a *sweep*, and only if there are watches and none is queued yet. A sweep gives each watch
  the state of that moment, so changes are coalesced and no backlog builds up. Sweeps run on a relay of their own, which
  starts with the first watch; when a watch blocks it, another thread continues with the others."
  (:require [quorate.impl.codec.errors :as errors]
            [quorate.impl.node :as node]
            [quorate.impl.node.loading :as loading]
            [quorate.impl.per-node :refer [defstate]]
            [quorate.impl.threads.report :as report]
            [quorate.impl.threads.runner :as runner])
  (:import (java.util.concurrent.atomic AtomicBoolean AtomicLong)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(defstate ^:private registry
  "The `:watches` by key, the `:relay` once it has started, and whether a sweep is `:queued`."
  [rt]
  {:watches (atom {})
   :relay   (volatile! nil)
   :queued  (AtomicBoolean.)
   :report! (report/often rt)})

(defn- state-or-unseen [rt]
  (loading/state-or rt ::unseen))

(defn- call! [rt {:keys [key notify seen] :as watch}]
  (let [{:keys [watches report!]} (registry rt)
        old @seen
        new (state-or-unseen rt)]
    (when (and (not (identical? old new)) (not (identical? ::unseen new)) (identical? watch (get @watches key)))
      (vreset! seen new)
      (try
        (notify (when-not (identical? ::unseen old) old) new)
        (catch Throwable t
          (report! :watch t {:key key}))))))

(defn- catch-up!
  "Calls `watch` if the state has changed. If an earlier call is still running, that thread calls it again instead."
  [rt {:keys [^AtomicLong requests] :as watch}]
  (when (zero? (.getAndIncrement requests))
    (loop [served 1]
      (call! rt watch)
      (let [missed (.addAndGet requests (- served))]
        (when (pos? missed)
          (recur missed))))))

(defn changed!
  "Tells the watches that the state may have changed. Never blocks."
  [rt]
  (let [{:keys [watches relay ^AtomicBoolean queued]} (registry rt)]
    (when (and (pos? (count @watches)) (.compareAndSet queued false true))
      (runner/offer! @relay (fn []
                              (.set queued false)
                              (runner/offer-each! @relay #(catch-up! rt %) (vec (vals @watches))))))))

(defn add!
  "Calls `(notify old new)` after changes of the state, in place of any watch under `key`. With `current?`, also calls
  it for the current state, with nil as the old one. [[watchers]] shows the watch as `watcher`."
  [rt key watcher notify current?]
  (let [{:keys [watches relay]} (registry rt)
        watch {:key      key
               :watcher  watcher
               :notify   notify
               :seen     (volatile! (if current? ::unseen (state-or-unseen rt)))
               :requests (AtomicLong.)}]
    (locking relay
      (when (node/closed? rt)
        (throw (node/closed-error rt (errors/error :raft/shutdown "The node is closed, so its state cannot change."))))
      (when-not @relay
        (vreset! relay (runner/relay (str "quorate-state-watches-" (:name rt)) Integer/MAX_VALUE)))
      (swap! watches assoc key watch))
    ;; The apply thread may have changed the state before it could see this watch.
    (runner/offer! @relay #(catch-up! rt watch))))

(defn remove!
  "Removes the watch under `key`, if there is one. Does not wait for a running call."
  [rt key]
  (swap! (:watches (registry rt)) dissoc key))

(defn listen!
  "Calls `(listener state)` with the current state and after changes. Returns a function that stops that."
  [node listener]
  (let [rt  (:quorate.raft/runtime node)
        key (gensym "listener")]
    (add! rt key listener (fn [_ state] (listener state)) true)
    #(remove! rt key)))

(defn watchers
  "The users' functions by key."
  [rt]
  (update-vals @(:watches (registry rt)) :watcher))

(defn mine?
  "True on a thread that runs the watches."
  [rt]
  (boolean (some-> @(:relay (registry rt)) runner/mine?)))

(defn stop!
  "Waits up to `wait-ms` for the watches to get the last state, and removes them. The node must be closed."
  [rt wait-ms]
  (let [{:keys [watches relay]} (registry rt)]
    (some-> (locking relay @relay) (runner/stop! wait-ms))
    ;; A watch that closes the node cannot wait for the others, which still need the last state.
    (when-not (mine? rt)
      (reset! watches {}))))
