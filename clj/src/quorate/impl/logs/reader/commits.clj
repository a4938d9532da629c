(ns quorate.impl.logs.reader.commits
  "Commits a reader's position, fenced by its lease. Commits are submitted under the lease's monitor, and never below
  one that may have succeeded."
  (:require [clojure.tools.logging :as logging]
            [quorate.impl.codec :as codec]
            [quorate.impl.codec.abi :as abi]
            [quorate.impl.data.transaction :as transaction]
            [quorate.impl.futures :as futures]
            [quorate.impl.logs.commands :as commands]
            [quorate.impl.logs.reader.ownership :as ownership]
            [quorate.impl.logs.reader.position :as position]
            [quorate.impl.queues.storage.entries :as entries]
            [quorate.impl.threads.background :as background])
  (:import (java.util.concurrent.atomic AtomicBoolean)
           (quorate.impl Answer)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const interval-ms "The auto-commit interval." 100)
(def ^:private ^:const background-timeout-ms
  "How long the engine resends a commit that nobody waits for."
  abi/timeout-ms-max)

(defn in-doubt?
  "True if a transaction tried to commit beyond the consumed entries, and is not known to have succeeded."
  [lease]
  (> (long @(:proposed lease)) (position/number @(:consumed lease))))

(defn consume!
  "Records that everything up to `mark` is consumed."
  [lease mark]
  (vreset! (:consumed lease) mark)
  (when-let [entry @(:current lease)]
    (when (or (identical? entry mark) (<= (position/number entry) (position/number mark)))
      (vreset! (:current lease) nil))))

(defn- writes [{:keys [log key]} mark]
  (commands/move-reader log key (position/of log mark)))

(declare schedule!)

(defn- retry! [reader lease]
  (vreset! (:submitted lease) -1)
  (when (and (= :held @(:state lease)) (not (ownership/closed? reader)))
    (schedule! reader lease)))

(defn- confirm! [lease number]
  (locking lease
    (vreset! (:confirmed lease) (max (long number) (long @(:confirmed lease))))))

(defn- submit!
  "Commits the consumed entries if the position still has `revision`, and tries again if it has moved, but not far
  enough. Concurrent commands can be reordered, so only a lease's last commit may pass nil and overwrite anything."
  ^Answer [{:keys [rt key] :as reader} lease revision timeout-ms]
  (locking lease
    (let [mark   @(:consumed lease)
          n      (position/number mark)
          guards (cond-> (ownership/guards reader lease) revision (conj [:mod-revision key revision]))]
      (vreset! (:submitted lease) n)
      (futures/handle
       (futures/attempt #(entries/submit! rt :seen guards (writes reader mark) timeout-ms))
       (fn [{:keys [succeeded? failed-guard current] :as outcome} failure]
         (cond
           failure
           (do (logging/debug failure "Failed to commit a reader's position.")
               (when-not (entries/rejected? failure)
                 (retry! reader lease))
               (throw failure))

           (or succeeded? (and (= 2 failed-guard) (>= (position/number (codec/decode (:value current))) n)))
           (do (vreset! (:revision lease) (:mod-revision current (:revision outcome)))
               (confirm! lease n)
               true)

           (= 2 failed-guard)
           (submit! reader lease (:mod-revision current) timeout-ms)

           ;; Closing has committed these entries and released the lock.
           (and (= :closed @(:state reader)) (>= (long @(:confirmed lease)) n))
           true

           :else
           (do (ownership/refused! reader lease failed-guard)
               (throw (ownership/lost-error reader)))))))))

(defn commit!
  "Commits the consumed entries. Returns a CompletableFuture of true, which fails with ex-info `:queues/lost`."
  ^Answer [reader lease timeout-ms]
  (submit! reader lease @(:revision lease) timeout-ms))

(defn- consumed-beyond? [lease number]
  (and (= :held @(:state lease)) (> (position/number @(:consumed lease)) (long number)) (not (in-doubt? lease))))

(defn- flush!
  "Commits in the background."
  [reader lease]
  (locking lease
    (when (consumed-beyond? lease @(:submitted lease))
      (commit! reader lease background-timeout-ms))))

(defn finish!
  "Submits the lease's last commit, if one is needed."
  [reader lease]
  (locking lease
    (when (consumed-beyond? lease @(:confirmed lease))
      (submit! reader lease nil background-timeout-ms))))

(defn schedule!
  "Arranges for a [[flush!]] within the auto-commit interval."
  [reader lease]
  (let [^AtomicBoolean scheduled (:commit-scheduled lease)]
    (when (and (not (.get scheduled)) (.compareAndSet scheduled false true))
      (background/later! (:rt reader) interval-ms (fn []
                                                    (.set scheduled false)
                                                    (flush! reader lease))))))

(defn resume-mark
  "The last consumed mark, counting what this thread's attempt is going to commit."
  [lease]
  (let [parts (some-> (transaction/running-here) transaction/participants rseq)]
    (or (some #(when (identical? lease (::lease %)) (::mark %)) parts)
        @(:consumed lease))))

(defn join!
  "Commits up to `mark` as part of the transaction `t`. Nothing is consumed unless that succeeds."
  [t {:keys [rt] :as reader} lease mark]
  (doseq [[index guard] (map-indexed vector (ownership/guards reader lease))]
    (transaction/join! t rt {:guards  [guard]
                             :refused (fn [_]
                                        (ownership/refused! reader lease index)
                                        (throw (ownership/lost-error reader)))}))
  (locking lease
    ;; Earlier entries cannot be committed once the transaction is in doubt.
    (flush! reader lease)
    (vreset! (:transaction lease) (transaction/id t))
    (vreset! (:proposed lease) (position/number mark)))
  ;; First, so that the room it frees is available to the transaction's appends.
  (transaction/join! t rt {:first? true, ::lease lease, ::mark mark
                           :writes (writes reader mark)
                           :done   (fn []
                                     (locking lease
                                       (vreset! (:submitted lease) (confirm! lease (position/number mark)))
                                       (when (>= (position/number mark) (position/number @(:consumed lease)))
                                         (consume! lease mark))))}))
