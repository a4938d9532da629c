(ns quorate.impl.data.freshness
  "Bounds how far a cached structure can be behind the cluster.

  Each source has the last moment at which it is known to have been current: when its load began, or a later read
  barrier. Barriers are sent only for sources that a program has asked about, one at a time for each partition."
  (:require [clojure.tools.logging :as log]
            [quorate.impl.data.cache :as cache]
            [quorate.impl.data.confirmation :as confirmation]
            [quorate.impl.data.subscription :as subscription]
            [quorate.impl.futures :as futures]
            [quorate.impl.node :as node]
            [quorate.impl.node.partitions :as partitions]
            [quorate.impl.threads.background :as background])
  (:import (clojure.lang ExceptionInfo)
           (java.util Set)
           (java.util.concurrent ConcurrentHashMap)
           (java.util.concurrent.atomic AtomicBoolean)
           (quorate.impl.data.cache Cache Source)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const interval-ms "The time between two barriers of a partition." 500)

(def ^:private first-wait-ms "How long the first question about a source waits for a barrier." 500)

;; ------------------------------------------------------------------------------------------------------- moments

(defn- now []
  [(System/nanoTime) (System/currentTimeMillis)])

(defn- elapsed-ms
  "The larger reading of two clocks: the monotonic one stops while the machine is suspended, and the other can be set."
  ^long [[monotonic-ns wall-ms]]
  (max (quot (+ (- (System/nanoTime) (long monotonic-ns)) 999999) 1000000)
       (- (System/currentTimeMillis) (long wall-ms))))

(defn- confirmed [^Source source]
  (:confirmed @(.-usage source)))

(defn- tracking
  "The `:sources` that were asked about, and the partitions that are `:waiting` for a barrier. `:began` precedes the
  node's first load."
  [cache]
  (cache/part cache ::tracking
              (fn [_]
                {:began    (now)
                 :sources  (ConcurrentHashMap/newKeySet)
                 :waiting  (ConcurrentHashMap/newKeySet)
                 :ticking? (AtomicBoolean.)})))

(defn initial
  "The `:confirmed` in the usage of a source that is about to be loaded. A `local?` load proves only what earlier loads
  did, such as that of the `previous` source, which may be nil."
  [cache local? previous]
  (let [{:keys [began]} (tracking cache)]
    (volatile! (cond
                 (not local?) (now)
                 previous     @(confirmed previous)
                 :else        began))))

;; ------------------------------------------------------------------------------------------------------ barriers

(defn- following?
  "True if `source` reflects all events that have arrived. Eviction and closing also end a load, so they come second."
  [rt source]
  (and (.isDone (cache/ready source)) (not (cache/evicted? source)) (not (node/closed? rt))))

(defn- confirm!
  "Sends a barrier for `sources`, which `routes` place in the partition `number`, unless one is pending."
  [^Cache cache routes number sources]
  (let [rt           (.-rt cache)
        ^Set waiting (:waiting (tracking cache))
        sent         (now)
        finish!      (fn [failure]
                       (cond
                         failure
                         (log/debug failure "Cannot confirm that the cache is current; trying again.")

                         ;; After a split, the barrier may have missed some of them.
                         (identical? routes (partitions/routes rt))
                         (doseq [source sources :when (following? rt source)]
                           (vreset! (confirmed source) sent)))
                       (.remove waiting number))]
    (when (.add waiting number)
      (try
        (futures/on-complete! (subscription/shared-barrier! cache sources (node/timeout-of rt nil))
                              (fn [_ failure] (finish! failure)))
        (catch ExceptionInfo refusal
          (finish! refusal))))))

(declare tick!)

(defn- start-ticking! [^Cache cache delay-ms]
  (let [{:keys [^Set sources ^AtomicBoolean ticking?]} (tracking cache)]
    (when (and (not (node/closed? (.-rt cache))) (not (.isEmpty sources)) (.compareAndSet ticking? false true))
      (background/later! (.-rt cache) delay-ms #(tick! cache)))))

(defn- tick! [^Cache cache]
  (let [{:keys [^Set sources ^AtomicBoolean ticking?]} (tracking cache)
        routes (partitions/routes (.-rt cache))]
    (try
      (run! #(when (cache/evicted? %) (.remove sources %)) sources)
      (doseq [[number group] (group-by #(cache/owner cache %) sources)]
        (confirm! cache routes number group))
      (finally
        (.set ticking? false)
        (start-ticking! cache interval-ms)))))

(defn- confirm-now!
  "Without this, the first answer for a structure that was loaded long ago would be a false alarm."
  [^Cache cache source]
  (let [rt     (.-rt cache)
        routes (partitions/routes rt)
        sent   (now)]
    (when (and (confirmation/try-sync! cache [source] first-wait-ms)
               (identical? routes (partitions/routes rt))
               (following? rt source))
      (vreset! (confirmed source) sent))))

(defn staleness!
  "The milliseconds since `source` was last known to be current. From now until its eviction, barriers renew that
  knowledge. Only the first call may wait, for one barrier."
  ^long [cache source]
  (when (and (not (cache/evicted? source)) (.add ^Set (:sources (tracking cache)) source))
    (start-ticking! cache 0)
    (when (< interval-ms (elapsed-ms @(confirmed source)))
      (confirm-now! cache source)))
  (elapsed-ms @(confirmed source)))
