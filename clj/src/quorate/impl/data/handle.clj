(ns quorate.impl.data.handle
  "Decides how long a structure stays cached and watched.

  References, watches and feeds *pin* their source. Removing the last pin evicts an empty source; a few others *linger*,
  for programs that open and close a structure for every request. A periodic sweep evicts those that are no longer
  used and, because a pin refers weakly to its owner, what was dropped without being closed. A handle outlives its
  source: using it after the eviction loads the structure again, from the local replica."
  (:require [quorate.impl.codec.errors :as errors]
            [quorate.impl.data.cache :as cache]
            [quorate.impl.data.freshness :as freshness]
            [quorate.impl.data.history :as history]
            [quorate.impl.data.lagging :as lagging]
            [quorate.impl.data.pipeline :as pipeline]
            [quorate.impl.data.subscription :as subscription]
            [quorate.impl.data.turns :as turns]
            [quorate.impl.data.view :as view]
            [quorate.impl.kv.ranges :as ranges]
            [quorate.impl.node :as node]
            [quorate.impl.node.partitions :as partitions]
            [quorate.impl.reloadable :refer [deftype-once]]
            [quorate.impl.threads.background :as background]
            [quorate.impl.threads.in-transaction :as in-transaction]
            [quorate.impl.threads.report :as report])
  (:import (java.lang.ref WeakReference)
           (java.nio ByteBuffer)
           (java.util LinkedHashSet)
           (java.util.concurrent Future)
           (quorate.impl.data Decoder)
           (quorate.impl.data.cache Cache Source)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def sources-max "Structures open on one node. This leaves about 1,000 of the engine's watches to others." 15360)

(def lingering-max "Closed structures that stay cached until a sweep." 64)

(def sweep-ms "The interval between sweeps." 10000)

;; `source` is a volatile of the source that was loaded last.
(deftype-once Handle [cache id structure-name view source])

;; A source's `usage` has its `:name`, its engine `:watch`, and `:pins`, a map from weak references to their observers
;; or nil. It is `:recent?` if it was pinned since the last sweep. Changes require the cache's monitor.
;; `:confirmed` belongs to `quorate.impl.data.freshness`.
(defn- usage [^Source source]
  (.-usage source))

(defn- decoder ^Decoder [^Source source]
  (.-decode source))

(defn source-name
  "The name with which `source` was opened."
  [source]
  (:name @(usage source)))

(declare follow-split!)

(defn- upkeep
  "A volatile of the sweep `:timer` and the `:watch` of tickets, which exist only while a structure is open."
  [cache]
  (cache/part cache ::upkeep
              (fn [rt]
                (swap! (:at-close rt) conj #(run! subscription/end-loading! (vals (cache/sources cache))))
                (partitions/on-split! rt ::cache #(follow-split! cache))
                (volatile! nil))))

;; ------------------------------------------------------------------------------------------------------ eviction

(defn- lingering
  "The lingering sources, least recently closed first. Requires the cache's monitor."
  ^LinkedHashSet [cache]
  (cache/part cache ::lingering (fn [_] (LinkedHashSet.))))

(defn- uncache! [cache source]
  (locking cache
    (.remove (lingering cache) source)
    (cache/evict! cache source)))

(defn- unsubscribe! [^Cache cache source]
  (locking cache
    (subscription/unwatch! (.-rt cache) (:watch @(usage source)))
    (subscription/end-loading! source)
    (when (empty? (cache/sources cache))
      (let [{:keys [timer watch]} @(upkeep cache)]
        (vreset! (upkeep cache) nil)
        (some-> ^Future timer (.cancel false))
        (subscription/unwatch! (.-rt cache) watch)))))

(defn- evict! [cache source]
  (locking cache
    (when (uncache! cache source)
      (unsubscribe! cache source))))

(defn- remove-pin! [cache source weak]
  (locking cache
    (some->> (get-in @(usage source) [:pins weak]) (cache/ignore! cache source))
    (vswap! (usage source) update :pins dissoc weak)))

(defn- blank? [source]
  (zero? (count (some-> (cache/state source) .-cells))))

(defn- linger! [cache source]
  (let [sources (doto (lingering cache) (.add source))]
    (vswap! (usage source) assoc :recent? true)
    (while (< (long lingering-max) (.size sources))
      (evict! cache (first sources)))))

(defn unpin!
  "Removes a result of [[pin!]]. After the last pin, its source lingers, or is evicted if it is empty. Idempotent."
  [{:keys [cache source weak]}]
  (locking cache
    (when (and (empty? (:pins (remove-pin! cache source weak))) (not (cache/evicted? source)))
      (if (blank? source)
        (evict! cache source)
        (linger! cache source))))
  nil)

(defn release!
  "Removes the pin of a single call. Even an empty source lingers, because a closed reference that is used is likely to
  be used again. A transaction leaves its sources to the sweep, or it could evict those that it has read."
  [{:keys [cache source weak]}]
  (locking cache
    (when-not (or (seq (:pins (remove-pin! cache source weak))) (cache/evicted? source) (.get in-transaction/running))
      (linger! cache source)))
  nil)

(defn- evict-if-deleted!
  "Frees a lingering source that has become empty. The events thread must not end a watch itself."
  [^Cache cache source]
  (let [deleted? #(and (blank? source) (locking cache (.contains (lingering cache) source)))]
    (when (deleted?)
      (background/later! (.-rt cache) 0 #(locking cache (when (deleted?) (evict! cache source)))))))

(defn- prune!
  "Removes the pins whose owners were garbage collected."
  [cache source]
  (doseq [^WeakReference weak (keys (:pins @(usage source))) :when (.refersTo weak nil)]
    (remove-pin! cache source weak))
  (vswap! (usage source) assoc :pruned-to (count (:pins @(usage source)))))

(defn- sweep!
  "Evicts unpinned sources. `spare-recent?` keeps a program that opens a map for every request from reloading it."
  [cache spare-recent?]
  (doseq [source (vals (cache/sources cache))]
    (locking cache
      (let [{:keys [pins recent?]} (prune! cache source)]
        (if (or (seq pins) (and recent? spare-recent?))
          (vswap! (usage source) assoc :recent? false)
          (evict! cache source))))))

(defn evict-unused!
  "Evicts `source` unless it is pinned. Returns true if it is no longer cached."
  [cache source]
  (locking cache
    (when (empty? (:pins (prune! cache source)))
      (evict! cache source))
    (cache/evicted? source)))

(defn check-intact
  "Throws ex-info `:raft/cross-partition` if a split has cut through `source`, whose state is then out of date."
  [^Cache cache ^Source source]
  (when (and (cache/evicted? source) (view/prefix? (.-view source)))
    (ranges/check-single-partition (.-rt cache) (view/location (.-view source)))))

(defn- follow-split!
  "A split avoids open maps, but not those of a disconnected process. Using one must then fail, as opening it would."
  [^Cache cache]
  (doseq [^Source source (vals (cache/sources cache))
          :let  [view (.-view source)]
          :when (and (view/prefix? view) (ranges/split-key-within (.-rt cache) (view/location view)))]
    ;; At once, because the next event could be half of a transaction. The events thread must not end a watch itself.
    (when (uncache! cache source)
      (background/later! (.-rt cache) 0 #(unsubscribe! cache source))
      (when (seq (:pins @(usage source)))
        (report/reported [(.-rt cache) :structure-split {:key (:name @(usage source))}]
          (check-intact cache source))))))

(defn- futile-gc [cache]
  (cache/part cache ::futile-gc (fn [_] (volatile! false))))

(defn- schedule-sweep! [^Cache cache watch]
  (locking cache
    (when (and (= watch (:watch @(upkeep cache))) (not (node/closed? (.-rt cache))))
      (let [timer (background/later! (.-rt cache) sweep-ms (fn []
                                                             (sweep! cache true)
                                                             (vreset! (futile-gc cache) false)
                                                             (schedule-sweep! cache watch)))]
        (vswap! (upkeep cache) assoc :timer timer)))))

(defn- collect-garbage! []
  (System/gc))

(defn- make-room!
  "The garbage collector does not know that watches are scarce, so it is asked to run as a last resort, as the JDK does
  for direct buffers. A collection that frees nothing is not repeated until the next periodic sweep."
  [cache id]
  (let [full? #(let [sources (cache/sources cache)]
                 (and (<= (long sources-max) (count sources)) (not (contains? sources id))))]
    (when (full?)
      (sweep! cache false))
    (when (full?)
      (let [futile? (futile-gc cache)]
        (locking futile?
          (when (and (full?) (not @futile?))
            (collect-garbage!)
            (sweep! cache false)
            (vreset! futile? (full?))))))
    (when (full?)
      (throw (errors/error :raft/overloaded
                           (str sources-max " atoms, maps and sets are already open on this server. Close those that "
                                "are no longer needed (d/opened lists them), or use one map instead of many atoms.")
                           {:limit sources-max})))))

;; ------------------------------------------------------------------------------------------------------- opening

(defn- add-pin! [cache source owner observer]
  (let [weak (WeakReference. owner)
        {:keys [pins pruned-to]} (vswap! (usage source) #(-> % (assoc-in [:pins weak] observer) (assoc :recent? true)))]
    (.remove (lingering cache) source)
    (when (< (+ 64 (* 2 (long (or pruned-to 0)))) (count pins))
      (prune! cache source))
    {:cache cache, :source source, :weak weak, :observer observer}))

(defn- subscribe! [^Handle h source timeout-ms]
  (let [^Cache cache (.-cache h)
        ;; A client cannot read without a quorum anyway.
        local?       (and (not (:client? (.-rt cache))) (or (some? @(.-source h)) (history/loaded? cache (.-view h))))]
    (try
      (locking cache
        (when-not (:watch @(upkeep cache))
          (schedule-sweep! cache (:watch (vreset! (upkeep cache) {:watch (turns/watch! cache)}))))
        (vswap! (usage source) assoc :name (.-structure-name h)
                :confirmed (freshness/initial cache local? @(.-source h))
                :watch (subscription/follow! cache source #(evict-if-deleted! cache source))))
      (subscription/load! cache source timeout-ms local?)
      (history/loaded! cache (.-view h))
      (catch Throwable t
        (locking cache
          (subscription/fail-loading! source t)
          (evict! cache source))
        (throw t)))))

(defn open!
  "Loads the structure unless it is cached, and returns a pin owned by `h`. Blocks. Throws ex-info `:raft/unavailable`,
  `:raft/overloaded`, `:raft/cross-partition` or `:raft/shutdown`. Only a member's first load of it needs a quorum."
  [^Handle h timeout-ms]
  (let [cache (.-cache h)
        _     (when (view/prefix? (.-view h))
                (ranges/check-single-partition (.-rt ^Cache cache) (view/location (.-view h))))
        _     (make-room! cache (.-id h))
        [{:keys [source] :as pin} new?]
        (locking cache
          (let [[source new?] (cache/source! cache (.-id h) (.-view h) (pipeline/pipeline))]
            [(add-pin! cache source h nil) new?]))]
    (try
      (if new?
        (subscribe! h source timeout-ms)
        (subscription/await! source timeout-ms))
      (check-intact cache source)
      ;; Closing the node ends the wait without a state.
      (when-not (cache/state source)
        (throw (node/closed-error (.-rt ^Cache cache))))
      (.checkClasses (decoder source))
      (vreset! (.-source h) source)
      pin
      (catch Throwable t
        (unpin! pin)
        (throw t)))))

(defn handle
  "A handle for [[open!]]. Takes the arguments of [[view/view]], and throws its errors."
  [^Cache cache kind k form]
  (let [view (view/view kind k form)]
    (Handle. cache [kind (ByteBuffer/wrap (view/location view)) form] k view (volatile! nil))))

(defn last-source
  "The source that `h` used last. It may have been evicted."
  ^Source [^Handle h]
  @(.-source h))

(defn staleness!
  "See [[freshness/staleness!]]. Does not load an evicted structure."
  ^long [^Handle h]
  (freshness/staleness! (.-cache h) (last-source h)))

(defn source!
  "The current source of `h`. If that was evicted, blocks and throws like [[open!]]. Also throws like
  [[node/check-not-failed]] and [[lagging/await!]]."
  ^Source [^Handle h timeout-ms]
  (node/check-not-failed (.-rt ^Cache (.-cache h)))
  (let [source (last-source h)
        source (if (cache/evicted? source) (:source (doto (open! h timeout-ms) release!)) source)]
    (.checkMissingClasses (decoder source))
    (if (and (lagging/await! (.-cache h) source timeout-ms) (cache/evicted? source))
      (recur h timeout-ms)
      source)))

(defn pin!
  "Keeps the structure cached until [[unpin!]], or until `owner` is unreachable. Returns a map with its `:cache` and
  `:source`, and, given the function `arrived`, an `:observer`; see [[cache/observe!]]. Blocks like [[source!]]."
  [^Handle h owner arrived timeout-ms]
  (let [cache  (.-cache h)
        source (source! h timeout-ms)]
    (or (locking cache
          (when-not (cache/evicted? source)
            (add-pin! cache source owner (some->> arrived (cache/observe! cache source)))))
        (recur h owner arrived timeout-ms))))

(defn opened
  "The cached structures, oldest first; see `quorate.data/opened`."
  [cache]
  (vec (for [[[kind] source] (sort-by (comp cache/number val) (cache/sources cache))
             :let  [state (cache/state source)]
             :when state]
         {:kind kind, :name (:name @(usage source)), :entries (count (.-cells state))})))
