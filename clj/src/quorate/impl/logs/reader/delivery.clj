(ns quorate.impl.logs.reader.delivery
  "Decides which entry a reader gets next: waits for ownership and for entries, redelivers after a failure, and reports
  gaps. Runs on the reader's thread."
  (:require [clojure.tools.logging :as logging]
            [quorate.impl.codec :as codec]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.data.transaction :as transaction]
            [quorate.impl.data.visibility :as visibility]
            [quorate.impl.logs.reader.attempts :as attempts]
            [quorate.impl.logs.reader.commits :as commits]
            [quorate.impl.logs.reader.cursor :as cursor]
            [quorate.impl.logs.reader.ownership :as ownership]
            [quorate.impl.logs.reader.position :as position]
            [quorate.impl.logs.reader.redeliveries :as redeliveries]
            [quorate.impl.logs.reads :as reads]
            [quorate.impl.node :as node]
            [quorate.impl.queues.storage.entries :as entries]
            [quorate.impl.queues.storage.notifier :as notifier]
            [quorate.impl.threads.in-transaction :as in-transaction]
            [quorate.impl.threads.scopes :as scopes])
  (:import (clojure.lang ExceptionInfo)
           (java.util.concurrent Semaphore TimeUnit)
           (quorate.impl Scope)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(defn failed!
  "Records that handling the current entry failed, so that it is redelivered."
  [reader]
  (when-let [{:keys [current failed?]} @(:lease reader)]
    (when-let [entry (when-not @failed? @current)]
      (redeliveries/record! reader entry))
    (vreset! failed? true)))

(defn forget-writes!
  "Stops noting the reading thread's writes until the next delivery."
  [{:keys [scope]}]
  (when-let [^Scope open @scope]
    (vreset! scope nil)
    (.close open)))

(defn- note-writes! [reader]
  (let [^Scope open @(:scope reader)]
    (when-not (and open (.isOwn open))
      (forget-writes! reader)
      (vreset! (:scope reader) (scopes/open! (:rt reader) nil)))))

(defn check-writes!
  "Waits for the writes that the reading thread has begun. Throws if one fails unnoticed."
  [reader]
  (scopes/check! @(:scope reader)))

(defn- await-handling!
  "[[check-writes!]], after whose failure the current entry is redelivered."
  [reader]
  (try
    (check-writes! reader)
    (catch Throwable t
      (failed! reader)
      (forget-writes! reader)
      (throw t))))

(defn resolve-doubt!
  "Ends the lease, and returns true, after a failed transaction with `seen!`. Only the stored position can tell whether
  that committed, and giving up the lock fences it off in case it is still on its way. A transaction that is still
  running is not in doubt: its earlier attempts were refused."
  [reader lease]
  (when (and (commits/in-doubt? lease) (not (attempts/enlisted? lease)))
    (ownership/release! reader lease)
    true))

(defn handled!
  "Consumes the current entry if the reader commits automatically and handling it has not failed."
  [reader]
  (when-let [lease (and (:auto-commit? reader) @(:lease reader))]
    (when-not (or (resolve-doubt! reader lease) @(:failed? lease))
      (when-let [entry @(:current lease)]
        (await-handling! reader)
        (if (attempts/enlisted? lease)
          (attempts/consume-on-commit! reader lease entry)
          (do (commits/consume! lease entry)
              (commits/schedule! reader lease)))))))

(defn resolve-rewind!
  "Calls [[resolve-doubt!]] if a failed transaction has rewound the cursor, possibly behind the stored position."
  [reader]
  (when-let [lease @(:lease reader)]
    (when (attempts/rewound-in-doubt? lease)
      (resolve-doubt! reader lease))))

(defn adopt-current!
  "Makes the current entry, which was delivered before the attempt `t`, count as consumed only if `t` commits."
  [t reader]
  (when-let [lease (and (:auto-commit? reader) @(:lease reader))]
    (when (and (not (resolve-doubt! reader lease)) @(:current lease))
      (attempts/enlist! t reader lease @(:current lease) false))))

(defn check-read-ahead!
  "Throws if the calling iterator feeds a chunked seq. Only the stack tells that from a plain loop."
  [{:keys [auto-commit? strict?] :as reader}]
  (when (and auto-commit?
             strict?
             (some #(= "chunkIteratorSeq" (.getMethodName ^StackTraceElement %)) (.getStackTrace (Throwable.))))
    (throw (errors/error :raft/invalid
                         (str (ownership/describe reader) " is read ahead by sequence, eduction or iterator-seq, so"
                              " auto-commit would cover unprocessed entries. Use run! or transduce, or :auto-commit?"
                              " false with (seen! reader entry).")
                         {:key :strict?}))))

(defn- resume-abandoned!
  "Has the last entry of a seq or iterator that was not continued redelivered: a `doseq` that threw looks just like
  `first`."
  [reader lease]
  (when (and (:strict? reader) @(:current lease) (not (attempts/enlisted? lease)))
    (failed! reader)))

(defn- rewind-to-commit! [{:keys [skipped] :as reader} {:keys [cursor confirmed current failed?] :as lease}]
  (when (and @current (not @failed?) (not (attempts/enlisted? lease)))
    (redeliveries/record! reader @current))
  (vreset! current nil)
  (vreset! skipped (into #{} (filter #(> (long %) (long @confirmed))) @skipped))
  (let [mark (commits/resume-mark lease)]
    (when-not (identical? mark (cursor/mark cursor))
      (cursor/seek! cursor mark))))

(defn begin!
  "Prepares for a new traversal."
  [reader]
  ;; The entry at which the last one stopped counts as handled, but not before its writes have succeeded.
  (when-not (:strict? reader)
    (handled! reader))
  (forget-writes! reader)
  (when-let [lease @(:lease reader)]
    (when-not (resolve-doubt! reader lease)
      (if (:auto-commit? reader)
        (resume-abandoned! reader lease)
        (rewind-to-commit! reader lease)))))

(defn- report-gap!
  "Commits past a gap, so that it is reported only once, and throws `:queues/trimmed`. Returns if the lease has ended,
  because the missing entries may then have been consumed by another process."
  [{:keys [log name] :as reader} {:keys [cursor consumed] :as lease} {:keys [position to]}]
  (let [from (inc (long (or (first (:at (position/of log @consumed))) 0)))]
    (commits/consume! lease position)
    (cursor/seek! cursor position)
    (when-not (= :queues/lost (try
                                (ownership/await! reader (commits/commit! reader lease (:timeout-ms log)))
                                ;; After any other failure the commit is retried, so the gap must be reported now.
                                (catch InterruptedException _
                                  (.interrupt (Thread/currentThread)))
                                (catch ExceptionInfo e
                                  (:error (ex-data e)))))
      (throw (errors/error :queues/trimmed
                           (str (ownership/describe reader) " missed entries that were removed by :keep. It resumes at"
                                " offset " to ".")
                           {:name (:name log), :reader name, :from from, :to to})))))

(defn- signalled?
  "Waits for a signal or the end of the lease. Returns nil when it is time to check the store instead."
  [{:keys [^Semaphore signal] :as reader} lease]
  (some (fn [_] (or (.tryAcquire signal ownership/poll-ms TimeUnit/MILLISECONDS) (not (ownership/held? reader lease))))
        (range (ownership/polls-per-read reader))))

(defn- await-visible!
  "Blocks until the writes that preceded the fetched page are visible, or drops the page."
  [{:keys [rt] :as reader} {:keys [cursor] :as lease}]
  (try
    (when (cursor/peek-entry cursor)
      (some-> (visibility/catch-up! rt #(and (= :held @(:state lease)) (not (ownership/closed? reader)))) deref))
    (catch Exception e
      (cursor/seek! cursor (cursor/mark cursor))
      (when-not (visibility/transient-failure? e)
        (throw e))
      (logging/debug e "A reader's process has not caught up with a partition; trying again.")
      (Thread/sleep (long ownership/poll-ms)))))

(defn- await-page!
  "Blocks until the cursor has entries or the lease has ended."
  [{:keys [rt log ^Semaphore signal] :as reader} {:keys [cursor] :as lease}]
  (when-not (cursor/fetch! cursor)
    (let [watch (notifier/register! rt (:prefix log) false (fn [] (ownership/wake! reader)))]
      (try
        (while (and (ownership/held? reader lease) (not (cursor/fetch! cursor)))
          (when-let [position (cursor/passed-over cursor)]
            (commits/consume! lease position)
            (cursor/seek! cursor position)
            (commits/schedule! reader lease))
          (when-not (signalled? reader lease)
            (ownership/check-exists! reader)
            (when-let [gap (and (ownership/held? reader lease) (cursor/gap-at-end cursor))]
              (report-gap! reader lease gap)))
          (.drainPermits signal))
        (finally
          (notifier/remove! rt watch)))))
  (await-visible! reader lease)
  ;; The page might belong to a new log with the same name.
  (ownership/check-exists! reader))

(defn- despite-outage!
  "Calls `f`, which the caller repeats, and returns nil. Unlike a member's, a client's local reads fail in an outage."
  [{:keys [rt lease]} f]
  (try
    (f)
    (catch ExceptionInfo e
      (when-not (and (:client? rt) (entries/outage? e))
        (throw e))
      (logging/debug e "A reader cannot reach the cluster; trying again.")
      ;; Drop a page that was fetched but not verified.
      (when-let [cursor (:cursor @lease)]
        (cursor/seek! cursor (cursor/mark cursor)))
      (Thread/sleep (long ownership/poll-ms))))
  nil)

(defn- stand-by! [reader lease]
  ;; A transaction, or whoever commits manually, must discard the batch collected so far.
  (when (and lease (or (attempts/enlisted? lease)
                       (and (not (:auto-commit? reader)) (compare-and-set! (:state lease) :lost :released))))
    (throw (ownership/lost-error reader)))
  ;; The lock outlasts any transaction, and a rerun does not acquire it again.
  (despite-outage! reader (fn [] (in-transaction/suspended #(ownership/acquire! reader)))))

(defn- redelivery [lease]
  (when @(:failed? lease) @(:current lease)))

(defn- step!
  "Returns the next entry if it is at hand. Otherwise makes progress towards it, and returns nil."
  [reader lease]
  (let [cursor (:cursor lease)]
    (or (redelivery lease)
        (if-let [entry (cursor/peek-entry cursor)]
          (if-let [gap (cursor/gap-before cursor entry)]
            (report-gap! reader lease gap)
            (if (contains? @(:skipped reader) (position/number entry))
              (cursor/pass! cursor entry)
              entry))
          (despite-outage! reader #(await-page! reader lease))))))

(defn- check-not-failed
  "A client that has failed permanently closes itself, which must not look like an orderly end."
  [{:keys [rt]}]
  (some-> (node/closed-error rt nil) throw))

(defn peek!
  "Blocks for the next entry without delivering it. Returns nil once the reader or its store is closed. Throws ex-info
  `:queues/trimmed` or `:queues/lost`."
  [reader]
  (handled! reader)
  ;; A program that ignores the result of `seen!` would otherwise read on, and never commit again.
  (when (and (not (:auto-commit? reader)) (some-> ^Scope @(:scope reader) .hasFailed))
    (check-writes! reader))
  (resolve-rewind! reader)
  (try
    (loop []
      (let [lease @(:lease reader)]
        (cond
          (ownership/closed? reader)             (check-not-failed reader)
          (identical? :deleted @(:state reader)) (throw (ownership/lost-error reader))
          (ownership/may-deliver? reader lease)  (or (step! reader lease) (recur))
          :else                                  (do (stand-by! reader lease) (recur)))))
    (catch ExceptionInfo e
      (let [{:keys [error]} (ex-data e)]
        (if (or (= :raft/shutdown error) (and (= :queues/lost error) (ownership/closed? reader)))
          (check-not-failed reader)
          (throw e))))))

(defn- undecodable [{:keys [log name] :as reader} entry cause]
  (let [offset (reads/offset log entry)]
    (ex-info (str (ownership/describe reader) " cannot decode the entry at offset " offset
                  ". Fix the store's :readers, or call skip! to move past it. Cause: " (ex-message cause))
             (merge {:error :raft/undecodable} (ex-data cause) {:name (:name log), :reader name, :offset offset})
             cause)))

(defn deliver!
  "Makes `entry`, which [[peek!]] returned last, the current one and returns its value. `rewind?` says that a rerun
  of the current transaction would ask for it again."
  [reader entry rewind?]
  (let [lease @(:lease reader)]
    (some-> (transaction/running-here) (attempts/enlist! reader lease entry rewind?))
    (note-writes! reader)
    (vreset! (:current lease) entry)
    (vreset! (:failed? lease) false)
    (try
      (let [value (codec/decode (:types (:log reader)) (:value entry))]
        ;; Only now, because `seen!` must not cover an entry that the caller never received.
        (cursor/pass! (:cursor lease) entry)
        (if (:offsets? reader)
          ;; Entries can share an offset, so `seen!` needs the exact position. The atoms serve as identities.
          (with-meta {:value value, :offset (reads/offset (:log reader) entry)}
            {::position (position/of (:log reader) entry), ::reader (:state reader), ::lease (:state lease)})
          value))
      (catch Throwable t
        (failed! reader)
        (throw (if (instance? Exception t) (undecodable reader entry t) t))))))
