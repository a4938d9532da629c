(ns quorate.impl.data.pipeline
  "The changes of one structure by this process, outside of transactions.

  One command of a structure is on its way at a time. What is changed meanwhile happens in memory, on the values that this command will leave,
  and goes out together when it is answered. So the threads of one process do not compete with each other, and many changes cost one write.
  When a command is refused, because another process changed what it depends on, everything that builds on it must happen again; each
  thread does that itself, with the new values."
  (:require [quorate.impl.data.cache :as cache]
            [quorate.impl.data.change :as change]
            [quorate.impl.data.view :as view]
            [quorate.impl.reloadable :refer [deftype-once]])
  (:import (java.util.concurrent.atomic AtomicReference)
           (java.util.function BiConsumer)
           (quorate.impl Answer)
           (quorate.impl.data NewCell Notes)
           (quorate.impl.data.change Change)
           (quorate.impl.data.cache Picture Source State)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const bytes-max "Bytes of writes that go out together; a single change may have more." (* 1024 1024))

;; Changes that go out as one command: the answers that their threads wait for, what they read and wrote together, by entry, and the longest of
;; their timeouts. `landed` completes after the command was answered.
(deftype-once Batch [answers reads writes ^long size ^long timeout-ms ^Answer landed])

;; What a line is doing: `flying` is on its way, `waiting` comes next; nil if there is none. `cells` are those that both will leave if nobody
;; else changes `base`, the state in the picture. With `turn` nothing new may enter until that completes.
(deftype-once Line [^Batch flying ^Batch waiting base cells ^Answer turn])

(def ^:private idle (Line. nil nil nil nil nil))

(defn line
  "The line of a new structure."
  []
  (AtomicReference. idle))

(defn- place ^AtomicReference [^Source source]
  (.-line source))

(defn deadline-ns
  "The time of `System/nanoTime` in `timeout-ms`."
  ^long [timeout-ms]
  (+ (System/nanoTime) (* 1000000 (long timeout-ms))))

(defn past?
  "Whether a [[deadline-ns]] is over."
  [^long deadline-ns]
  (neg? (- deadline-ns (System/nanoTime))))

(defn- left-ms ^long [^long deadline-ns]
  (max 1 (quot (- deadline-ns (System/nanoTime)) 1000000)))

(defn- await!
  "Waits for `future`, until the deadline at most. Returns nil."
  [^Answer future deadline-ns]
  (deref future (left-ms deadline-ns) nil)
  nil)

;; ---------------------------------------------------------------------------------------------------- in memory

(defn- writes-of [^Batch batch]
  (if batch (.-writes batch) {}))

(defn- present
  "The cells after all changes in `line`, with `base`, the present state in the picture."
  [^Line line ^State base]
  (if (identical? base (.-base line))
    (.-cells line)
    (-> (.-cells base)
        (view/with-changes (writes-of (.-flying line)))
        (view/with-changes (writes-of (.-waiting line))))))

(defn- size-of
  "The bytes of `changes`. Encodes them, so that each caller gets the exception for its own value."
  ^long [view encode changes]
  (reduce-kv (fn [^long sum entry cell]
               (+ sum
                  (alength ^bytes (view/key-bytes view entry))
                  (long (if cell (alength ^bytes (.encoded ^NewCell cell encode)) 0))))
             0 changes))

(defn- joined
  "`batch`, which may be nil, with one more change."
  ^Batch [^Batch batch answer reads writes size timeout-ms]
  (if batch
    (Batch. (conj (.-answers batch) answer)
            (merge reads (.-reads batch))
            (merge (.-writes batch) writes)
            (+ (.-size batch) (long size))
            (max (.-timeout-ms batch) (long timeout-ms))
            (.-landed batch))
    (Batch. [answer] reads writes size timeout-ms (Answer.))))

(defn- departing
  "`line` with what waits on its way, if nothing else is."
  ^Line [^Line line]
  (if (.-flying line)
    line
    (Line. (.-waiting line) nil (.-base line) (.-cells line) (.-turn line))))

;; ------------------------------------------------------------------------------------------------------ commands

(declare landed!)

(defn- send! [^Picture p ^Source source ^Batch batch]
  (let [view (.-view source)]
    (try
      (.whenComplete (change/send! (.-rt p) :swap
                                   (change/guards view (.-reads batch))
                                   (change/writes view (.-encode p) (.-writes batch))
                                   (.-timeout-ms batch))
                     (reify BiConsumer
                       (accept [_ outcome failure]
                         ;; Without a majority, a structure that is being loaded never gets ready.
                         (if failure
                           (landed! p source batch nil failure)
                           (cache/when-ready source (fn [] (landed! p source batch outcome nil)))))))
      (catch Throwable t
        (landed! p source batch nil t)))))

(defn- next!
  "Takes the command on its way out of the line, which was answered, and sends what waits."
  [p source]
  (let [^Line before (.get (place source))
        after (departing (Line. nil (.-waiting before) (.-base before) (.-cells before) (.-turn before)))]
    (if (.compareAndSet (place source) before after)
      (when-let [flying (.-flying after)]
        (send! p source flying))
      (recur p source))))

(defn- emptied!
  "Takes all out of the line. Returns what waited."
  [source]
  (let [^Line before (.get (place source))]
    (if (.compareAndSet (place source) before (Line. nil nil nil nil (.-turn before)))
      (.-waiting before)
      (recur source))))

(defn- answer! [^Batch batch x]
  (when batch
    (doseq [answer (.-answers batch)]
      (.complete ^Answer answer x))))

(defn- landed!
  "The command of `batch` was answered. Its threads get `:done`, or `:refused` if others were faster, or they fail. Those that wait must
  try again; they get `:refused`, or the exception as a value."
  [p source ^Batch batch {:keys [succeeded? revision]} failure]
  (cond
    succeeded? (do (doseq [cell (vals (.-writes batch)) :when cell]
                     (.acknowledged ^NewCell cell revision))
                   (next! p source)
                   (answer! batch :done))
    failure    (let [waited (emptied! source)]
                 (doseq [answer (.-answers batch)]
                   (.completeExceptionally ^Answer answer failure))
                 (answer! waited failure))
    :else      (let [waited (emptied! source)]
                 (answer! batch :refused)
                 (answer! waited :refused)))
  (.complete ^Answer (.-landed batch) true))

;; ------------------------------------------------------------------------------------------------------- changes

(defn- enter!
  "Puts the change `made` into `line`, if that is still the source's; returns the answer to wait for, or nil."
  [^Picture p ^Source source ^Line line base cells ^Change made reads size timeout-ms]
  (let [answer (Answer.)
        writes (.-writes made)
        after  (departing (Line. (.-flying line)
                                 (joined (.-waiting line) answer reads writes size timeout-ms)
                                 base (view/with-changes cells writes) nil))]
    (when (.compareAndSet (place source) line after)
      (when-not (.-flying line)
        (send! p source (.-flying after)))
      answer)))

(defn- attempt!
  "Makes the change once. Returns it with the answer to wait for, or with `:done` if there is nothing to send, or with `:whole` if the function
  has read all entries. Nil if another thread was faster, or the line had no room."
  [^Picture p ^Source source f check timeout-ms deadline-ns]
  (let [^Line line (.get (place source))]
    (if-let [turn (.-turn line)]
      (await! turn deadline-ns)
      (let [view         (.-view source)
            base         (cache/state source)
            cells        (present line base)
            ^Batch next  (.-waiting line)
            made         (change/change view cells (writes-of next) f check)
            size         (size-of view (.-encode p) (.-writes made))
            ^Notes notes (doto ^Notes (.-notes made) .close)
            reads        (.read notes)]
        (cond
          (.isWhole notes)
          [made :whole]

          (and (empty? (.-writes made)) (empty? reads))
          [made :done]

          (and next (> (+ (.-size next) size) bytes-max))
          (await! (.-landed ^Batch (.-flying line)) deadline-ns)

          :else
          (when-let [answer (enter! p source line base cells made reads size timeout-ms)]
            [made answer]))))))

(defn- too-late
  "The exception for a change that has no time for another attempt. `failure` is that of the command that it waited for, or nil."
  [failure refused]
  (if (contains? #{:raft/unavailable :raft/shutdown} (:error (ex-data failure)))
    failure
    (change/contended refused)))

(defn change!
  "Changes `source` by `f` and `check`, see [[change/change]]. Returns `[old new]` when the change is on the disks of a majority, or `:whole`, and
  has done nothing, if `f` reads all entries: that is for a transaction. No attempt begins after `timeout-ms`, and each waits that long for its
  answer. Throws what the functions throw, and ex-info `:data/contended` if others were always faster, `:raft/unavailable`,
  `:raft/command-timeout`, `:raft/shutdown`, `:raft/unreadable`, `:raft/too-large`."
  [p ^Source source f check timeout-ms]
  (let [deadline-ns (deadline-ns timeout-ms)]
    (loop [refused 0]
      (let [[^Change made answer] (attempt! p source f check timeout-ms deadline-ns)
            outcome (cond
                      (nil? made)       :refused
                      (keyword? answer) answer
                      :else             @answer)]
        (case outcome
          :done  (mapv #(view/plain (.-view source) %) [(.-old made) (.-new made)])
          :whole :whole
          (let [failure (when (instance? Throwable outcome) outcome)
                refused (if failure refused (inc refused))]
            (if (past? deadline-ns)
              (throw (too-late failure refused))
              (recur refused))))))))

;; --------------------------------------------------------------------------------------------------------- turns

(defn- with-turn ^Line [^Line line turn]
  (Line. (.-flying line) (.-waiting line) (.-base line) (.-cells line) turn))

(defn- take-turn!
  "Lets nothing more enter the line of `source`, and waits until it is empty."
  [source turn deadline-ns]
  (loop [waited 0]
    (when (past? deadline-ns)
      (throw (change/contended waited)))
    (let [^Line line (.get (place source))
          mine?      (identical? turn (.-turn line))]
      (when-not (and mine? (nil? (.-flying line)))
        (cond
          mine?         (await! (.-landed ^Batch (.-flying line)) deadline-ns)
          (.-turn line) (await! (.-turn line) deadline-ns)
          :else         (.compareAndSet (place source) line (with-turn line turn)))
        (recur (inc waited))))))

(defn- end-turn! [source turn]
  (let [^Line line (.get (place source))]
    (when (and (identical? turn (.-turn line))
               (not (.compareAndSet (place source) line (with-turn line nil))))
      (recur source turn))))

(defn in-turn
  "Calls `f` while no other thread of this process changes one of `sources`. These must be in an order that is the same for all callers."
  [sources deadline-ns f]
  (let [turn (Answer.)]
    (try
      (run! #(take-turn! % turn deadline-ns) sources)
      (f)
      (finally
        (run! #(end-turn! % turn) sources)
        (.complete turn true)))))
