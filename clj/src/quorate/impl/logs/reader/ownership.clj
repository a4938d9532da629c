(ns quorate.impl.logs.reader.ownership
  "Makes one reader of a name the active one, and detects when it no longer is.

  A *lease* lasts from acquiring the reader's lock until that is released or lost. All progress in memory belongs to a
  lease, so the next one always starts from the stored position. See `quorate.impl.logs.reader` for `reader`."
  (:require [clojure.tools.logging :as logging]
            [quorate.impl.codec :as codec]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.queue-keys :as queue-keys]
            [quorate.impl.futures :as futures]
            [quorate.impl.kv.notices :as notices]
            [quorate.impl.locks.grant :as grant]
            [quorate.impl.logs.reader.cursor :as cursor]
            [quorate.impl.logs.reader.position :as position]
            [quorate.impl.logs.reads :as reads]
            [quorate.impl.node :as node]
            [quorate.impl.queues.storage.entries :as entries]
            [quorate.impl.queues.storage.notifier :as notifier]
            [quorate.impl.reloadable :refer [defrecord-once]]
            [quorate.impl.threads.background :as background]
            [quorate.impl.threads.report :as report])
  (:import (java.util.concurrent Semaphore)
           (java.util.concurrent.atomic AtomicBoolean)
           (quorate.impl Answer)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:const poll-ms "How often a blocked reader checks whether it should still wait." 200)
(def ^:private ^:const recheck-ns 200000)

;; `state` is an atom: :held, then :released or :lost. These are volatiles:
;;     current     the entry delivered last, until it is consumed
;;     failed?     whether handling `current` failed
;;     consumed    the mark that should be committed
;;     submitted   the highest number whose commit is under way or done
;;     proposed    the highest number that a transaction has tried to commit
;;     confirmed   a number that is known to be committed
;;     revision    the position's last known revision
;;     checked     when the session was last checked, in nanoseconds
;;     transaction the id of the last transaction that read or committed
;;     rewind      a function that undoes the deliveries of the running attempt
;; `rejoins` is as in [[register!]].
(defrecord-once Lease [grant watch state cursor current failed? consumed submitted proposed confirmed revision
                       checked commit-scheduled transaction rewind rejoins])

(defn describe
  "The start of a sentence about the reader."
  [{:keys [log name]}]
  (str "The reader " (pr-str name) " of the log " (pr-str (:name log))))

(defn lost-error
  "The `:queues/lost` error."
  [{:keys [log name state] :as reader}]
  (errors/error :queues/lost
                (str (describe reader)
                     (case @state
                       :deleted " was forgotten, or its log was deleted. Open a new reader to start over."
                       :closed  " is closed. Open it again to resume from its committed position."
                       (str " lost ownership, so another process may have taken over. Uncommitted entries will be"
                            " redelivered; keep reading to stand by.")))
                {:name (:name log), :reader name}))

(defn closed?
  "True if the reader or its store is closed."
  [reader]
  (or (identical? :closed @(:state reader)) (node/closed? (:rt reader))))

(defn polls-per-read
  "How many [[poll-ms]] a blocked reader lets pass between reads of the store. A client's reads cross the network."
  ^long [reader]
  (if (:client? (:rt reader)) 10 1))

(defn wake!
  "Wakes the reader's thread if it is waiting for entries."
  [reader]
  (.release ^Semaphore (:signal reader)))

;; ------------------------------------------------------------------------------------------------- ending a lease

(defn- end! [{:keys [rt] :as reader} {:keys [state grant watch]} how]
  (when (and state (compare-and-set! state :held how))
    (grant/release! grant)
    (notifier/remove! rt watch)
    (wake! reader)
    true))

(defn release!
  "Gives up `lease`, which may be nil or have ended."
  [reader lease]
  (end! reader lease :released))

(defn- call-on-lost! [{:keys [rt on-lost name]}]
  (background/later! rt 0 (fn [] (report/reported [rt :on-lost {:key name}] (on-lost)))))

(defn- lose! [{:keys [rt on-lost name] :as reader} lease]
  (when (and (end! reader lease :lost) (not (closed? reader)))
    (if on-lost
      (call-on-lost! reader)
      (report/report! rt :reader (lost-error reader) {:key name}))))

(defn- deleted! [{:keys [state lease on-lost] :as reader}]
  (when (compare-and-set! state :open :deleted)
    (release! reader @lease)
    (when on-lost
      (call-on-lost! reader))))

(defn register!
  "Creates the position `k` unless it exists. Returns an atom of its create `:revision`, the client's `:rejoins` before
  that was read, and where the reader starts `:from` if a restore removes the position. Blocks."
  [{:keys [rt] :as log} k from]
  (let [rejoins  @(notices/rejoins rt)
        revision (position/register! log k from)]
    (atom {:revision revision, :rejoins rejoins, :from (if (= :now from) revision from)})))

