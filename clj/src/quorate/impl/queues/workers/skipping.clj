(ns quorate.impl.queues.workers.skipping
  "Leaves the jobs that a pool of workers cannot decode to other processes.

  A skipped job is delayed, and then returns to the head of its queue. A pool that skips is never busy, so it would win
  the job again and hide it from the processes that can run it. The pool therefore looks at the head before it polls,
  and *yields* while that is a job that it has skipped. If nobody takes the job, the pool *sweeps*: for a while it
  skips such jobs at once, and delays them until the sweep ends, so that it reaches those behind them. The longer a job
  stays untaken, the longer the sweeps."
  (:require [clojure.tools.logging :as log]
            [quorate.impl.futures :as futures]
            [quorate.impl.queues.storage.layout :as layout])
  (:import (java.util.zip CRC32)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const delay-min-ms "The shortest delay of a skipped job." 250)
(def ^:private ^:const head-start-ms "How long others get to take the head. It exceeds the backoff of `arrivals`." 600)
(def ^:private ^:const yield-max-ms "How long the pool yields to others that are working through a backlog." 5000)
(def ^:private ^:const sweep-min-ms 500)
(def ^:private ^:const sweep-max-ms "Also bounds how long a newly started process waits for skipped jobs." 30000)
(def ^:private ^:const forget-ms "How long after its last skip the pool stops looking at the head." 60000)
(def ^:private ^:const remembered-max 16384)
(def ^:private ^:const look-timeout-ms 2000)

;; The state of one pool and queue is nil before the first skip, and then has:
;;     :skipped      maps the fingerprints of skipped jobs to when each was first found untaken, or to nil
;;     :skipped-at   the time of the last skip
;;     :sweep-end    when the last sweep ends, after `:sweep-ms`
;;     :yielding     `{:since :head :head-since}` while the pool yields

(defn- now-ms ^long []
  (quot (System/nanoTime) 1000000))

(defn- fingerprint
  "Places can be long, and a collision only costs a short wait."
  [^bytes place]
  (.getValue (doto (CRC32.) (.update place))))

(defn- recent? [{:keys [skipped-at]} ^long now]
  (and (some? skipped-at) (< (- now (long skipped-at)) forget-ms)))

(defn- sweep-left ^long [{:keys [sweep-end]} ^long now]
  (if sweep-end (max 0 (- (long sweep-end) now)) 0))

(defn active?
  "True if the pool must ask [[may-poll!]] before it polls."
  [state]
  (and (some? @state) (recent? @state (now-ms))))

(defn- remember [state id now]
  (let [state   (when (recent? state now) state)
        skipped (:skipped state)]
    (assoc state
           :skipped-at now
           :skipped    (if (contains? skipped id)
                         skipped
                         (assoc (when (< (count skipped) remembered-max) skipped) id nil)))))

(defn skip!
  "Records that the job at `place` is skipped, and returns its delay."
  [state place]
  (let [now (now-ms)]
    (max delay-min-ms (sweep-left (swap! state remember (fingerprint place) now) now))))

(defn- sweep [state ^long now ^long ms]
  (let [ms (min sweep-max-ms (max sweep-min-ms ms))]
    (assoc state :yielding nil, :sweep-end (+ now ms), :sweep-ms ms)))

(defn- needed-ms
  "Twice the last sweep if that was still skipping jobs when it ended, and so has not got past them."
  ^long [{:keys [skipped-at sweep-end sweep-ms]}]
  (if (and sweep-end (< (- (long sweep-end) (long skipped-at)) delay-min-ms)) (* 2 (long sweep-ms)) 0))

(defn- saw-head
  "The state after seeing the job `id`, or none, at the head of the queue."
  [{:keys [skipped yielding] :as state} id ^long now]
  (let [since      (long (:since yielding now))
        head-since (long (if (= id (:head yielding)) (:head-since yielding now) now))]
    (cond
      (or (not (contains? skipped id)) (pos? (sweep-left state now)))
      (assoc state :yielding nil)

      ;; The others may only be busy with long jobs. A sweep then holds them up for a fraction of one.
      (<= head-start-ms (- now head-since))
      (let [untaken-since (long (or (get skipped id) head-since))]
        (sweep (assoc-in state [:skipped id] untaken-since) now (max (needed-ms state) (quot (- now untaken-since) 4))))

      (<= yield-max-ms (- now since))
      (sweep state now 0)

      :else
      (assoc state :yielding {:since since, :head id, :head-since head-since}))))

(defn may-poll!
  "A future of whether the pool may poll `queue` now. Writes nothing."
  [state {:keys [ready] :as queue}]
  (if (or (not (active? state)) (pos? (sweep-left @state (now-ms))))
    (futures/done true)
    (futures/handle (futures/attempt #(layout/page! (assoc queue :timeout-ms look-timeout-ms) :local ready
                                                    {:limit 1, :keys-only? true}))
                    (fn [{[head] :entries} failure]
                      ;; The poll then waits out the outage, or reports the cause.
                      (some-> failure (log/debug "Failed to read the head of a queue; polling it."))
                      (let [id (some->> (:key head) (layout/suffix-of ready) fingerprint)]
                        (nil? (:yielding (swap! state saw-head id (now-ms)))))))))
