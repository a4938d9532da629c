(ns quorate.impl.fluree.monitor
  "Implements `monitor-raft`: reports the events of one node, each with the raft state before and after it.

  Events go to a bounded queue; its thread builds the states and calls the user's function. Without a monitor an event
  costs one volatile read."
  (:require [clojure.tools.logging :as log]
            [quorate.impl.reloadable :refer [deftype-once]]
            [quorate.impl.threads.report :as report]
            [quorate.impl.threads.runner :as runner])
  (:import (java.util.concurrent.atomic AtomicLong AtomicReference)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const events-max "Size of a monitor's queue; further events are dropped and counted." 4096)
(def ^:private ^:const bytes-max "The same for the bytes of the entries in its events." (* 32 1024 1024))
(def ^:private ^:const join-ms "How long [[stop!]] waits for the last events." 2000)

(deftype-once Monitor [f runner last-state ^AtomicLong dropped ^AtomicLong waiting-bytes])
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

(defn- tell! [rt ^Monitor m state-now event]
  (let [after (without-config (state-now))]
    (report/reported [rt :monitor {:event (first (:event event))}]
      ((.-f m) (assoc event :before @(.-last-state m), :after after)))
    (reset! (.-last-state m) after)))

(defn- took [^long started-ns]
  (format "%.3fms" (/ (double (- (System/nanoTime) started-ns)) 1e6)))

(defn event!
  "Reports the event `[op data]`, which began at `started-ns` (System/nanoTime) and has ended, to the monitor, if there
  is one. `state-now` makes a raft state; `bytes` is the size of the entry in `data`, if any. Never blocks."
  [^Slot slot rt state-now op data bytes started-ns]
  (when-let [m (monitor slot)]
    (let [event {:time (took started-ns), :instant (System/currentTimeMillis), :event [op data]}
          add!  (fn [^long n] (.addAndGet ^AtomicLong (.-waiting-bytes ^Monitor m) n))
          left! (fn [] (add! (- (long bytes))))]
      (when-not (and (or (<= (long (add! bytes)) (long bytes-max)) (zero? (long bytes)))
                     (runner/offer! (.-runner ^Monitor m) (fn [] (left!) (tell! rt m state-now event))))
        (left!)
        (when (= 1 (.incrementAndGet ^AtomicLong (.-dropped ^Monitor m)))
          (log/warn (str "The monitor function is too slow and misses events; :monitor-dropped in the status "
                         "counts them.")))))))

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
                            (atom (without-config (state-now))) (AtomicLong.) (AtomicLong.)))]
    (.set ^AtomicLong (.-applied slot) (long applied))
    (when-let [before (.getAndSet ^AtomicReference (.-monitor slot) next-m)]
      (runner/stop! (.-runner ^Monitor before) 0))
    (event! slot rt state-now :monitor f 0 started)))

(defn stop!
  "Ends the monitor after its queued events."
  [^Slot slot]
  (when-let [m (.getAndSet ^AtomicReference (.-monitor slot) nil)]
    (runner/stop! (.-runner ^Monitor m) join-ms)))
