(ns quorate.impl.queues.reader
  "Named log readers with durable positions, which any process can resume.

  A position, `{:at [revision write], :seen {:count :bytes :weight}}`, holds the last consumed entry and the running
  totals up to it. Commits are fenced by the reader's lock, so only one process advances it at a time. Entries are
  numbered consecutively, so gaps are always detected.

  Pages come from the local replica. That is safe because keys are ordered by revision: new entries always sort last."
  (:require [clojure.tools.logging :as log]
            [quorate.impl.codec :as codec]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.kv-op :as kv-op]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.data.blocking :as blocking]
            [quorate.impl.data.encoded :as encoded]
            [quorate.impl.data.transaction :as transaction]
            [quorate.impl.locks.grant :as grant]
            [quorate.impl.node :as node]
            [quorate.impl.queues.entries :as entries]
            [quorate.impl.queues.job :as job]
            [quorate.impl.queues.log :as the-log]
            [quorate.impl.queues.notifier :as notifier]
            [quorate.impl.reloadable :refer [deftype-once]]
            [quorate.impl.threads.background :as background])
  (:import (clojure.lang IReduceInit Seqable)
           (java.io Closeable)
           (java.util.concurrent Semaphore TimeUnit)
           (java.util.concurrent.atomic AtomicBoolean)
           (java.util.function BiConsumer Consumer Function)
           (quorate.impl Answer)))

(set! *warn-on-reflection* true)

(def ^:private ^:const commit-ms "The auto-commit interval." 100)
(def ^:private ^:const poll-ms "How often a blocked reader checks whether it has been closed or lost its lock." 100)
(def ^:private ^:const last-write "An upper bound on a write's index within its transaction." 65535)

;; A reader's mutable state, updated by its own thread or under the cursor's monitor:
;;     entry      the last entry returned, `{:key :value}`, or nil
;;     page       the rest of the current page
;;     ahead      a future of the prefetched page, or nil
;;     number     the sequence number of the last entry returned or, initially, committed
;;     grant      the reader's lock, or nil
;;     position   the last position submitted for commit
;;     consumed   the last entry consumed, possibly not committed yet
(deftype-once Cursor [entry page ahead number grant position consumed ^AtomicBoolean commit-scheduled])

;; ---------------------------------------------------------------------------------------------------- positions

(defn- reader-key ^bytes [log reader]
  (entries/key-bytes [:quorate.queues/reader (:name log) reader]))

(defn- position-after
  "The reader's position after `entry`."
  [{:keys [prefix]} {k :key, value :value}]
  {:at (entries/position-of k prefix), :seen (the-log/totals value)})

(defn- stored-position
  "The reader's committed position, or nil."
  [{:keys [rt timeout-ms]} k]
  (some-> @(entries/ask! rt (kv-op/get-request encoded/coder (:linearizable wire/consistencies) k) timeout-ms
                         (fn [payload] (kv-op/get-answer encoded/coder payload)))
          :value
          codec/decode))

(defn- position-key
  "The key to resume scanning after, or nil to start at the beginning."
  [{:keys [name]} {:keys [at]}]
  (when at
    (entries/key-bytes (into [:quorate.queues/log name] at))))

(defn- before-entry
  "The position just before `entry`, with `at` as the last consumed location."
  [log at entry]
  {:at at, :seen (the-log/totals-before log entry)})

(defn- position-at
  "The position for starting at offset `from`. If entries may have been trimmed since, it leaves a gap for the first
  read to report."
  [{:keys [rt prefix] :as log} from oldest total]
  (let [at    [(dec (long from)) last-write]
        found (first (:entries @(entries/scan! rt prefix (position-key log {:at at}) 1 false the-log/read-timeout-ms)))]
    (cond
      (nil? found)
      {:at at, :seen (:appended total)}

      (and (= (vec (:key found)) (vec (:key oldest)))
           (< (long from) (long (first (entries/position-of (:key found) prefix))))
           (< 1 (long (:count (the-log/totals (:value found))))))
      (update-in (before-entry log at found) [:seen :count] dec)

      :else
      (before-entry log at found))))

