(ns quorate.impl.queues.provisional
  "Puts a job inside a transaction of another system, such as a database; see `quorate.impl.OuterTransaction`.

  The job is stored at once, so that a crash cannot lose it, but is due only after [[hold-ms]]. The commit gives it its
  own due time, and a rollback cancels it.

  A second put may find the same id in use, and store nothing. The job must then survive the rollback. So a provisional
  due time ends in a mark, and the second put adds a millisecond to it before it counts as done. Doing that to an
  ordinary job whose time happens to end so is harmless."
  (:require [clojure.tools.logging :as log]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.instants :as instants]
            [quorate.impl.data.transaction :as transaction]
            [quorate.impl.futures :as futures]
            [quorate.impl.log-queue :as log-queue]
            [quorate.impl.node :as node]
            [quorate.impl.queues.managing.inspection :as inspection]
            [quorate.impl.queues.storage.entries :as entries]
            [quorate.impl.queues.storage.layout :as layout]
            [quorate.impl.queues.storage.ops :as ops]
            [quorate.impl.threads.background :as background]
            [quorate.impl.threads.scopes :as scopes])
  (:import (java.time Instant)
           (java.util.concurrent CompletableFuture)
           (quorate.impl Answer OuterTransaction OuterTransaction$Part)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private hold-ms "How long a job waits for the outcome of its transaction, unless that is renewed." 600000)
(def ^:private renew-ms "How often it is renewed." 120000)
(def ^:private ^:const retry-ms "The pause before a failed attempt to end the hold is repeated." 1000)
(def ^:private ^:const mark-period 1024)
(def ^:private ^:const mark "The remainder of a provisional due time." 510)
(def ^:private ^:const latest-ms "Later times are the same as never, and could overflow." (bit-shift-left 1 60))

;; A put is a map of its `:queue`, its `:opts`, the function `:enqueue!`, and these atoms:
;;     :stored   a future of the `:status` and `:revision` of the latest enqueue. It ends with the latest renewal
;;     :dues     the provisional due times that it has sent
;;     :timer    of the next renewal, or :ended

(defn- next-due!
  "A provisional due time. It never precedes the job's own, so a crash does not make the job early."
  ^long [{{:keys [delay-ms at]} :opts, dues :dues}]
  (let [now (System/currentTimeMillis)
        own (if at (instants/epoch-ms at) (+ now (min (long (or delay-ms 0)) latest-ms)))
        due (+ mark (* mark-period (inc (quot (min latest-ms (max own (+ now (long hold-ms)))) mark-period))))]
    (swap! dues conj due)
    due))

(defn- due-at [^long epoch-ms]
  {:at (Instant/ofEpochMilli epoch-ms)})

(defn- write-if-unchanged!
  "A future of whether the job's entry was still as it was read."
  ^Answer [{:keys [rt timeout-ms]} {k :key, :keys [mod-revision]} write]
  (futures/then (entries/submit! rt :reschedule [[:mod-revision k mod-revision]] [write] timeout-ms) :succeeded?))

(defn- find-job!
  "A future of the entry of the job `id`, or of nil. It has a `:due-ms` only if the job has never been taken."
  ^Answer [queue id]
  (futures/then (inspection/find! queue id)
                (fn [{k :key, :keys [value] :as entry}]
                  (when entry
                    (cond-> (merge entry (layout/locate queue k))
                      (zero? (layout/attempts value)) (assoc :due-ms (:due-ms (layout/header value))))))))

(defn- find-own!
  "A future of the entry of the job that was added at `revision`, or of nil if somebody has taken, replaced, rescheduled
  or cancelled it. It is `:shared?` if another put relies on it."
  ^Answer [{:keys [queue opts dues]} revision]
  (futures/then (find-job! queue (:id opts revision))
                (fn [{:keys [due-ms] :as job}]
                  (let [shared? (and due-ms (contains? @dues (dec (long due-ms))))
                        job     (when (or shared? (contains? @dues due-ms)) (assoc job :shared? shared?))]
                    (if (and job (contains? opts :id))
                      (futures/then (layout/read! queue :local (layout/id-key queue (:id opts)))
                                    #(when (= revision (:create-revision %)) job))
                      job)))))

(defn- change!
  "Sends `(write entry)` for the job that `put` has added, if there is one. Returns a future."
  ^Answer [{:keys [queue opts] :as put} {:keys [status revision]} write]
  (if (= :added status)
    ;; Mostly nothing has touched the job, and it need not be read.
    (let [place (entries/key-suffix (cond-> [revision 0] (contains? opts :id) (conj (:id opts))))]
      (futures/iterate! (fn [job]
                          (futures/then (write-if-unchanged! queue job (write job))
                                        #(if %
                                           (reduced nil)
                                           (futures/then (find-own! put revision) (fn [job] (or job (reduced nil)))))))
                        {:key (layout/key-at (:delayed queue) place), :place place, :mod-revision revision}))
    (futures/done nil)))

