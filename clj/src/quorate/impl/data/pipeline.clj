(ns quorate.impl.data.pipeline
  "Batches this process's non-transactional updates to one structure.

  At most one command per structure is in flight. Meanwhile, further updates are applied speculatively on top of it,
  and are sent as one batch when it completes. Threads of one process therefore do not conflict with each other, and
  many updates cost a single write. If a command conflicts with another process, every update built on it is discarded
  and retried by its own thread."
  (:require [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.kv-txn :as txn]
            [quorate.impl.data.cache :as cache]
            [quorate.impl.data.change :as change]
            [quorate.impl.data.turns :as turns]
            [quorate.impl.data.view :as view]
            [quorate.impl.reloadable :refer [deftype-once]])
  (:import (java.util.concurrent.atomic AtomicReference)
           (java.util.function BiConsumer)
           (quorate.impl Answer)
           (quorate.impl.data NewCell Notes)
           (quorate.impl.data.change Change)
           (quorate.impl.data.cache Cache Source State)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const bytes-max "Maximum size of a batch. A single update may exceed it." (* 1024 1024))

(def ^:private ^:const gate-ms "The minimum wait for a gate before an update assumes that its holder hangs." 2000)

;; Updates sent as one command: their callers' futures, their combined reads and writes by entry, and their longest
;; timeout. `settled` completes after the command does.
(deftype-once Batch [answers reads writes ^long size ^long timeout-ms ^Answer settled])

;; `in-flight` has been sent and `waiting` is next; either may be nil. `cells` is the result of applying both to the
;; cached state `base`. While `gate` is set, new updates wait until it is `:opened`.
(deftype-once Pipeline [^Batch in-flight ^Batch waiting base cells gate])

(def ^:private idle (Pipeline. nil nil nil nil nil))

(defn pipeline
  "An idle pipeline for a new structure."
  []
  (AtomicReference. idle))

(defn- slot ^AtomicReference [^Source source]
  (.-pipeline source))

(defn deadline-ns
  "The `System/nanoTime` deadline `timeout-ms` from now."
  ^long [timeout-ms]
  (+ (System/nanoTime) (* 1000000 (long timeout-ms))))

(defn past?
  "True if the deadline has passed."
  [^long deadline-ns]
  (neg? (- deadline-ns (System/nanoTime))))

(defn- left-ms ^long [^long deadline-ns]
  (max 1 (quot (- deadline-ns (System/nanoTime)) 1000000)))

(defn- await!
  "Waits for `future` or the deadline. Returns nil."
  [^Answer future deadline-ns]
  (deref future (left-ms deadline-ns) nil)
  nil)

;; ---------------------------------------------------------------------------------------------------- in memory

(defn- with-gate ^Pipeline [^Pipeline pipeline gate]
  (Pipeline. (.-in-flight pipeline) (.-waiting pipeline) (.-base pipeline) (.-cells pipeline) gate))

(defn- release-gate! [source gate]
  (let [^Pipeline pipeline (.get (slot source))]
    (when (and (identical? gate (.-gate pipeline))
               (not (.compareAndSet (slot source) pipeline (with-gate pipeline nil))))
      (recur source gate))))

(defn- pass-gate!
  "Waits for `gate` or the deadline. Removing an overdue gate is safe, as its holder's commit is guarded. Returns nil."
  [source {:keys [opened patience-ms] :as gate} deadline-ns]
  (if (< (left-ms deadline-ns) (long patience-ms))
    (await! opened deadline-ns)
    (when-not (deref opened patience-ms nil)
      (release-gate! source gate))))

(defn- writes-of [^Batch batch]
  (if batch (.-writes batch) {}))

(defn- speculative-cells
  "The cells that result from applying all pending updates to the cached state `base`."
  [^Pipeline pipeline ^State base]
  (if (identical? base (.-base pipeline))
    (.-cells pipeline)
    (-> (.-cells base)
        (view/with-changes (writes-of (.-in-flight pipeline)))
        (view/with-changes (writes-of (.-waiting pipeline))))))

(defn- size-of
  "The encoded size of `changes`. Encoding here raises any error on the thread that supplied the value."
  ^long [view encode changes]
  (reduce-kv (fn [^long sum entry cell]
               (+ sum
                  (alength ^bytes (view/key-bytes view entry))
                  (long (if cell (alength ^bytes (.encoded ^NewCell cell encode)) 0))))
             0 changes))

(defn- add-to-batch
  "Adds an update to `batch`, which may be nil."
  ^Batch [^Batch batch answer reads writes size timeout-ms]
  (if batch
    (Batch. (conj (.-answers batch) answer)
            (merge reads (.-reads batch))
            (merge (.-writes batch) writes)
            (+ (.-size batch) (long size))
            (max (.-timeout-ms batch) (long timeout-ms))
            (.-settled batch))
    (Batch. [answer] reads writes size timeout-ms (Answer.))))

(defn- promote-waiting
  "Marks the waiting batch as in flight, unless another one is."
  ^Pipeline [^Pipeline pipeline]
  (if (.-in-flight pipeline)
    pipeline
    (Pipeline. (.-waiting pipeline) nil (.-base pipeline) (.-cells pipeline) (.-gate pipeline))))

;; ------------------------------------------------------------------------------------------------------ commands

(declare settle!)

(defn- send! [^Cache cache ^Source source ^Batch batch]
  (let [view (.-view source)]
    (try
      (.whenComplete (change/commit! (.-rt cache) :swap
                                     (change/guards view (.-reads batch))
                                     (change/writes view (.-encode cache) (.-writes batch))
                                     (.-timeout-ms batch))
                     (reify BiConsumer
                       (accept [_ outcome failure]
                         ;; Report failures at once: without a quorum, a reload never finishes.
                         (if failure
                           (settle! cache source batch nil failure)
                           (cache/when-ready source (fn [] (settle! cache source batch outcome nil)))))))
      (catch Throwable t
        (settle! cache source batch nil t)))))

(defn- next!
  "Retires the completed batch and sends the waiting one."
  [cache source]
  (let [^Pipeline before (.get (slot source))
        after     (promote-waiting (Pipeline. nil (.-waiting before) (.-base before) (.-cells before) (.-gate before)))]
    (if (.compareAndSet (slot source) before after)
      (when-let [in-flight (.-in-flight after)]
        (send! cache source in-flight))
      (recur cache source))))

(defn- clear!
  "Empties the pipeline and returns the batch that was waiting."
  [source]
  (let [^Pipeline before (.get (slot source))]
    (if (.compareAndSet (slot source) before (Pipeline. nil nil nil nil (.-gate before)))
      (.-waiting before)
      (recur source))))

(defn- answer! [^Batch batch x]
  (when batch
    (doseq [answer (.-answers batch)]
      (.complete ^Answer answer x))))

(defn- settle!
  "Handles the outcome of `batch`. Its callers get `:done`, the encoded key that conflicted, or the failure. Unless it
  succeeded, callers in the waiting batch must retry; they get that key or the exception as a value."
  [cache ^Source source ^Batch batch {:keys [succeeded? revision failed-guard]} failure]
  (cond
    succeeded? (do (doseq [cell (vals (.-writes batch)) :when cell]
                     (.acknowledged ^NewCell cell revision))
                   (next! cache source)
                   (answer! batch :done))
    failure    (let [waited (clear! source)]
                 (doseq [answer (.-answers batch)]
                   (.completeExceptionally ^Answer answer failure))
                 (answer! waited failure))
    :else      (let [waited (clear! source)
                     [_ k]  (nth (change/guards (.-view source) (.-reads batch)) failed-guard)]
                 (answer! batch k)
                 (answer! waited k)))
  (.complete ^Answer (.-settled batch) true))

;; ------------------------------------------------------------------------------------------------------- changes

(defn- enqueue!
  "Enqueues the update `made` and returns its future, or nil if `pipeline` is stale."
  [^Cache cache ^Source source ^Pipeline pipeline base cells ^Change made reads size timeout-ms]
  (let [answer (Answer.)
        writes (.-writes made)
        after  (promote-waiting (Pipeline. (.-in-flight pipeline)
                                           (add-to-batch (.-waiting pipeline) answer reads writes size timeout-ms)
                                           base (view/with-changes cells writes) nil))]
    (when (.compareAndSet (slot source) pipeline after)
      (when-not (.-in-flight pipeline)
        (send! cache source (.-in-flight after)))
      answer)))

(defn- fits? [^Batch batch reads writes ^long size]
  (and (<= (+ (.-size batch) size) bytes-max)
       (<= (+ (count (.-reads batch)) (count reads)) txn/operations-max)
       (<= (+ (count (.-writes batch)) (count writes)) txn/operations-max)))

(defn- attempt!
  "Attempts the update once. Returns `[change result]`, where the result is a future, `:done` if there is nothing to
  send, `:whole` if the function read every entry, or `:yield` if it is another server's turn. Returns nil if it lost a
  race or the pipeline was full."
  [^Cache cache ^Source source contender f check timeout-ms deadline-ns]
  (let [^Pipeline pipeline (.get (slot source))]
    (if-let [gate (.-gate pipeline)]
      (pass-gate! source gate deadline-ns)
      (let [view         (.-view source)
            base         (cache/state source)
            cells        (speculative-cells pipeline base)
            ^Batch next  (.-waiting pipeline)
            made         (change/change view cells (writes-of next) f check)
            size         (size-of view (.-encode cache) (.-writes made))
            ^Notes notes (doto ^Notes (.-notes made) .close)
            reads        (.read notes)]
        (change/check-keys (.-rt cache) (.-writes made))
        (cond
          (.isWhole notes)
          [made :whole]

          (and (empty? (.-writes made)) (empty? reads))
          [made :done]

          (turns/yield? contender (fn [] [(map second (change/guards view (.seen notes)))
                                          (change/accessed view (keys (.-writes made)))]))
          [made :yield]

          (and next (not (fits? next reads (.-writes made) size)))
          (await! (.-settled ^Batch (.-in-flight pipeline)) deadline-ns)

          :else
          (when-let [answer (enqueue! cache source pipeline base cells made reads size timeout-ms)]
            [made answer]))))))

(defn- submit!
  "Repeats [[attempt!]] while it loses local races, and waits for its result. Returns nil at the deadline."
  [cache source contender f check timeout-ms deadline-ns]
  (if-let [[made answer] (attempt! cache source contender f check timeout-ms deadline-ns)]
    [made (if (keyword? answer) answer @answer)]
    (when-not (past? deadline-ns)
      (recur cache source contender f check timeout-ms deadline-ns))))

(defn- timeout-error
  "The error for an update that ran out of time. `failure` is that of the batch it was queued behind, or nil."
  [failure refused]
  (if (or (errors/closed? failure) (= :raft/unavailable (:error (ex-data failure))))
    failure
    (change/contended refused)))

(defn change!
  "Updates `(source!)` with `f` and `check` (see [[change/change]]) and returns `[old new]` once committed. If `f` reads
  every entry, does nothing and returns `:whole`; the caller must then use a transaction. No attempt starts after
  `timeout-ms`, and each may take that long.

  Propagates the functions' exceptions, and throws ex-info `:data/contended`, `:raft/unavailable`,
  `:raft/command-timeout`, `:raft/shutdown`, `:raft/unreadable` or `:raft/too-large`."
  [cache source! f check timeout-ms]
  (let [deadline-ns (deadline-ns timeout-ms)
        contender   (turns/contender cache deadline-ns)]
    (loop [refused 0]
      (let [^Source source (source!)
            [^Change made outcome]
            (turns/in-turn contender #(submit! cache source contender f check timeout-ms deadline-ns))]
        (when (bytes? outcome)
          (turns/conflict! contender outcome))
        (case outcome
          :done  (mapv #(view/plain (.-view source) %) [(.-old made) (.-new made)])
          :whole :whole
          :yield (recur refused)
          (let [failure (when (instance? Throwable outcome) outcome)
                refused (if failure refused (inc refused))]
            (if (past? deadline-ns)
              (throw (timeout-error failure refused))
              (recur refused))))))))

;; ---------------------------------------------------------------------------------------------- exclusive access

(defn- acquire-gate!
  "Blocks new updates to `source` and waits for its pipeline to drain."
  [source gate deadline-ns]
  (loop [waited 0]
    (when (past? deadline-ns)
      (throw (change/contended waited)))
    (let [^Pipeline pipeline (.get (slot source))
          mine?              (identical? gate (.-gate pipeline))]
      (when-not (and mine? (nil? (.-in-flight pipeline)))
        (cond
          mine?             (await! (.-settled ^Batch (.-in-flight pipeline)) deadline-ns)
          (.-gate pipeline) (pass-gate! source (.-gate pipeline) deadline-ns)
          :else             (.compareAndSet (slot source) pipeline (with-gate pipeline gate)))
        (recur (inc waited))))))

(defn exclusively
  "Calls `f` while no other local thread can update `sources`, unless it takes far longer than `expected-ms`. To avoid
  deadlock, all callers must pass them in the same order."
  [sources expected-ms deadline-ns f]
  (let [gate {:opened (Answer.), :patience-ms (max gate-ms (* 4 (long expected-ms)))}]
    (try
      (run! #(acquire-gate! % gate deadline-ns) sources)
      (f)
      (finally
        (run! #(release-gate! % gate) sources)
        (.complete ^Answer (:opened gate) true)))))