(defn- initial-position
  "The position of a new reader."
  [{:keys [rt prefix timeout-ms] :as log} from oldest]
  (let [{:keys [revision appended] :as total} @(entries/total! rt :linearizable prefix timeout-ms)]
    (case from
      :now   {:at [revision last-write], :seen appended}
      :start (if oldest
               (before-entry log nil oldest)
               {:at nil, :seen appended})
      (position-at log from oldest total))))

(defn- register!
  "Creates the reader's position if it has none. The write requires the oldest entry to still exist, so it cannot race
  with trimming."
  [{:keys [rt name timeout-ms] :as log} k from]
  (when-not (stored-position log k)
    (let [entry    (the-log/oldest log)
          position (initial-position log from entry)
          guards   (cond-> [[:absent k]] entry (conj [:exists (:key entry)]))]
      (when-not (:succeeded? @(entries/submit! rt :reader guards [[:put k (codec/encode position)]
                                                                  [:add (the-log/readers-key name) 1]] timeout-ms))
        (recur log k from)))))

;; ----------------------------------------------------------------------------------------------------- committing

(defn- lost [log reader]
  (errors/error :queues/lost
                (str "The reader " (pr-str reader) " of the log " (pr-str (:name log))
                     " was taken over by another process or removed. Its position was not committed.")
                {:name (:name log), :reader reader}))

(defn- guards
  "Guards that hold while the reader exists and this process holds its lock."
  [k grant]
  [[:exists k]
   [:create-revision (entries/key-bytes (:entry grant)) (:token grant)]])

(defn- newer? [a b]
  (> (long (:count (:seen a))) (long (:count (:seen b)))))

(defn- write!
  "Commits `position` unless a newer one has been submitted. The same position is resubmitted only with `again?`, for
  callers that need an acknowledgement. Returns a future or nil. The monitor keeps commits in order."
  ^Answer [{:keys [rt] :as log} k ^Cursor cursor position again? timeout-ms]
  (locking cursor
    (let [grant @(.-grant cursor)
          sent  @(.-position cursor)]
      (when (and grant position (or (nil? sent) (if again? (not (newer? sent position)) (newer? position sent))))
        (vreset! (.-position cursor) position)
        (entries/submit! rt :seen (guards k grant) [[:put k (codec/encode position)]] timeout-ms)))))

(defn- release-lock!
  "Releases `grant` and clears it from the cursor."
  [^Cursor cursor grant]
  (locking cursor
    (when (identical? grant @(.-grant cursor))
      (vreset! (.-grant cursor) nil)))
  (grant/release! grant))

(defn- commit-consumed!
  "Commits the last consumed position. A failed guard means that the lock was lost or the reader was removed."
  [log k ^Cursor cursor]
  (.set ^AtomicBoolean (.-commit-scheduled cursor) false)
  (when-not (node/closed? (:rt log))
    (when-let [entry @(.-consumed cursor)]
      (let [grant @(.-grant cursor)]
        (some-> (write! log k cursor (position-after log entry) false job/background-timeout-ms)
                (.whenComplete (reify BiConsumer
                                 (accept [_ outcome failure]
                                   (cond
                                     failure
                                     (log/debug failure "Failed to commit a reader's position.")

                                     (not (:succeeded? outcome)) (release-lock! cursor grant))))))))))

(defn- mark-consumed!
  "Marks the last returned entry as consumed and schedules a commit."
  [log k ^Cursor cursor]
  (when-let [entry @(.-entry cursor)]
    (vreset! (.-consumed cursor) entry)
    (vreset! (.-entry cursor) nil)
    (when (.compareAndSet ^AtomicBoolean (.-commit-scheduled cursor) false true)
      (background/later! (:rt log) commit-ms (fn [] (commit-consumed! log k cursor))))))

;; ------------------------------------------------------------------------------------------------------ the lock

(defn- scan-after! [{:keys [rt prefix]} last-key]
  (entries/scan! rt prefix last-key (node/limit rt :scan-entries-max) false the-log/read-timeout-ms))

