(ns quorate.impl.logs.reader.position
  "A reader's stored position, `{:at [revision write], :seen {:count :bytes :weight}}`: the location of the last
  consumed entry and the log's running totals up to it. The engine reads positions to trim the log and enforce its
  limit. `:early? true` means that `:at` was in the future, so the totals may omit entries before it.

  A *mark* is a position, or an entry `{:key :value}` that stands for the position after it, which saves decoding the
  key of every entry."
  (:require [clojure.tools.logging :as logging]
            [quorate.impl.codec :as codec]
            [quorate.impl.logs.commands :as commands]
            [quorate.impl.logs.reads :as reads]
            [quorate.impl.queues.storage.entries :as entries]))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(defn of
  "The position that `mark` stands for."
  [{:keys [prefix]} {k :key, value :value, :as mark}]
  (if k
    {:at (entries/position-of k prefix), :seen (reads/totals value)}
    mark))

(defn number
  "How many entries had been appended up to `mark`."
  ^long [mark]
  (if-let [value (:value mark)]
    (codec/number value)
    (long (:count (:seen mark)))))

(defn scan-key
  "The key to resume scanning after, or nil to start at the beginning."
  [log mark]
  (or (:key mark) (some->> (:at mark) (reads/entry-key log))))

(defn- weight
  "Recomputes an entry's own weight, which is not stored. An unreadable entry must not keep a reader from reaching it."
  [{:keys [heft types]} value]
  (try
    (if heft (long (heft (codec/decode types value))) 0)
    (catch Exception e
      (logging/warn e "Failed to weigh a log entry; it does not count towards the :heft limit.")
      0)))

(defn before
  "The position just before `entry`, with `at` as the last consumed location."
  [log at {k :key, value :value}]
  (let [totals (reads/totals value)]
    {:at   at
     :seen {:count  (dec (long (:count totals)))
            :bytes  (- (long (:bytes totals)) (alength ^bytes k) (alength ^bytes value))
            :weight (max 0 (- (long (:weight totals)) (long (weight log value))))}}))

(defn at-end
  "The position after everything that `total` counts."
  [{:keys [revision appended]}]
  {:at [revision reads/last-write], :seen appended})

(defn- at-offset
  "The position for starting at offset `from`. If entries may have been trimmed since, it leaves a gap for the first
  read to report."
  [log from oldest total]
  (let [at    [(max 0 (dec (long from))) reads/last-write]
        found (first (:entries @(reads/scan! log (reads/entry-key log at) 1)))]
    (cond
      (nil? found)
      {:at at, :seen (:appended total)}

      (and oldest
           (= (number found) (number oldest))
           (< (long from) (reads/offset log found))
           (< 1 (number found)))
      (update-in (before log at found) [:seen :count] dec)

      :else
      (before log at found))))

(defn- initial [log from oldest total]
  (case from
    :now   (at-end total)
    :start (if oldest
             (before log nil oldest)
             {:at nil, :seen (:appended total)})
    (at-offset log from oldest total)))

(defn register!
  "Creates the position `k`, and the log, unless they exist. Returns the key's create revision, which tells this reader
  from a later one with the same name. Blocks."
  [{:keys [rt timeout-ms] :as log} k from]
  (or (:create-revision @(reads/get! log :linearizable k))
      (let [total    @(reads/total! log)
            oldest   (reads/oldest log)
            position (initial log from oldest total)
            outcome  @(entries/submit! rt :reader
                                       ;; Fails if the log was trimmed, or deleted, since it was read.
                                       (cond-> [[:absent k]]
                                         (and oldest (not (and (= :now from) (:keep (reads/options log)))))
                                         (conj [:exists (:key oldest)]))
                                       (commands/add-reader log k position)
                                       timeout-ms)]
        (cond
          (not (:succeeded? outcome))
          (recur log k from)

          ;; The position counts the entries of a log that has been deleted since.
          (and (:declared total) (not= (:declared total) (:declared @(reads/total! log))))
          (do @(entries/submit! rt :reader [[:create-revision k (:revision outcome)]] (commands/remove-reader log k)
                                timeout-ms)
              (recur log k from))

          :else
          (:revision outcome)))))