(defn- in-turn!
  "Calls `(step result-of-the-enqueue)` after the earlier steps, unless the enqueue has failed. Returns a future."
  ^Answer [{:keys [stored]} step]
  (let [turn     (Answer.)
        [before] (reset-vals! stored turn)]
    (futures/on-complete! (futures/handle before (fn [result failure] (when-not failure (step result))))
                          (fn [_ _] (futures/relay! before turn)))))

(defn- renew-later! [{{:keys [rt] :as queue} :queue, timer :timer, :as put}]
  (letfn [(renewal [{:keys [place shared?]}]
            (ops/reschedule queue nil place (due-at (cond-> (next-due! put) shared? inc))))
          (renew! []
            (when-not (or (= :ended @timer) (node/closed? rt))
              (futures/on-complete! (in-turn! put #(when-not (= :ended @timer) (change! put % renewal)))
                                    (fn [_ failure]
                                      (when failure
                                        (log/debug failure "Failed to keep a job waiting for its transaction."))
                                      (renew-later! put)))))]
    (let [next (background/later! rt renew-ms renew!)]
      (when (= :ended (swap! timer #(if (= :ended %) % next)))
        (future-cancel next)))))

(defn- store!
  "A future of the `:status` and `:revision`. The cancel finds nothing. It only makes the cluster refuse the job from a
  token that could not end the hold."
  ^Answer [{:keys [queue opts enqueue!] :as put}]
  (futures/handle (futures/attempt #(enqueue! (merge (dissoc opts :delay-ms) (due-at (next-due! put)))
                                              [(ops/cancel queue nil (entries/key-suffix [0 0]))]
                                              (fn [offer revision] (assoc offer :revision revision))))
                  (fn [result failure]
                    (cond
                      (nil? failure)                             result
                      (= :raft/denied (:error (ex-data failure)))
                      (throw (errors/error :raft/denied
                                           (str "A put inside a database transaction needs the right to administer its"
                                                " queue, so that a rollback can cancel the job. Grant that, or put the"
                                                " job after the commit. " (ex-message failure))
                                           (ex-data failure)))
                      :else                                      (throw failure)))))

(defn- secure!
  "After a put has found its id in use, makes sure that the job stays. Returns a future of the latest enqueue's result."
  ^Answer [queue id result enqueue-again!]
  (futures/iterate! (fn [{:keys [status] :as result}]
                      (if (= :added status)
                        (futures/done (reduced result))
                        (futures/then (find-job! queue id)
                                      (fn [{:keys [place due-ms] :as job}]
                                        (cond
                                          ;; It was rolled back, or has run without seeing what led to this put.
                                          (nil? job)
                                          (enqueue-again!)

                                          (and due-ms (== mark (rem (long due-ms) mark-period)))
                                          (futures/then (write-if-unchanged!
                                                         queue job
                                                         (ops/reschedule queue nil place (due-at (inc (long due-ms)))))
                                                        #(cond-> result % reduced))

                                          :else (reduced result))))))
                    result))

(defn- prepare!
  "Blocks. `scope` has the program's future, whose failure is the program's to handle if it has asked for it."
  [{:keys [queue opts stored] :as put} scope]
  (let [turn     (Answer.)
        [before] (reset-vals! stored turn)
        again!   #(store! (update put :opts dissoc :while))
        secured  (futures/handle before (fn [result failure]
                                          (when-not failure (secure! queue (:id opts) result again!))))]
    (futures/on-complete! secured (fn [result _] (if result (.complete turn result) (futures/relay! before turn))))
    (when-let [^Throwable failure (or (scopes/end! scope) (.join (futures/handle secured (fn [_ failure] failure))))]
      (throw (IllegalStateException. (str "The transaction is rolled back, because its job could not be put on the"
                                          " queue " (pr-str (:name queue)) ". " (ex-message failure))
                                     failure)))))

(defn- end-hold!
  "Returns a future of the first attempt. Further ones follow until the hold has ended by itself."
  ^CompletableFuture [{{:keys [rt] :as queue} :queue, opts :opts, :as put} committed? ^long deadline-ns]
  (let [ending (fn [{:keys [place shared?]}]
                 (if (or committed? shared?)
                   (ops/reschedule queue nil place opts)
                   (ops/cancel queue nil place)))]
    (futures/handle (in-turn! put #(change! put % ending))
                    (fn [_ failure]
                      (cond
                        (nil? failure) nil

                        (and (not (entries/rejected? failure)) (not (node/closed? rt))
                             (neg? (- (System/nanoTime) deadline-ns)))
                        (do (background/later! rt retry-ms #(end-hold! put committed? deadline-ns)) nil)

                        :else
                        (do (log-queue/later
                             (log/warn (str "A job of the queue " (pr-str (:name queue))
                                            (if committed?
                                              " runs up to ten minutes late, because it could not be made ready. "
                                              " runs although its transaction was rolled back. ")
                                            (ex-message failure))))
                            nil))))))

(defn- finish! ^CompletableFuture [{:keys [queue timer] :as put} committed?]
  (let [[pending] (reset-vals! timer :ended)
        out       (Answer.)
        deadline  (+ (System/nanoTime) (* 1000000 (long hold-ms)))]
    (when (future? pending)
      (future-cancel pending))
    ;; On another thread, because these writes must not be fenced by a lock of this one, or count towards its job.
    (background/later! (:rt queue) 0 #(futures/relay! (end-hold! put committed? deadline) out))
    out))

(defn outer-transaction
  "The transaction that a put on this thread belongs to, or nil. One of Quorate's own takes precedence."
  []
  (when-let [outer (OuterTransaction/current)]
    (when-not (transaction/running-here)
      outer)))

(defn put-outside!
  "Enqueues a job outside any transaction: `(enqueue! f)` returns a future of `(f offer)`. Returns a future of
  `(view offer)`. Only a JVM that has such transactions pays for the read after a duplicate."
  ^Answer [queue {:keys [id replace? successor?]} enqueue! view]
  (if (and (some? id) (not replace?) (not successor?) (OuterTransaction/isPossible))
    (futures/then (enqueue! identity)
                  (fn [offer]
                    (futures/handle (secure! queue id offer #(enqueue! identity))
                                    (fn [secured failure]
                                      (cond
                                        (nil? failure)                              (view secured)
                                        ;; A token that may only produce cannot look at the job.
                                        (= :raft/denied (:error (ex-data failure))) (view offer)
                                        :else                                       (throw failure))))))
    (enqueue! view)))

(defn put!
  "Enqueues a job as part of `outer`. `(enqueue! opts more-writes f)` returns a future of `(f offer revision)`. Returns
  the program's future of `(view offer)`."
  ^Answer [^OuterTransaction outer queue {:keys [replace? successor?] :as opts} enqueue! view]
  (when (or replace? successor?)
    (throw (errors/error :raft/invalid
                         (str "A put inside a database transaction cannot replace a job, because a rollback could not"
                              " bring that back. Put it after the commit, or through an outbox.")
                         {:key (if replace? :replace? :successor?)})))
  (ops/check-due! opts)
  (let [put    {:queue queue, :opts opts, :enqueue! enqueue!, :dues (atom #{}), :timer (atom nil)}
        stored (store! put)
        put    (assoc put :stored (atom stored))
        ;; It has only this write, and tells later whether the program has asked for the outcome.
        scope  (scopes/open! (:rt queue) nil)
        answer (try (scopes/begun! (futures/then stored #(view (dissoc % :revision))))
                    (finally (.close scope)))]
    (renew-later! put)
    (.join outer (reify OuterTransaction$Part
                   (prepare [_] (prepare! put scope))
                   (finish [_ committed?] (finish! put committed?))))
    answer))
