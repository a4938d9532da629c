(ns quorate.impl.queues.storage.ops
  "Encodes the engine's queue commands; see `native/store/src/kv/op/queue.rs`. A job's *place* is its key
  without the prefix of its state."
  (:require [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.instants :as instants]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.queues.storage.entries :as entries]))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(defn- begin [{:keys [element]} op]
  (-> (wire/sink) (wire/u8! 14) (wire/blob! element) (wire/u8! op)))

(defn- write [out]
  [:raw (wire/built out)])

(defn- optional! [out bytes]
  (wire/blob! out (or bytes entries/no-bytes)))

(defn check-due! [{:keys [delay-ms at]}]
  (when (and delay-ms at)
    (throw (errors/error :raft/invalid "Use either :delay-ms or :at, not both." {:key :at}))))

(defn- due! [out {:keys [delay-ms at] :as opts}]
  (check-due! opts)
  (cond
    at                  (-> out (wire/u8! 2) (wire/u64! (instants/epoch-ms at)))
    (pos-int? delay-ms) (-> out (wire/u8! 1) (wire/u64! delay-ms))
    :else               (wire/u8! out 0)))

(defn number
  "The numeric result of a command's first write."
  ^long [outcome]
  (:value (nth (:results outcome) 0)))

(defn enqueue
  "Results in 0 (added), 1 (duplicate), 2 (replaced) or 3 (kept as a successor). `opts` are those of put!."
  [queue value {ordering :key, :keys [replace? successor?] :as opts}]
  (let [extended? (or successor? (some? ordering))]
    (-> (begin queue (if extended? 9 1))
        (wire/blob! (:options-bytes queue))
        (optional! (when (contains? opts :id) (entries/element-bytes (:id opts))))
        (wire/u8! (if (or replace? successor?) 1 0))
        (due! opts)
        (wire/blob! value)
        (cond-> extended? (-> (optional! (some-> ordering entries/element-bytes)) (wire/u8! (if successor? 1 0))))
        write)))

(defn claim
  "Results in `{:entries :again?}`."
  [queue n]
  (-> (begin queue 2) (wire/u32! n) write))

(def dead-lettered "The result of a [[settle]] that has turned the job into a dead letter." 2)

(defn settle
  "Applies an *action* to a held job. Its `:kind` is :done, :retry (after `:ms`, or else the backoff), :dead, :release
  (also after `:delay-ms` or `:at` a time), :skip (for `:ms`, until `:limit-ms` after the first skip) or :lease (for
  `:ms`, optionally to the encoded `:holder`). The encoded `:reason` is the job's last error, or its dead letter's."
  [queue place {:keys [kind ms reason limit-ms holder delay-ms at] :as action}]
  (let [out (-> (begin queue 3) (wire/blob! place))]
    (write (case kind
             :done    (wire/u8! out 1)
             :retry   (-> out (wire/u8! 2) (wire/u64! (or ms -1)) (wire/blob! reason))
             :dead    (-> out (wire/u8! 3) (wire/blob! reason))
             :release (if (or at (pos-int? delay-ms)) (-> out (wire/u8! 6) (due! action)) (wire/u8! out 4))
             :skip    (-> out (wire/u8! 7) (wire/u64! ms) (wire/u64! limit-ms) (wire/blob! reason))
             :lease   (-> out (wire/u8! (if holder 8 5)) (wire/u64! ms) (cond-> holder (wire/blob! holder)))))))

(defn cancel
  "Results in the previous state of the job with the encoded `id`, or else at `place`: 0 (none), 1 (ready), 2 (delayed
  or blocked) or 3 (held)."
  [queue id place]
  (-> (begin queue 4) (optional! id) (optional! place) write))

(defn reschedule
  "Results in the previous state, like [[cancel]]."
  [queue id place opts]
  (-> (begin queue 5) (optional! id) (optional! place) (due! opts) write))

(defn release-except
  "Releases this session's jobs, except those at `places`. Results in `{:count :more?}`."
  [queue places]
  (write (reduce wire/blob! (-> (begin queue 6) (wire/u32! (count places))) places)))

(defn delete
  "Results in `{:count :more?}`."
  [queue]
  (-> (begin queue 7) (wire/u8! 0) write))

(defn purge
  "Results in `{:count :more?}`."
  [queue]
  (-> (begin queue 7) (wire/u8! 1) write))

(defn retry-dead
  "Moves the job of the letter at `place` in the queue `dead` back. Results in 1, or in 0 if the letter stays."
  [queue dead place]
  (-> (begin queue 12) (wire/blob! (:options-bytes queue)) (wire/blob! (:element dead)) (wire/blob! place) write))

(defn refresh
  "Must follow each write of options that sets or removes an extended one, in the same command."
  [queue]
  (write (begin queue 13)))
