(ns quorate.impl.data.pipeline
  "Batches this process's non-transactional updates to one structure.

  At most one command per structure is in flight. Meanwhile, further updates are applied speculatively on top of it,
  and are sent as one batch when it completes. Threads of one process therefore do not conflict with each other, and
  many updates cost a single write. If a command conflicts with another process, every update built on it is discarded
  and retried by its own thread.

  An update whose function throws sends no command, so its reads are confirmed with a barrier instead."
  (:require [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.kv-txn :as txn]
            [quorate.impl.data.cache :as cache]
            [quorate.impl.data.change :as change]
            [quorate.impl.data.committed :as committed]
            [quorate.impl.data.confirmation :as confirmation]
            [quorate.impl.data.turns :as turns]
            [quorate.impl.data.view :as view]
            [quorate.impl.futures :as futures]
            [quorate.impl.reloadable :refer [deftype-once]])
  (:import (java.util.concurrent.atomic AtomicReference)
           (quorate.impl Answer)
           (quorate.impl.data Cell NewCell Notes)
           (quorate.impl.data.change Change)
           (quorate.impl.data.cache Cache Source State)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const bytes-max "Maximum size of a batch. A single update may exceed it." (* 1024 1024))

(def ^:private ^:const gate-ms "The minimum wait for a gate before an update assumes that its holder hangs." 2000)

;; Updates sent as one command: `[future writes]` for each, their combined reads and writes by entry, and their longest
;; timeout. `settled` completes after the command does.
(deftype-once Batch [updates reads writes ^long size ^long timeout-ms ^Answer settled])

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
  ^long [view encoder changes]
  (reduce-kv (fn [^long sum entry cell]
               (+ sum
                  (alength ^bytes (view/key-bytes view entry))
                  (long (if cell (alength ^bytes (encoder cell)) 0))))
             0 changes))

(defn- add-to-batch
  "Adds an update to `batch`, which may be nil."
  ^Batch [^Batch batch answer reads writes size timeout-ms]
  (if batch
    (Batch. (conj (.-updates batch) [answer writes])
            (merge reads (.-reads batch))
            (merge (.-writes batch) writes)
            (+ (.-size batch) (long size))
            (max (.-timeout-ms batch) (long timeout-ms))
            (.-settled batch))
    (Batch. [[answer writes]] reads writes size timeout-ms (Answer.))))

(defn- promote-waiting
  "Marks the waiting batch as in flight, unless another one is."
  ^Pipeline [^Pipeline pipeline]
  (if (.-in-flight pipeline)
    pipeline
    (Pipeline. (.-waiting pipeline) nil (.-base pipeline) (.-cells pipeline) (.-gate pipeline))))

;; ------------------------------------------------------------------------------------------------------ commands

(declare settle!)

