(ns quorate.impl.fluree.monitor
  "Implements `monitor-raft`: reports the events of one node, each with the raft state before and after it.

  Events go to a bounded queue; its thread builds the states and calls the user's function. Without a monitor an event
  costs one volatile read."
  (:require [clojure.tools.logging :as log]
            [quorate.impl.log-queue :as log-queue]
            [quorate.impl.reloadable :refer [deftype-once]]
            [quorate.impl.threads.backlogs :as backlogs]
            [quorate.impl.threads.report :as report]
            [quorate.impl.threads.runner :as runner])
  (:import (java.util ArrayDeque)
           (java.util.concurrent.atomic AtomicLong AtomicReference)
           (quorate.impl.threads.backlogs Backlog)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const events-max "Size of a monitor's queue; further events are dropped and counted." 4096)
(def ^:private ^:const join-ms "How long [[stop!]] waits for the last events." 2000)

(defn- drop! [^AtomicLong dropped]
  (when (= 1 (.incrementAndGet dropped))
    (log-queue/later
     (log/warn "The monitor function is too slow and misses events; :monitor-dropped in the status counts them."))))

;; `waiting` has each event with the size of its entry, and guards `waiting-bytes`. The runner has a task for each.
(deftype-once Monitor [f runner last-state ^AtomicLong dropped ^ArrayDeque waiting ^AtomicLong waiting-bytes]
  Backlog
  (origin [this] this)
  (retained [_] (long (locking waiting (- (.get waiting-bytes) (long (nth (.peekFirst waiting) 1 0))))))
  (trim [this bytes]
    (locking waiting
      (let [newest-first (.descendingIterator waiting)]
        (while (< bytes (.retained this))
          (let [size (long (second (.next newest-first)))]
            (when (pos? size)
              (.remove newest-first)
              (.addAndGet waiting-bytes (- size))
              (drop! dropped))))))))

(deftype-once Slot [^AtomicReference monitor ^AtomicLong applied])

(defn slot
  "An empty slot for the monitor of a node."
  []
  (Slot. (AtomicReference.) (AtomicLong.)))

(defn- monitor ^Monitor [^Slot slot]
  (.get ^AtomicReference (.-monitor slot)))

(defn monitor-fn
  "The user's function, or nil."
  [slot]
  (some-> (monitor slot) .-f))

(defn on?
  "True when there is a monitor."
  [^Slot slot]
  (some? (.get ^AtomicReference (.-monitor slot))))

(defn dropped
  "How many events the current monitor has missed; nil without a monitor."
  [slot]
  (when-let [m (monitor slot)]
    (.get ^AtomicLong (.-dropped ^Monitor m))))

(defn- without-config [state]
  (with-meta (dissoc state :config) nil))

(defn- next-event! [^Monitor m]
  (let [^ArrayDeque waiting (.-waiting m)]
    (locking waiting
      (when-let [[event size] (.poll waiting)]
        (.addAndGet ^AtomicLong (.-waiting-bytes m) (- (long size)))
        event))))

(defn- tell! [rt ^Monitor m state-now]
  (when-let [event (next-event! m)]
    (let [after (without-config (state-now))]
      (report/reported [rt :monitor {:event (first (:event event))}]
        ((.-f m) (assoc event :before @(.-last-state m), :after after)))
      (reset! (.-last-state m) after))))

(defn- took [^long started-ns]
  (format "%.3fms" (/ (double (- (System/nanoTime) started-ns)) 1e6)))

(defn event!
  "Reports the event `[op data]`, which began at `started-ns` (System/nanoTime) and has ended, to the monitor, if there
  is one. `state-now` makes a raft state; `bytes` is the size of the entry in `data`, if any. Never blocks."
  [^Slot slot rt state-now op data bytes started-ns]
  (when-let [m (monitor slot)]
    (let [event               {:time (took started-ns), :instant (System/currentTimeMillis), :event [op data]}
          ^ArrayDeque waiting (.-waiting m)]
      (if (locking waiting
            (when (runner/offer! (.-runner m) (fn [] (tell! rt m state-now)))
              (.addAndGet ^AtomicLong (.-waiting-bytes m) (long bytes))
              (.add waiting [event bytes])))
        (backlogs/grew! m (long bytes) (backlogs/generous-bound rt))
        (drop! (.-dropped m))))))

(defn progress!
  "Reports that a batch of entries up to `applied` was applied, as an event :append-entries on a follower and
  :append-entries-response on the leader, which is how fluree's users see progress."
  [^Slot slot rt state-now leadership applied]
  (when (on? slot)
    (let [applied (long applied)
          before  (.getAndSet ^AtomicLong (.-applied slot) applied)]
      (when (> applied before)
        (let [{:keys [status term leader]} leadership]
          (event! slot rt state-now
                  (if (= :leader status) :append-entries-response :append-entries)
                  {:term term, :leader-id leader, :prev-log-index before, :leader-commit applied
                   :count (- applied before)}
                  0 (System/nanoTime)))))))

(defn set!
  "Replaces the monitor by `f`; nil removes it. `applied` is the index of the last applied entry."
  [^Slot slot rt state-now f applied]
  (let [started (System/nanoTime)
        next-m  (when f
                  (Monitor. f (runner/runner (str "quorate-monitor-" (:name rt)) events-max)
                            (atom (without-config (state-now))) (AtomicLong.) (ArrayDeque.) (AtomicLong.)))]
    (.set ^AtomicLong (.-applied slot) (long applied))
    (when-let [before (.getAndSet ^AtomicReference (.-monitor slot) next-m)]
      (runner/stop! (.-runner ^Monitor before) 0))
    (event! slot rt state-now :monitor f 0 started)))

(defn stop!
  "Ends the monitor after its queued events."
  [^Slot slot]
  (when-let [m (.getAndSet ^AtomicReference (.-monitor slot) nil)]
    (runner/stop! (.-runner ^Monitor m) join-ms)))
