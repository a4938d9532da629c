(ns quorate.impl.data.cache
  "The local cache: an immutable map from each open structure to its current [[State]]. Reads take no lock and do not
  contact the cluster.

  The cache is updated only when the engine marks a batch of events complete. A transaction's changes therefore appear
  atomically, and this process's writes are visible before they are acknowledged. Updates run on the events thread, so
  nothing here decodes values or calls user code. `quorate.impl.data.subscription` supplies the events.

  A structure that is being reloaded has fallen behind the others, so it is left out of that map until it has caught
  up. The map therefore never has half of a transaction of one partition.

  Each partition has its own revisions and batches, and events from different partitions are interleaved."
  (:require [quorate.impl.codec :as codec]
            [quorate.impl.codec.abi :as abi]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.keys :as keys]
            [quorate.impl.codec.reader :as reader]
            [quorate.impl.data.observer :as observer]
            [quorate.impl.data.view :as view]
            [quorate.impl.futures :as futures]
            [quorate.impl.kv.ranges :as ranges]
            [quorate.impl.node.partitions :as partitions]
            [quorate.impl.per-node :as per-node :refer [defstate]]
            [quorate.impl.reloadable :refer [deftype-once]]
            [quorate.impl.threads.runner :as runner])
  (:import (clojure.lang Volatile)
           (java.util ArrayList)
           (java.util.concurrent CompletableFuture)
           (java.util.concurrent.atomic AtomicLong AtomicReference)
           (quorate.impl Answer)
           (quorate.impl.data Cell Decoder)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

;; A structure's cells, their value, and the revision of the last change they include. `written` is a running total of
;; the memory that the structure's changes have allocated, which bounds backlogs of states.
(deftype-once State [cells value ^long changed ^long written])

;; A cached structure. `number` gives sources a total order, and `route` memoizes [[owner]]. `state` duplicates the
;; cache entry for fast reads. During a load, `loading` buffers the latest event for each entry; otherwise it is nil.
;; `ready` holds a future that completes when the load does. During a reload, `frozen` holds the last snapshot that
;; included the source. `dropping` is true while the engine is dropping its events. `usage` belongs to
;; `quorate.impl.data.handle`.
(deftype-once Source
  [id ^long number ^Volatile route view decode pipeline ^Volatile state ^Volatile observers ^Volatile loading
   ^AtomicReference ready ^Volatile frozen ^Volatile dropping ^Volatile evicted usage])

;; `entry` was set to `cell` at `revision`, or deleted if `cell` is nil. `load` was the source's [[ready]] on arrival.
(deftype-once Event [source entry cell ^long revision load])

;; `states` maps sources to states, `sources` maps ids to sources, and `arrived` holds each partition's incomplete
;; batch. Writes to all three require the cache's monitor. `numbers` allocates source numbers. `lagging` belongs to
;; `quorate.impl.data.lagging`.
(deftype-once Cache [rt decode encode ^AtomicLong numbers ^Volatile states ^Volatile sources arrived lagging])

(defstate of
  "The cache of the node `rt`."
  ^Cache [rt]
  (let [types (:types rt)]
    (Cache. rt
            (fn [view entry bytes]
              (try
                (codec/decode types bytes)
                (catch Exception e
                  (throw (errors/undecodable e (keys/decode (view/key-bytes view entry)))))))
            (fn [value] (codec/encode types value))
            (AtomicLong.) (volatile! {}) (volatile! {})
            (vec (repeatedly (inc abi/partitions-max) #(ArrayList.)))
            (volatile! {}))))

(defn part
  "The state `k` of the cache's node; see [[per-node/state]]."
  [^Cache cache k create]
  (per-node/state (.-rt cache) k create))

;; ------------------------------------------------------------------------------------------------------- reading

(defn states
  "A snapshot of all states, by source, except those that are being loaded."
  [^Cache cache]
  (.deref ^Volatile (.-states cache)))

(defn snapshot
  "The latest [[states]] that included all of `sources`, or nil if there is none until their reloads have finished."
  [cache sources]
  (let [has-all? (fn [states] (and states (every? #(contains? states %) sources)))
        now      (states cache)]
    (if (has-all? now)
      now
      (locking cache
        (first (filter has-all? (cons (states cache) (map #(.deref ^Volatile (.-frozen ^Source %)) sources))))))))

(defn state
  "The current state of `source`."
  ^State [^Source source]
  (.deref ^Volatile (.-state source)))

(defn value
  "The value of `state`."
  [^State state]
  (view/rendered-value (.-value state)))

;; ------------------------------------------------------------------------------------------------------- sources

(defn number
  "The sequence number of `source`."
  ^long [^Source source]
  (.-number source))

(defn owner
  "The partition that `source` is in now."
  [^Cache cache ^Source source]
  (let [routes         (partitions/routes (.-rt cache))
        [known number] (.deref ^Volatile (.-route source))]
    (if (identical? known routes)
      number
      (peek (vreset! (.-route source) [routes (ranges/owner (.-rt cache) (view/location (.-view source)))])))))

(defn begin-loading!
  "Starts buffering events for `source`. The caller must hold the cache's monitor."
  [^Cache cache ^Source source]
  (when (contains? (states cache) source)
    (vreset! (.-frozen source) (states cache))
    (vswap! (.-states cache) dissoc source))
  (vreset! (.-loading source) {})
  (.set ^AtomicReference (.-ready source) (CompletableFuture.)))

(defn source!
  "Finds or creates the source `id`. Returns `[source new?]`; the caller must load a new source."
  [^Cache cache id view pipeline]
  (locking cache
    (if-let [source (get (.deref ^Volatile (.-sources cache)) id)]
      [source false]
      (let [source (Source. id (.incrementAndGet ^AtomicLong (.-numbers cache))
                            (volatile! [nil 0])
                            view (Decoder. (partial (.-decode cache) view) reader/class-named)
                            pipeline (volatile! nil) (volatile! [])
                            (volatile! nil) (AtomicReference.) (volatile! nil) (volatile! false) (volatile! false)
                            (volatile! nil))]
        (begin-loading! cache source)
        (vswap! (.-sources cache) assoc id source)
        [source true]))))

(defn sources
  "The cached sources, by id."
  [^Cache cache]
  (.deref ^Volatile (.-sources cache)))

(defn reloading
  "The sources that are being reloaded."
  [^Cache cache]
  (locking cache
    (when (not= (count (sources cache)) (count (states cache)))
      (filterv #(.deref ^Volatile (.-frozen ^Source %)) (vals (sources cache))))))

(defn evicted?
  "True once `source` has left the cache. It then keeps its last state forever."
  [^Source source]
  (.deref ^Volatile (.-evicted source)))

(defn ready
  "A future that completes once the cache reflects all acknowledged changes to `source`."
  ^CompletableFuture [^Source source]
  (.get ^AtomicReference (.-ready source)))

(defn when-ready
  "Calls `f` once `source` is [[ready]]. Deferred calls run on separate threads, because one may wait for another."
  [source f]
  (let [ready (ready source)]
    (if (.isDone ready)
      (f)
      (.thenRun ready ^Runnable (fn [] (runner/later! 0 f))))))

(defn then
  "Returns a CompletableFuture of `(f outcome)`, completed once the command behind `answer` is reflected in the cached
  `source`. Fails if `answer` fails."
  ^Answer [source ^Answer answer f]
  (let [out (Answer.)]
    (futures/on-complete! answer
                          (fn [outcome failure]
                            (if failure
                              (.completeExceptionally out failure)
                              (when-ready source (fn []
                                                   (try
                                                     (.complete out (f outcome))
                                                     (catch Throwable t
                                                       (.completeExceptionally out t))))))))
    out))

;; ---------------------------------------------------------------------------------------------------- publishing

(def ^:private ^:const entry-bytes "Roughly what an entry takes in the heap, besides its key and value." 128)

(defn- with-cell
  "Adds the memory of `cell`, or of a deletion if it is nil, to `total`."
  [total ^Cell cell]
  (+ (long total) entry-bytes (long (if cell (.size cell) 0))))

(defn- state-of [^Source source [cells bytes] changed]
  (let [before (state source)]
    (State. cells (view/render (.-view source) cells) changed (+ (long bytes) (if before (.-written before) 0)))))

(defn- publish!
  "Publishes `changed`, a map from sources to their new cells and the bytes that those add, and notifies their observers
  if `notify?`."
  [^Cache cache changed revision notify?]
  (let [new (reduce-kv (fn [found source change] (assoc found source (state-of source change revision))) {} changed)]
    (vreset! (.-states cache) (reduce-kv assoc (states cache) new))
    (reduce-kv (fn [_ ^Source source ^State state]
                 (vreset! (.-state source) state)
                 (when notify?
                   (run! #(observer/offer! % state (.-changed state) (.-written state))
                         (.deref ^Volatile (.-observers source)))))
               nil new)))

(defn arrived!
  "Adds an event to the incomplete batch of the partition `origin`. During a split, that need not be the [[owner]]."
  [^Cache cache origin ^Event event]
  (locking cache
    (when-not (evicted? (.-source event))
      (.add ^ArrayList (nth (.-arrived cache) origin) event))))

(defn evict!
  "Removes `source` from the cache. Returns nil if that had already happened."
  [^Cache cache ^Source source]
  (locking cache
    (when-not (evicted? source)
      (vreset! (.-evicted source) true)
      (vreset! (.-frozen source) nil)
      (vswap! (.-sources cache) dissoc (.-id source))
      (vswap! (.-states cache) dissoc source)
      (let [own? #(identical? source (.-source ^Event %))]
        (run! #(.removeIf ^ArrayList % own?) (.-arrived cache)))
      true)))

(defn- apply-event [cells ^Event event]
  (if-let [cell (.-cell event)]
    (assoc cells (.-entry event) cell)
    (dissoc cells (.-entry event))))

(defn- with-event
  "Applies `event` to `changed`, as [[publish!]] takes it, or buffers it if its source is loading."
  [changed ^Event event]
  (let [^Source source (.-source event)
        held           (.deref ^Volatile (.-loading source))]
    (cond
      ;; It precedes a gap, in which its entry may have been deleted. The reload covers both.
      (not (identical? (.-load event) (ready source)))
      changed

      held
      (do (vreset! (.-loading source) (assoc held (.-entry event) event))
          changed)

      :else
      (let [[cells bytes] (or (get changed source) [(.-cells (state source)) 0])]
        (assoc changed source [(apply-event cells event) (with-cell bytes (.-cell event))])))))

(defn complete!
  "Publishes the batch of the partition `origin`, one revision at a time so that observers see each. After a failure,
  another call continues with the revision that failed."
  [^Cache cache origin]
  (locking cache
    (let [^ArrayList arrived (nth (.-arrived cache) origin)
          n                  (.size arrived)
          published          (long-array 1)]
      (try
        (loop [i 0, changed {}]
          (when (< i n)
            (let [^Event event (.get arrived i)
                  changed      (with-event changed event)
                  last?        (or (= (inc i) n)
                                   (not= (.-revision event) (.-revision ^Event (.get arrived (inc i)))))]
              (when last?
                (when (seq changed)
                  (publish! cache changed (.-revision event) true))
                (aset published 0 (inc i)))
              (recur (inc i) (if last? {} changed)))))
        (finally
          (if (== n (aget published 0))
            (.clear arrived)
            (.clear (.subList arrived 0 (aget published 0)))))))))

(defn- apply-if-newer
  "Applies `event` to `cells` unless they already include it."
  [cells ^Event event]
  (let [^Cell cell (get cells (.-entry event))]
    (if (and cell (>= (.revision cell) (.-revision event)))
      cells
      (apply-event cells event))))

(defn- same-cells?
  "True if `state`, which may be nil, has exactly the entries of `cells`, at the same revisions."
  [^State state cells]
  (when-let [before (some-> state .-cells)]
    (and (= (count before) (count cells))
         (every? (fn [[entry ^Cell cell]]
                   (when-let [^Cell old (get before entry)]
                     (= (.revision old) (.revision cell))))
                 cells))))

(defn loaded!
  "Finishes the load identified by the future `begun`, merging the buffered events into `cells` to bring them up to at
  least `revision`. Returns nil if events are or were being dropped meanwhile, or `source` was evicted."
  [^Cache cache ^Source source begun cells revision]
  (locking cache
    (when (and (identical? begun (ready source)) (not @(.-dropping source)) (not (evicted? source)))
      (let [held  (vals (.deref ^Volatile (.-loading source)))
            cells (reduce apply-if-newer cells held)]
        (vreset! (.-loading source) nil)
        (vreset! (.-frozen source) nil)
        (publish! cache {source [cells (reduce with-cell 0 (vals cells))]}
                  (reduce (fn [^long most ^Event event] (max most (.-revision event))) revision held)
                  (not (same-cells? (state source) cells)))
        true))))

;; ----------------------------------------------------------------------------------------------------- observers

(defn observe!
  "Registers and returns an observer of future changes to `source`. See [[observer/observer]] for `arrived`."
  [^Cache cache ^Source source arrived]
  (locking cache
    (let [o (observer/observer (.-rt cache) source (state source) arrived)]
      (vswap! (.-observers source) conj o)
      o)))

(defn ignore!
  "Unregisters the observer `o` and discards its backlog."
  [^Cache cache ^Source source o]
  (locking cache
    (vswap! (.-observers source) (fn [all] (into [] (remove #(identical? o %)) all)))
    (observer/forget! o)))