(defn- restored? [rt registration]
  (not= (:rejoins registration) @(notices/rejoins rt)))

(defn check-exists!
  "Ends the reader if its position has been deleted, and creates that again if it is newer than a restored backup.
  Blocks for a local read, or a write."
  [{:keys [rt log key created] :as reader}]
  (let [{:keys [revision from] :as known} @created
        stored (:create-revision @(reads/get! log :local key))]
    (cond
      (not= :open @(:state reader))                   nil
      (restored? rt known)                            (reset! created @(register! log key from))
      (and (not= revision stored) (= known @created)) (deleted! reader))))

(defn held?
  "True while `lease`, which may be nil, is certain to be the only one."
  [reader lease]
  (and (some? lease)
       (identical? :held @(:state lease))
       (or (grant/held? (:grant lease))
           (do (lose! reader lease)
               false))))

(defn may-deliver?
  "Like [[held?]], but entries that are microseconds apart share a session check, which costs more than an entry."
  [reader lease]
  (when lease
    (let [now (System/nanoTime)]
      (if (< (- now (long @(:checked lease))) recheck-ns)
        (identical? :held @(:state lease))
        (do (vreset! (:checked lease) now)
            (held? reader lease))))))

(defn guards
  "Guards that hold while the reader exists and `lease` has its lock."
  [{:keys [key created]} {:keys [grant]}]
  [[:create-revision key (:revision @created)]
   [:create-revision (entries/key-bytes (:entry grant)) (:token grant)]])

(defn refused!
  "Handles the failure of the guard with this `index` in [[guards]]."
  [reader lease index]
  ;; A position that a restore has removed is created again by the next lease.
  (if (and (= 0 index) (= (:rejoins lease) @(notices/rejoins (:rt reader))))
    (deleted! reader)
    (lose! reader lease)))

;; ----------------------------------------------------------------------------------------------- starting a lease

(defn- open? [reader]
  (and (= :open @(:state reader)) (not (closed? reader))))

(defn await!
  "The result of `answer`, or nil once the reader is closed or deleted."
  [reader answer]
  (loop [polls 1]
    (when (open? reader)
      (let [result (deref answer poll-ms ::pending)]
        (if (= ::pending result)
          (do (when (zero? (rem polls (polls-per-read reader)))
                (check-exists! reader))
              (recur (inc polls)))
          result)))))

(defn- watch-deletion!
  "Detects a deletion even while the reader's thread is busy."
  [{:keys [rt key] :as reader}]
  (let [check! (fn []
                 (try
                   (check-exists! reader)
                   (catch clojure.lang.ExceptionInfo e
                     (logging/debug e "Failed to look up a reader; its next page or commit checks again."))))]
    (notifier/register! rt key true (fn [] (background/later! rt 0 check!)))))

(defn- stored-position
  "The entry of the committed position, or nil if the reader has ended or the cluster is unreachable."
  [{:keys [log key] :as reader}]
  (try
    (when (restored? (:rt reader) @(:created reader))
      (check-exists! reader))
    (let [stored (await! reader (reads/get! log :linearizable key))]
      (check-exists! reader)
      (when (open? reader) stored))
    (catch clojure.lang.ExceptionInfo e
      (when-not (entries/outage? e)
        (throw e))
      (logging/debug e "Failed to read a reader's position; standing by again."))))

(defn- lease [{:keys [log] :as reader} grant {:keys [value mod-revision]}]
  (let [start (codec/decode value)
        n     (position/number start)]
    (->Lease grant (watch-deletion! reader) (atom :held) (cursor/cursor log start mod-revision) (volatile! nil)
             (volatile! false) (volatile! start) (volatile! n) (volatile! n) (volatile! n)
             (volatile! mod-revision) (volatile! (- (System/nanoTime) recheck-ns)) (AtomicBoolean.)
             (volatile! nil) (volatile! nil) (:rejoins @(:created reader)))))

(defn acquire!
  "Stands by until this reader has the lock, and starts a new lease. May return without one."
  [{:keys [log name] :as reader}]
  (let [started   (volatile! nil)
        acquiring (grant/acquire! (:store log) (queue-keys/reader (:name log) name) grant/no-deadline
                                  {:on-lost (fn [_] (lose! reader @started))})]
    (try
      (when-let [grant (await! reader acquiring)]
        (when-let [stored (stored-position reader)]
          (vreset! (:lease reader) (vreset! started (lease reader grant stored)))
          ;; A concurrent close may have missed the new lease.
          (when-not (open? reader)
            (release! reader @started))))
      (finally
        (when-not @started
          (.cancel ^Answer acquiring true)
          (futures/then acquiring grant/release!))))))
