(ns quorate.impl.data.cache
  "What this process knows of its structures: one immutable map from each open structure to its present [[State]]. Reading it needs neither
  the cluster nor a lock.

  It changes when the engine says that a group of changes is complete: so structures that one transaction changed change together, and the
  writes of this process are in the picture before they are answered. That happens on the events thread, so nothing here decodes a value or
  calls a function of the user. `quorate.impl.data.subscription` brings the changes.

  Each partition has its own revisions and groups of changes, and the events of two partitions arrive mixed."
  (:require [quorate.impl.codec :as codec]
            [quorate.impl.data.observer :as observer]
            [quorate.impl.data.view :as view]
            [quorate.impl.node.partitions :as partitions]
            [quorate.impl.reloadable :refer [deftype-once]]
            [quorate.impl.threads.runner :as runner])
  (:import (clojure.lang Volatile)
           (java.util ArrayList)
           (java.util.concurrent CompletableFuture)
           (java.util.concurrent.atomic AtomicLong AtomicReference)
           (java.util.function BiConsumer)
           (quorate.impl Answer)
           (quorate.impl.data Cell)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

;; The entries of a structure, what its view shows of them, and the revision of their last known change: they have all changes up to it.
(deftype-once State [cells value ^long changed])

;; A structure that this process follows. `state` is the one in the picture, here for fast reading. `loading` is nil, or the last event of each
;; entry since the beginning of a load. `ready` is a future that completes with the load. `line` belongs to quorate.impl.data.pipeline. `number`
;; orders the sources. `owner` is the number of its partition.
(deftype-once Source [^long number ^long owner view line ^Volatile state ^Volatile observers ^Volatile loading ^AtomicReference ready])

;; An event: the entry has `cell` since `revision`, or nil.
(deftype-once Event [source entry cell ^long revision])

;; `states` maps sources to states, `sources` what was opened to sources. `arrived` has the events of each partition's incomplete group. Whoever
;; changes these holds the picture's lock. `numbers` counts the sources so far. `decode` and `encode` convert values.
(deftype-once Picture [rt decode encode ^AtomicLong numbers ^Volatile states ^Volatile sources arrived])

(defn- picture [rt]
  (let [types (codec/types (:config rt))]
    (Picture. rt (fn [bytes] (codec/decode types bytes)) (fn [value] (codec/encode types value))
              (AtomicLong.) (volatile! {}) (volatile! {})
              (vec (repeatedly (inc (long (partitions/highest rt))) #(ArrayList.))))))

(defn of
  "The picture of the node `rt`, empty at first."
  ^Picture [rt]
  (or @(:picture rt)
      (swap! (:picture rt) #(or % (picture rt)))))

;; ------------------------------------------------------------------------------------------------------- reading

(defn states
  "The present states of all structures, by source."
  [^Picture p]
  (.deref ^Volatile (.-states p)))

(defn state
  "The present state of `source`."
  ^State [^Source source]
  (.deref ^Volatile (.-state source)))

(defn value
  "The value of `state`."
  [^State state]
  (view/shown-value (.-value state)))

;; ------------------------------------------------------------------------------------------------------- sources

(defn number
  "The source's own number."
  ^long [^Source source]
  (.-number source))

(defn begin-loading!
  "Holds the events of `source` back from now on. The caller holds the picture's lock."
  [^Source source]
  (vreset! (.-loading source) {})
  (.set ^AtomicReference (.-ready source) (CompletableFuture.)))

(defn source!
  "The source that was opened as `what`, or a new one with `view` and `line`, which must be loaded. Returns it, and whether it is new."
  [^Picture p what view line]
  (locking p
    (if-let [source (get (.deref ^Volatile (.-sources p)) what)]
      [source false]
      (let [source (Source. (.incrementAndGet ^AtomicLong (.-numbers p)) (partitions/owner (.-rt p) (view/place view))
                            view line (volatile! nil) (volatile! []) (volatile! nil) (AtomicReference.))]
        (begin-loading! source)
        (vswap! (.-sources p) assoc what source)
        [source true]))))

(defn forget!
  "Removes what was opened as `what` and could not be loaded."
  [^Picture p what]
  (locking p
    (vswap! (.-sources p) dissoc what)))

(defn ready
  "The future that completes when the picture has all of `source` that was answered before."
  ^CompletableFuture [^Source source]
  (.get ^AtomicReference (.-ready source)))

(defn when-ready
  "Calls `f` when [[ready]] completes: now, unless `source` is being loaded. Then each `f` has a thread of its own, since one may wait for another."
  [source f]
  (let [ready (ready source)]
    (if (.isDone ready)
      (f)
      (.thenRun ready ^Runnable (fn [] (runner/later! 0 f))))))

(defn then
  "A CompletableFuture of `(f outcome)`, where `outcome` is that of `answer`, the answer to a command that changed `source`. It completes when the
  picture has the change, and fails as `answer` does."
  ^Answer [source ^Answer answer f]
  (let [out (Answer.)]
    (.whenComplete answer (reify BiConsumer
                            (accept [_ outcome failure]
                              (if failure
                                (.completeExceptionally out failure)
                                (when-ready source (fn []
                                                     (try
                                                       (.complete out (f outcome))
                                                       (catch Throwable t
                                                         (.completeExceptionally out t)))))))))
    out))

;; ---------------------------------------------------------------------------------------------------- publishing

(defn- state-of [^Source source cells changed]
  (State. cells (view/shown (.-view source) cells) changed))

(defn- show!
  "Replaces the cells of some structures, and tells their observers. `changed` maps sources to cells."
  [^Picture p changed revision]
  (let [new (reduce-kv (fn [found ^Source source cells] (assoc found source (state-of source cells revision))) {} changed)]
    (vreset! (.-states p) (reduce-kv assoc (states p) new))
    (reduce-kv (fn [_ ^Source source state]
                 (vreset! (.-state source) state)
                 (run! #(observer/offer! % state) (.deref ^Volatile (.-observers source))))
               nil new)))

(defn- arrived-with
  "The incomplete group in the partition of `source`."
  ^ArrayList [^Picture p ^Source source]
  (nth (.-arrived p) (.-owner source)))

(defn arrived!
  "Adds an event to the incomplete group."
  [^Picture p ^Event event]
  (locking p
    (.add (arrived-with p (.-source event)) event)))

(defn- after [cells ^Event event]
  (if-let [cell (.-cell event)]
    (assoc cells (.-entry event) cell)
    (dissoc cells (.-entry event))))

(defn- with-event
  "`changed`, a map from sources to cells, after `event`. If its source is being loaded, the event is held back."
  [changed ^Event event]
  (let [^Source source (.-source event)]
    (if-let [held (.deref ^Volatile (.-loading source))]
      (do (vreset! (.-loading source) (assoc held (.-entry event) event))
          changed)
      (assoc changed source (after (or (get changed source) (.-cells (state source))) event)))))

(defn complete!
  "The group of changes that has arrived in the partition of `source` is complete. Each revision is shown by itself, so that observers miss none."
  [^Picture p source]
  (locking p
    (let [arrived (arrived-with p source)
          n (.size arrived)]
      (loop [i 0, changed {}]
        (when (< i n)
          (let [^Event event (.get arrived i)
                changed      (with-event changed event)
                last?        (or (= (inc i) n)
                                 (not= (.-revision event) (.-revision ^Event (.get arrived (inc i)))))]
            (when (and last? (seq changed))
              (show! p changed (.-revision event)))
            (recur (inc i) (if last? {} changed)))))
      (.clear arrived))))

(defn- newer
  "`cells`, with `event` if it is newer than what it changes."
  [cells ^Event event]
  (let [^Cell cell (get cells (.-entry event))]
    (if (and cell (>= (.revision cell) (.-revision event)))
      cells
      (after cells event))))

(defn loaded!
  "Ends the load of `source` that began with the future `begun` and read `cells`, with all changes up to `revision` or held back meanwhile.
  Returns false if another load has begun since."
  [^Picture p ^Source source begun cells revision]
  (locking p
    (when (identical? begun (ready source))
      (let [held (vals (.deref ^Volatile (.-loading source)))]
        (vreset! (.-loading source) nil)
        (show! p {source (reduce newer cells held)}
               (reduce (fn [^long most ^Event event] (max most (.-revision event))) revision held))
        true))))

;; ----------------------------------------------------------------------------------------------------- observers

(defn observe!
  "A new observer of `source`, which sees each change from now on. For `arrived` see [[observer/observer]]."
  [^Picture p ^Source source arrived]
  (locking p
    (let [o (observer/observer (state source) arrived)]
      (vswap! (.-observers source) conj o)
      o)))

(defn ignore!
  "Ends the observer `o`; it sees nothing more."
  [^Picture p ^Source source o]
  (locking p
    (vswap! (.-observers source) (fn [all] (into [] (remove #(identical? o %)) all)))
    (observer/forget! o)))