(defn- resume!
  "Resumes from the committed position after acquiring `grant`."
  [log reader k ^Cursor cursor grant]
  (let [position (or (stored-position log k) (throw (lost log reader)))]
    (locking cursor
      (vreset! (.-entry cursor) nil)
      (vreset! (.-consumed cursor) nil)
      (vreset! (.-position cursor) position)
      (vreset! (.-page cursor) nil)
      (vreset! (.-number cursor) (:count (:seen position)))
      (vreset! (.-ahead cursor) (scan-after! log (position-key log position)))
      (vreset! (.-grant cursor) grant))))

(defn- resume-or-release!
  "Calls [[resume!]], releasing the lock if that fails or the reader has been closed. Returns true if it resumed."
  [log reader k ^Cursor cursor ^AtomicBoolean closed grant]
  (try
    (resume! log reader k cursor grant)
    (catch Throwable t
      (grant/release! grant)
      (throw t)))
  (or (not (.get closed))
      (do (grant/release! grant)
          false)))

(defn- ensure-lock!
  "Blocks until this process holds the reader's lock. Returns false if closed."
  [{:keys [store] :as log} reader k ^Cursor cursor ^AtomicBoolean closed]
  (let [current @(.-grant cursor)]
    (if (and current (grant/held? current))
      true
      (let [_ (locking cursor (vreset! (.-grant cursor) nil))
            ^Answer acquiring (grant/acquire! store [:quorate.queues/reader (:name log) reader]
                                              job/background-timeout-ms {})]
        (loop []
          (if (or (.get closed) (node/closed? (:rt log)))
            (do (.cancel acquiring true)
                ;; The lock may have been granted just before the cancellation.
                (.thenAccept acquiring (reify Consumer (accept [_ grant] (grant/release! grant))))
                false)
            (if-let [grant (deref acquiring poll-ms nil)]
              (resume-or-release! log reader k cursor closed grant)
              (recur))))))))

;; ------------------------------------------------------------------------------------------------------- reading

(defn- next-page!
  "Advances to the next page and prefetches the one after it. Returns false if there are no new entries."
  [log ^Cursor cursor after]
  (let [ahead (or @(.-ahead cursor) (scan-after! log after))
        ;; Cleared first, so that the next call retries a failed read.
        _     (vreset! (.-ahead cursor) nil)
        {:keys [entries more?]} @ahead]
    (vreset! (.-ahead cursor) (when more? (scan-after! log (:key (peek entries)))))
    (vreset! (.-page cursor) (seq entries))
    (boolean (seq entries))))

(defn- last-key
  "The key after which the next page begins."
  [log ^Cursor cursor]
  (if-let [entry (or @(.-entry cursor) @(.-consumed cursor))]
    (:key entry)
    (position-key log @(.-position cursor))))

(defn- await-entries!
  "Blocks until there are new entries, the reader is closed, or its lock is lost."
  [{:keys [rt prefix] :as log} ^Cursor cursor ^AtomicBoolean closed]
  (let [signal (Semaphore. 0)
        watch  (notifier/register! rt prefix false (fn [] (.release signal)))]
    (try
      (loop []
        (when-not (or (next-page! log cursor (last-key log cursor))
                      (.get closed)
                      (node/closed? rt)
                      (not (some-> @(.-grant cursor) grant/held?)))
          (.tryAcquire signal poll-ms TimeUnit/MILLISECONDS)
          (.drainPermits signal)
          (recur)))
      (finally
        (notifier/remove! rt watch)))))

(defn- trimmed
  "Returns the error for a gap before `entry`, and commits past the gap so that it is reported only once."
  [{:keys [name prefix] :as log} reader k ^Cursor cursor entry]
  (let [at       (:at (if-let [consumed @(.-consumed cursor)] (position-after log consumed) @(.-position cursor)))
        position (before-entry log at entry)
        offset   (first (entries/position-of (:key entry) prefix))]
    (vreset! (.-number cursor) (:count (:seen position)))
    (some-> (write! log k cursor position false (:timeout-ms log)) deref)
    (errors/error :queues/trimmed
                  (str "The reader " (pr-str reader) " of the log " (pr-str name)
                       " missed entries that were removed by :keep. It resumes at offset " offset ".")
                  {:name name, :reader reader, :from (inc (long (or (first at) 0))), :to offset})))

