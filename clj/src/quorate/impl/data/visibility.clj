(ns quorate.impl.data.visibility
  "Makes locks, jobs and log entries act as memory barriers.

  They arrive through the root group, which says nothing about how far this process has followed the partitions. Even
  within the root group they can overtake the cache, which publishes whole batches and may be reloading. Before one is
  handed over, the open structures therefore catch up, and local reads are told to do so when next used."
  (:require [clojure.tools.logging :as log]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.data.cache :as cache]
            [quorate.impl.data.handle :as handle]
            [quorate.impl.data.lagging :as lagging]
            [quorate.impl.data.subscription :as subscription]
            [quorate.impl.futures :as futures]
            [quorate.impl.node :as node]
            [quorate.impl.node.partitions :as partitions]
            [quorate.impl.threads.background :as background]
            [quorate.impl.threads.runner :as runner])
  (:import (quorate.impl Answer)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private timeout-ms "How long a process that cannot catch up may keep a lock or job from others." 5000)

(def ^:private deferral-ms "With `:catch-up :before-read`, how long a handover waits before reads wait instead." 1000)

(def ^:private ^:const check-ms "How often a wait checks whether it is still needed." 200)

(defn- promised [cache]
  (cache/part cache ::promised (fn [_] (volatile! false))))

(defn promised?
  "True once a caller may rely on [[catch-up!]], so that an evicted source's last value must not be served."
  [cache]
  @(promised cache))

(defn- reloading-in [cache number]
  (filterv #(= number (cache/owner cache %)) (cache/reloading cache)))

(defn- warn-of-reload!
  "Warns once for each reload, because the callers' own errors only say that they have timed out."
  [cache source]
  (let [ready      (cache/ready source)
        [warned _] (reset-vals! (cache/part cache ::warned (fn [_] (atom nil))) ready)]
    (when-not (identical? warned ready)
      (log/warn (str "Locks, jobs and log entries are waiting while " (pr-str (handle/source-name source))
                     " is being reloaded. If that takes too long, divide it, or read it through quorate.kv.")))))

(defn- behind [cache number]
  (some->> (first (reloading-in cache number)) (warn-of-reload! cache))
  (errors/error :raft/unavailable
                (str "The atoms, maps and sets that this process has open in "
                     (if (zero? (long number)) "the store" (str "partition " number))
                     " could not catch up with it. Restore its quorum, wait for their reload, or close them.")
                {:partition number}))

(defn- supervise!
  "Ends the wait `out` once it is overdue or unwanted, or if only closed structures depend on the partition."
  [rt ^Answer out [number sources :as group] wanted? left-ms]
  (let [unused? (fn [] (every? #(handle/evict-unused! (cache/of rt) %) sources))
        left-ms (- (long left-ms) check-ms)
        check   #(cond
                   (node/closed? rt)              (.completeExceptionally out (node/closed-error rt))
                   (unused?)                      (.complete out nil)
                   (and (pos? left-ms) (wanted?)) (supervise! rt out group wanted? left-ms)
                   :else                          (.completeExceptionally out (behind (cache/of rt) number)))]
    (runner/cancel-with! out (background/later! rt check-ms check))))

(defn transient-failure?
  "True if a [[catch-up!]] that ended with `failure` is worth repeating."
  [failure]
  (and (contains? #{:raft/unavailable :raft/command-timeout :raft/overloaded} (:error (ex-data failure)))
       (not (errors/closed? failure))))

(defn- catch-up-partition!
  "The root group needs no quorum, since what is handed over came through it. `root-barrier!` waits for its events."
  [rt [number sources :as group] root-barrier! wanted? within-ms]
  (let [out   (Answer.)
        cache (cache/of rt)]
    (-> (if (zero? (long number))
          (root-barrier! cache (first sources) within-ms)
          (subscription/shared-barrier! cache sources within-ms))
        ;; A first load merges the events that have now arrived, but a reload serves the old state until it ends.
        (futures/then (fn [_] (futures/all (mapv cache/ready (reloading-in cache number)))))
        (futures/on-complete! #(if %2 (.completeExceptionally out %2) (.complete out nil))))
    (when-not (.isDone out)
      (supervise! rt out group wanted? within-ms))
    out))

(defn- catch-up-or-defer!
  "Like [[catch-up-partition!]], but with `:catch-up :before-read` it leaves a longer wait to the reads."
  [rt [number sources :as group] root-barrier! wanted?]
  (if (and (pos? (long number)) (= :before-read (:catch-up (:config rt))))
    (let [cache (cache/of rt)
          {failing true, others false} (group-by #(boolean (lagging/failing? cache %)) sources)]
      (lagging/defer! cache failing)
      (if others
        (futures/otherwise (catch-up-partition! rt [number others] root-barrier! wanted? deferral-ms)
                           #(if (transient-failure? %) (lagging/defer! cache others) (throw %)))
        (futures/done nil)))
    (catch-up-partition! rt group root-barrier! wanted? timeout-ms)))

(defn- catch-up-with! [rt root-barrier! wanted?]
  (let [routes (partitions/routes rt)
        cache  (cache/of rt)]
    (futures/attempt
     (fn []
       (when routes
         ;; First, so that it covers the structures that are opened from now on.
         (node/refresh-local-reads! rt)
         (vreset! (promised cache) true))
       (when-let [sources (vals (cache/sources cache))]
         (let [groups (if routes (group-by #(cache/owner cache %) sources) {0 sources})]
           (futures/then (futures/all (mapv #(catch-up-or-defer! rt % root-barrier! wanted?) groups))
                         (fn [_]
                           (when-not (identical? routes (partitions/routes rt))
                             (catch-up-with! rt root-barrier! wanted?))))))))))

(defn catch-up!
  "Makes the writes that preceded a lock or log entry visible to open structures and local reads. Returns nil if there
  is nothing to wait for, and otherwise a future, which may complete on the events thread. It fails if a partition with
  open structures does not respond for some seconds, or earlier once `(wanted?)` is false. Never blocks or throws."
  [rt wanted?]
  (catch-up-with! rt subscription/local-barrier! wanted?))

(defn catch-up-after-command!
  "[[catch-up!]] for the result of a command, such as a job, which follows the events of the root group."
  [rt wanted?]
  (when (or (partitions/partitioned? rt) (seq (cache/reloading (cache/of rt))))
    (catch-up-with! rt (fn [_ _ _] (futures/done nil)) wanted?)))
