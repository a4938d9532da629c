(ns quorate.impl.data.cut
  "Consistent snapshots of structures in several partitions.

  The cache follows each partition separately, so it may hold half of a transaction, and under write load a reader
  might never find it unchanged. Instead, a transaction without writes locks all the structures at once, and its
  revision in each partition selects one of the states that the cache passes through."
  (:require [quorate.impl.codec.kv-txn :as txn]
            [quorate.impl.data.cache :as cache]
            [quorate.impl.data.change :as change]
            [quorate.impl.data.confirmation :as confirmation]
            [quorate.impl.data.subscription :as subscription]
            [quorate.impl.data.view :as view]
            [quorate.impl.node.partitions :as partitions]
            [quorate.impl.threads.backlogs :as backlogs])
  (:import (clojure.lang ExceptionInfo PersistentQueue)
           (quorate.impl.data.cache Cache Source State)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(defn spanning?
  "True if `sources` are in more than one partition."
  [cache sources]
  (< 1 (count (into #{} (map #(cache/owner cache %)) sources))))

(defn- lock-guard
  "A guard that covers all of `source`. Whether it holds is irrelevant."
  [^Source source]
  (let [view (.-view source)]
    (if (view/prefix? view)
      [:unchanged (view/location view) Long/MAX_VALUE]
      [:exists (view/location view)])))

(defn- revisions!
  "Each partition's revision at one point in the serial order of the transactions on `sources`, or nil."
  [^Cache cache sources timeout-ms]
  (try
    (txn/revisions @(change/send! (.-rt cache) :dosync (mapv lock-guard sources) [] timeout-ms))
    (catch ExceptionInfo e
      ;; Nothing was written, so a lost outcome only costs a retry. If it is an outage, the next barrier says so.
      (when-not (= :raft/command-timeout (:error (ex-data e)))
        (throw e)))))

(def ^:private ^:const states-max "The most states of one structure that are retained while a cut is taken." 65536)

(defn- with-state
  "Adds `state` to the queue `states`, and drops the oldest ones that exceed the bounds."
  [states ^State state]
  (loop [states (conj states state)]
    (if (or (< states-max (count states))
            (< (long backlogs/budget) (- (.-written state) (.-written ^State (peek states)))))
      (recur (pop states))
      states)))

(defn- record!
  "Starts collecting the states of `source`, once it is loaded."
  [cache source timeout-ms]
  (let [ready  (cache/ready source)
        _      (subscription/await! source timeout-ms)
        states (volatile! nil)
        add!   (fn [_] (vswap! states with-state (cache/state source)))]
    (locking cache
      (vreset! states (conj PersistentQueue/EMPTY (cache/state source)))
      {:source source, :ready ready, :states states, :observer (cache/observe! cache source add!)})))

(defn- state-at
  "The recorded state at `revision`, or nil if it was dropped or a reload may have skipped it."
  [{:keys [source ready states]} revision]
  (when (and revision (identical? ready (cache/ready source)) (not (cache/evicted? source)))
    (last (take-while #(<= (.-changed ^State %) (long revision)) @states))))

(defn take!
  "A map from `sources` to their states at one moment during this call; nil if a split or reload interfered. Blocks."
  [^Cache cache sources timeout-ms]
  (let [routes     (partitions/routes (.-rt cache))
        recordings (volatile! [])]
    (try
      (run! #(vswap! recordings conj (record! cache % timeout-ms)) sources)
      (let [revisions (revisions! cache sources timeout-ms)
            _         (confirmation/sync! cache sources {:timeout-ms timeout-ms})
            states    (mapv #(state-at % (get revisions (cache/owner cache (:source %)))) @recordings)]
        (when (and (every? some? states) (identical? routes (partitions/routes (.-rt cache))))
          (zipmap sources states)))
      (finally
        (run! #(cache/ignore! cache (:source %) (:observer %)) @recordings)))))