(defn- next-entry!
  "Marks the previous entry as consumed and blocks for the next. Returns nil if closed. Throws ex-info
  `:queues/trimmed`."
  [log reader k ^Cursor cursor ^AtomicBoolean closed]
  (mark-consumed! log k cursor)
  (loop []
    (if-let [page (when (and @(.-grant cursor) (not (.get closed)) (not (node/closed? (:rt log)))) @(.-page cursor))]
      (let [entry  (first page)
            number (codec/number (:value entry))]
        (when (> number (inc (long @(.-number cursor))))
          (throw (trimmed log reader k cursor entry)))
        (vreset! (.-page cursor) (next page))
        (vreset! (.-number cursor) number)
        (vreset! (.-entry cursor) entry)
        entry)
      (when (and (not (.get closed)) (not (node/closed? (:rt log))) (ensure-lock! log reader k cursor closed))
        (or (next-page! log cursor (last-key log cursor))
            (await-entries! log cursor closed))
        (recur)))))

(defn- next-value!
  "The next value wrapped in a vector, or nil if the reader or the store is closed."
  [log reader k cursor closed]
  (when-let [entry (try
                     (next-entry! log reader k cursor closed)
                     (catch clojure.lang.ExceptionInfo e
                       (when-not (= :raft/shutdown (:error (ex-data e)))
                         (throw e))))]
    [(codec/decode (:types log) (:value entry))]))

(deftype-once Reader [log reader k cursor ^AtomicBoolean closed]
  IReduceInit
  (reduce [_ f init]
    (blocking/reduce-source #(next-value! log reader k cursor closed) f init #(mark-consumed! log k cursor)))

  Iterable
  (iterator [_]
    (blocking/iterator #(next-value! log reader k cursor closed)))

  Seqable
  (seq [_]
    (blocking/unchunked-seq #(next-value! log reader k cursor closed)))

  Closeable
  (close [_]
    (when (.compareAndSet closed false true)
      (commit-consumed! log k cursor)
      (some-> @(.-grant ^Cursor cursor) grant/release!)
      nil)))

(defn reader
  "See [[quorate.queues/reader]]."
  ^Reader [{log :inside} reader-name {:keys [from] :or {from :start}}]
  (transaction/check-outside "Opening a reader")
  (when-not (or (contains? #{:start :now} from) (nat-int? from))
    (throw (errors/error :raft/invalid (str ":from must be :start, :now or an offset, not " (pr-str from) ".")
                         {:key :from})))
  (let [k (reader-key log reader-name)]
    (register! log k from)
    (Reader. log reader-name k
             (Cursor. (volatile! nil) (volatile! nil) (volatile! nil) (volatile! 0) (volatile! nil) (volatile! nil)
                      (volatile! nil) (AtomicBoolean.))
             (AtomicBoolean.))))

(defn seen!
  "See [[quorate.queues/seen!]]."
  ^Answer [^Reader reader]
  (let [{:keys [rt timeout-ms] :as log} (.-log reader)
        ^Cursor cursor (.-cursor reader)
        entry (or @(.-entry cursor) @(.-consumed cursor))
        grant @(.-grant cursor)
        gone  (fn [] (throw (lost log (.-reader reader))))
        t     (transaction/running-here)]
    (cond
      (nil? entry) (when-not t
                     (doto ^Answer (node/answer rt) (.complete true)))
      (nil? grant) (gone)

      t
      (let [position (position-after log entry)]
        ;; Prevent an auto-commit from overwriting this with an older position.
        (locking cursor
          (when (newer? position @(.-position cursor))
            (vreset! (.-position cursor) position)))
        (transaction/join! t rt {:guards  (guards (.-k reader) grant)
                                 :writes  [[:put (.-k reader) (codec/encode position)]]
                                 :refused (fn [_] (gone))}))

      :else
      (if-let [^Answer written (write! log (.-k reader) cursor (position-after log entry) true timeout-ms)]
        (.thenApply written (reify Function
                              (apply [_ outcome]
                                (or (:succeeded? outcome) (gone)))))
        (doto ^Answer (node/answer rt) (.complete true))))))
