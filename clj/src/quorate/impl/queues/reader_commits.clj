(ns quorate.impl.queues.reader-commits
  "Commits a reader's position, fenced by its lease. Commits are submitted under the lease's monitor, and never below
  one that may have succeeded, so the position only moves forward."
  (:require [clojure.tools.logging :as logging]
            [quorate.impl.data.transaction :as transaction]
            [quorate.impl.node :as node]
            [quorate.impl.queues.entries :as entries]
            [quorate.impl.queues.log-commands :as commands]
            [quorate.impl.queues.reader-ownership :as ownership]
            [quorate.impl.queues.reader-position :as position]
            [quorate.impl.threads.background :as background])
  (:import (java.util.concurrent.atomic AtomicBoolean)
           (java.util.function BiConsumer)
           (quorate.impl Answer)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const interval-ms "The auto-commit interval." 100)
(def ^:private ^:const background-timeout-ms "How long the engine resends a commit that nobody waits for." 86400000)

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

(defn- retry! [reader lease failure]
  (logging/debug failure "Failed to commit a reader's position.")
  (vreset! (:submitted lease) -1)
  (when (and (= :held @(:state lease)) (not (ownership/closed? reader)))
    (schedule! reader lease)))

(defn commit!
  "Commits the consumed entries. Returns a CompletableFuture of true, which fails with ex-info `:queues/lost`."
  ^Answer [{:keys [rt] :as reader} lease timeout-ms]
  (let [out (node/answer rt)]
    (locking lease
      (let [mark @(:consumed lease)
            sent (entries/submit! rt :seen (ownership/guards reader lease) (writes reader mark) timeout-ms)]
        (vreset! (:submitted lease) (vreset! (:proposed lease) (position/number mark)))
        (.whenComplete sent (reify BiConsumer
                              (accept [_ outcome failure]
                                (cond
                                  failure               (do (retry! reader lease failure)
                                                            (.completeExceptionally out failure))
                                  (:succeeded? outcome) (.complete out true)
                                  :else (try
                                          (ownership/refused! reader lease (:failed-guard outcome))
                                          (finally
                                            (.completeExceptionally out (ownership/lost-error reader))))))))))
    out))

(defn flush!
  "Commits the consumed entries in the background, unless that is already under way."
  [reader lease]
  (locking lease
    (when (and (= :held @(:state lease))
               (> (position/number @(:consumed lease)) (long @(:submitted lease)))
               (not (in-doubt? lease)))
      (try
        (commit! reader lease background-timeout-ms)
        (catch clojure.lang.ExceptionInfo e
          (retry! reader lease e))))))

(defn schedule!
  "Arranges for a [[flush!]] within the auto-commit interval."
  [reader lease]
  (let [^AtomicBoolean scheduled (:commit-scheduled lease)]
    (when (and (not (.get scheduled)) (.compareAndSet scheduled false true))
      (background/later! (:rt reader) interval-ms (fn []
                                                    (.set scheduled false)
                                                    (flush! reader lease))))))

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
    (vreset! (:proposed lease) (position/number mark)))
  ;; First, so that the room it frees is available to the transaction's appends.
  (transaction/join! t rt {:first? true
                           :writes (writes reader mark)
                           :done   (fn []
                                     (locking lease
                                       (vreset! (:submitted lease) (position/number mark))
                                       (when (>= (position/number mark) (position/number @(:consumed lease)))
                                         (consume! lease mark))))}))