(defn- send! [^Cache cache ^Source source ^Batch batch]
  (let [view    (.-view source)
        states  (when (view/prefix? view) (committed/record! cache source))
        settled (fn [{:keys [succeeded? revision] :as outcome} failure]
                  (let [before (when (and states succeeded?) (committed/cells-before! states revision))]
                    (some-> states committed/stop!)
                    (settle! cache source batch outcome before failure)))]
    (try
      (futures/on-complete! (change/commit! (.-rt cache) :swap
                                            (change/guards view (.-reads batch))
                                            (change/writes view (change/encoder (.-encode cache)) (.-writes batch))
                                            (.-timeout-ms batch))
                            (fn [outcome failure]
                              ;; Report failures at once: without a quorum, a reload never finishes.
                              (if failure
                                (settled nil failure)
                                (cache/when-ready source #(settled outcome nil)))))
      (catch Throwable t
        (settled nil t)))))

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
    (doseq [[answer] (.-updates batch)]
      (.complete ^Answer answer x))))

(defn- answer-committed! [^Batch batch before]
  (reduce (fn [cells [^Answer answer writes]]
            (.complete answer [cells])
            (some-> cells (view/with-changes writes)))
          before (.-updates batch)))

(defn- settle!
  "Handles the outcome of `batch`. Its callers get `[cells]`, the encoded key that conflicted, or the failure. The
  cells are those that the update was applied to, given those `before` the batch, or nil for an atom. Unless it
  succeeded, callers in the waiting batch must retry; they get that key or the exception as a value."
  [cache ^Source source ^Batch batch {:keys [succeeded? revision failed-guard]} before failure]
  (cond
    succeeded? (do (doseq [cell (vals (.-writes batch)) :when cell]
                     (.acknowledged ^NewCell cell revision))
                   (next! cache source)
                   (answer-committed! batch before))
    failure    (let [waited (clear! source)]
                 (doseq [[answer] (.-updates batch)]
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

(defn- evaluate
  "Applies `f` to `cells`, and closes `notes` on what that read. Returns `[change size]`, or `[nil nil failure]`."
  [^Cache cache view cells ^Notes notes f check]
  (try
    (let [made (change/change view cells notes f check)]
      (change/check-keys (.-writes made))
      [made (size-of view (change/encoder (.-encode cache)) (.-writes made))])
    (catch Throwable e
      [nil nil e])
    (finally
      (.close notes))))

(defn- attempt!
  "Attempts the update once. Returns `[change result]`, where the result is a future, `:nothing` if the function neither
  read nor wrote an entry, `:transact` if it read every entry, `:yield` if it is another server's turn, or a map of its
  `:failure`, its `:notes` and the `:cells` that it saw. Returns nil if it lost a race or the pipeline was full."
  [^Cache cache ^Source source contender f check timeout-ms deadline-ns]
  (let [^Pipeline pipeline (.get (slot source))]
    (if-let [gate (.-gate pipeline)]
      (pass-gate! source gate deadline-ns)
      (let [view         (.-view source)
            base         (cache/state source)
            cells        (speculative-cells pipeline base)
            ^Batch next  (.-waiting pipeline)
            notes        (Notes. (writes-of next))
            [^Change made size failure] (evaluate cache view cells notes f check)
            reads        (.read notes)]
        (cond
          failure
          [nil {:failure failure, :notes notes, :cells cells}]

          (.isWhole notes)
          [made :transact]

          ;; What it read of the waiting batch holds only if that commits.
          (and (empty? (.-writes made)) (empty? (.seen notes)))
          [made :nothing]

          (turns/yield? contender (fn [] [(map second (change/guards view (.seen notes)))
                                          (change/accessed view (keys (.-writes made)))]))
          [made :yield]

          (and next (not (fits? next reads (.-writes made) size)))
          (await! (.-settled ^Batch (.-in-flight pipeline)) deadline-ns)

          :else
          (when-let [answer (enqueue! cache source pipeline base cells made reads size timeout-ms)]
            [made answer]))))))

(defn- await-answer
  "The outcome of the update `made`. If its command was too large, the store has not checked its reads, which may have
  been stale. A transaction does that."
  [^Change made answer]
  (try
    @answer
    (catch clojure.lang.ExceptionInfo e
      (if (and (change/too-large? e) (seq (.seen ^Notes (.-notes made))))
        :transact
        (throw e)))))

(defn- submit!
  "Repeats [[attempt!]] while it loses local races, and waits for its result. Returns nil at the deadline."
  [cache source contender f check timeout-ms deadline-ns]
  (if-let [[made answer] (attempt! cache source contender f check timeout-ms deadline-ns)]
    [made (if (instance? Answer answer) (await-answer made answer) answer)]
    (when-not (past? deadline-ns)
      (recur cache source contender f check timeout-ms deadline-ns))))

(defn- timeout-error
  "The error for an update that ran out of time. `failure` is that of the batch it was queued behind, or nil."
  [failure refused]
  (cond
    (or (errors/closed? failure) (= :raft/unavailable (:error (ex-data failure))))
    failure

    (= :raft/command-timeout (:error (ex-data failure)))
    (errors/error :raft/unavailable
                  (str "The update was not sent, because an earlier update of the same structure timed out; nothing "
                       "was done. Check that the cluster has a quorum, then try again."))

    :else
    (change/contended refused)))

(defn- same-cell?
  "A cell that this process wrote has a twin in the cache, once it is acknowledged."
  [^Cell read ^Cell now]
  (or (identical? read now) (and read now (== (.revision read) (.revision now)))))

(defn- confirm-failure!
  "Throws the `failure` of an attempt unless it came from reading stale or uncommitted `cells`."
  [cache ^Source source {:keys [^Throwable failure ^Notes notes cells]} f check timeout-ms]
  (let [reads (when-not (.isWhole notes) (.seen notes))]
    (when (or (and reads (empty? reads)) (instance? InterruptedException failure))
      (throw failure))
    (try
      (confirmation/sync! cache [source] {:timeout-ms timeout-ms})
      (catch Exception e
        (throw (doto e (.addSuppressed failure)))))
    (let [now (.-cells (cache/state source))]
      (when-not (cache/evicted? source)
        (some-> (if (or (identical? cells now) (some->> reads (every? (fn [[k cell]] (same-cell? cell (get now k))))))
                  failure
                  ;; Not on top of pending updates, or other local writers could keep it from ever being confirmed.
                  (get (evaluate cache (.-view source) now (Notes. {}) f check) 2))
                throw)))))

(defn- values
  "`[old new]` of the update `made`. For a map or set, `before` has the cells that it was applied to."
  [view ^Change made before]
  (when before
    (committed/rebase! (.-notes made) (constantly before)))
  [(view/plain view (.-old made)) (view/plain view (.-new made))])

(defn- current-cells!
  "The cells for an update of a map or set that looked at no entry and changed none, and so is only a read."
  [^Cache cache ^Source source timeout-ms]
  (when (view/prefix? (.-view source))
    (confirmation/confirm! cache [source] {:consistency (confirmation/default-level (.-rt cache))
                                           :timeout-ms  timeout-ms})
    (.-cells (cache/state source))))

(defn change!
  "Updates `(source!)` with `f` and `check` (see [[change/change]]) and returns `[old new]` once committed. If that
  needs a transaction, as when they read every entry, does nothing and returns `:transact`. No attempt starts after
  `timeout-ms`, and each may take that long.

  Propagates the functions' exceptions once their reads are confirmed, and throws ex-info `:data/contended`,
  `:raft/unavailable`, `:raft/command-timeout`, `:raft/shutdown`, `:raft/unreadable` or `:raft/too-large`."
  [cache source! f check timeout-ms]
  (let [deadline-ns (deadline-ns timeout-ms)
        contender   (turns/contender cache deadline-ns)]
    (loop [refused 0]
      (let [^Source source (source!)
            [made outcome] (turns/in-turn contender #(submit! cache source contender f check timeout-ms deadline-ns))]
        (cond
          (bytes? outcome) (turns/conflict! contender outcome)
          (map? outcome)   (confirm-failure! cache source outcome f check timeout-ms))
        (cond
          (vector? outcome)     (values (.-view source) made (nth outcome 0))
          (= :nothing outcome)  (values (.-view source) made (current-cells! cache source timeout-ms))
          (= :transact outcome) :transact
          (= :yield outcome)    (recur refused)
          :else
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
