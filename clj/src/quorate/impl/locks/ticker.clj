(ns quorate.impl.locks.ticker
  "One timer for the periodic checks of all holders and waiters of a node. It runs only while there are any."
  (:require [quorate.impl.node :as node]
            [quorate.impl.per-node :refer [defstate]]
            [quorate.impl.threads.background :as background]
            [quorate.impl.threads.runner :as runner])
  (:import (java.util Map)
           (java.util.concurrent ConcurrentHashMap)
           (java.util.concurrent.atomic AtomicBoolean)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:const tick-ms "How often the functions given to [[add!]] are called." 500)

(defstate ticker
  "The `:checks` by key, and whether the timer is `:set`."
  [_]
  {:checks (ConcurrentHashMap.), :set (AtomicBoolean.)})

(defn- schedule! [rt]
  (let [{^Map checks :checks, ^AtomicBoolean timer-set :set} (ticker rt)]
    (when (and (not (.isEmpty checks)) (.compareAndSet timer-set false true))
      (background/later! rt tick-ms
                         (fn []
                           ;; Read first, so that every function is called at least once after the node has closed.
                           (let [closed? (node/closed? rt)]
                             (run! (fn [f] (runner/guarded "Failed to check a lock." (f))) (.values checks))
                             (when-not closed?
                               (.set timer-set false)
                               (schedule! rt))))))))

(defn add!
  "Calls `f`, which must not block, at every tick and when the node closes, until [[remove!]] of `k`. The caller must
  check afterwards that the node is still open."
  [rt k f]
  (.put ^Map (:checks (ticker rt)) k f)
  (schedule! rt))

(defn remove! [rt k]
  (.remove ^Map (:checks (ticker rt)) k))
