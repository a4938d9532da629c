(ns quorate.impl.queues.ops
  "Encodes the engine's queue commands, which need cluster version 2; see `native/engine/src/kv/op.rs`. A job's *place*
  is its key without the prefix of its state."
  (:require [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.instants :as instants]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.queues.entries :as entries]))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(defn- begin [{:keys [element]} op]
  (-> (wire/sink) (wire/u8! 14) (wire/blob! element) (wire/u8! op)))

(defn- write [out]
  [:raw (wire/built out)])

(defn- optional! [out bytes]
  (wire/blob! out (or bytes entries/no-bytes)))

(defn- due! [out {:keys [delay-ms at]}]
  (cond
    (and delay-ms at)   (throw (errors/error :raft/invalid "Use either :delay-ms or :at, not both." {:key :at}))
    at                  (-> out (wire/u8! 2) (wire/u64! (instants/epoch-ms at)))
    (pos-int? delay-ms) (-> out (wire/u8! 1) (wire/u64! delay-ms))
    :else               (wire/u8! out 0)))

(defn number
  "The numeric result of a command's first write."
  ^long [outcome]
  (:value (first (:results outcome))))

(defn enqueue
  "Results in 0 (added), 1 (duplicate) or 2 (replaced). `opts` are those of put!."
  [queue value opts]
  (-> (begin queue 1)
      (wire/blob! (:options-bytes queue))
      (optional! (when (contains? opts :id) (entries/element-bytes (:id opts))))
      (wire/u8! (if (:replace? opts) 1 0))
      (due! opts)
      (wire/blob! value)
      write))

(defn claim
  "Results in `{:entries :again?}`."
  [queue n]
  (-> (begin queue 2) (wire/u32! n) write))

(defn settle
  "Applies an *action* to a held job. Its `:kind` is :done, :retry (after `:ms`, or else the backoff), :dead, :release
  or :lease (for `:ms`). The encoded `:reason` goes into a dead letter."
  [queue place {:keys [kind ms reason]}]
  (let [out (-> (begin queue 3) (wire/blob! place))]
    (write (case kind
             :done    (wire/u8! out 1)
             :retry   (-> out (wire/u8! 2) (wire/u64! (or ms -1)) (wire/blob! reason))
             :dead    (-> out (wire/u8! 3) (wire/blob! reason))
             :release (wire/u8! out 4)
             :lease   (-> out (wire/u8! 5) (wire/u64! ms))))))

(defn cancel
  "Results in the previous state of the job with the encoded `id`, or else at `place`: 0 (none), 1 (ready), 2 (delayed)
  or 3 (held)."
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
