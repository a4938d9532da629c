(ns quorate.impl.queues.workers
  "Worker threads that take jobs and pass them to a user function."
  (:require [clojure.string :as str]
            [clojure.tools.logging :as log]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.futures :as futures]
            [quorate.impl.node :as node]
            [quorate.impl.queues.consuming.acks :as acks]
            [quorate.impl.queues.consuming.dispatcher :as dispatcher]
            [quorate.impl.queues.consuming.job :as job]
            [quorate.impl.queues.consuming.reasons :as reasons]
            [quorate.impl.queues.consuming.selector :as selector]
            [quorate.impl.queues.managing.inspection :as inspection]
            [quorate.impl.queues.storage.layout :as layout]
            [quorate.impl.queues.workers.drain :as drain]
            [quorate.impl.queues.workers.keep-alive :as keep-alive]
            [quorate.impl.queues.workers.registry :as registry]
            [quorate.impl.queues.workers.skipping :as skipping]
            [quorate.impl.queues.workers.slow-jobs :as slow-jobs]
            [quorate.impl.reloadable :refer [defrecord-once deftype-once]]
            [quorate.impl.threads.background :as background]
            [quorate.impl.threads.interrupts :as interrupts]
            [quorate.impl.threads.outcomes :as outcomes]
            [quorate.impl.threads.report :as report]
            [quorate.impl.threads.scopes :as scopes])
  (:import (java.io Closeable)
           (java.util Arrays)
           (java.util.concurrent CompletableFuture)
           (quorate.impl Answer)))

(set! *warn-on-reflection* true)

(def ^:private ^:const default-grace-ms "How long close waits for running jobs before interrupting them." 10000)
(def ^:private ^:const default-undecodable-ms 3600000)
(def ^:private ^:const ask-ms "How long the handling of a failure waits for a read." 1000)
(def ^:private ^:const pause-ms "Delay after the store failed a worker." 500)
(def ^:private no-space-pause-ms "Delay before a job is released because the store had no room." 5000)

;; A worker's `:state` is an atom of its pending take (`:taking`), its running `:job`, when that began (`:began-ns`),
;; why it was `:lost`, and whether the worker is `:stopping?` or even `:aborted?`. The atom's monitor keeps an interrupt
;; from hitting the next job. The rest of a worker is shared by its pool: its `:queues`, their `skipping` states by id
;; in `:skips`, and an atom of the `:selector`. A pool with one queue does without a selector until it skips a job.

(defrecord-once Worker [rt queues weights f within-ms skips selector states state take-opts])

(defn- queue-of [job]
  (:queue (:inside job)))

(defn- report-data
  "`fate` says what becomes of `job`, or is nil."
  [{:keys [queues]} job fate]
  (let [queue-name (cond
                     job           (:name (queue-of job))
                     (next queues) (mapv :name queues)
                     :else         (:name (first queues)))]
    {:key             (:id job)
     :queue           queue-name
     ::report/subject (if job
                        (str "on the " (job/label job) (some->> fate (str ", which ")))
                        (str "on the queue " (pr-str queue-name)))}))

(defn- report!
  ([worker job failure] (report! worker job failure nil))
  ([{:keys [rt] :as worker} job failure fate]
   (if (node/closed? rt)
     (log/debug failure "Closing the store aborted the job" (:id job))
     (report/report! rt :work failure (report-data worker job fate)))))

(defn- on-lost! [{:keys [state interrupt?] :as worker} ^Thread thread job error]
  (locking state
    (when (identical? (:state (:inside job)) (:state (:inside (:job @state))))
      (swap! state assoc :lost (:cause (ex-data error)))
      (when interrupt? (.interrupt thread))))
  (report! worker job error))

(def ^:private ^ThreadLocal own-state "The `:state` of the worker that this thread is." (ThreadLocal.))

(defn interruption
  "Why the job that this thread is handling must not take effect, or nil. The Spring starter asks before each commit."
  []
  (when-let [state (.get own-state)]
    (when-let [job (:job @state)]
      ;; It finds out whether the session is in doubt.
      (job/held? job)
      (let [{:keys [lost aborted?]} @state]
        (cond
          (= :timeout lost) (str "the " (job/label job) " has exceeded its timeout.")
          lost              (str "the " (job/label job) " is no longer held by this process.")
          aborted?          (str "the " (job/label job) " was interrupted at the end of its grace period."))))))

(defn- check-not-hogging
  "Fails an attempt if earlier ones, having ignored their timeout's interrupt, still block half of the threads."
  [{:keys [states]} {:keys [attempt inside]}]
  (when (> (long attempt) 1)
    (let [hung? (fn [{:keys [lost job]}]
                  (and (= :timeout lost) (Arrays/equals ^bytes (:held inside) ^bytes (:held (:inside job)))))
          hung  (count (filter (comp hung? deref) states))]
      (when (>= (* 2 hung) (count states))
        (throw (errors/error :raft/overloaded
                             (str "Timed-out attempts of this job still block " hung " of " (count states)
                                  " worker threads. Make the handler respond to interrupts, or check whether the job is"
                                  " still held.")))))))

(defn- no-space? [failure]
  (some #(= :raft/no-space (:error (ex-data %))) (take 10 (iterate ex-cause failure))))

(defn- other-workers?
  "Whether another pool works on the queue of `job`. In doubt it says so, because skipping loses nothing."
  [{:keys [states]} job]
  (try
    (< (count states) (long (transduce (map :threads) + (:processes (registry/processes (queue-of job))))))
    (catch Exception e
      (log/debug e "Failed to list the workers of a queue.")
      true)))

(defn- skip?
  "By default, a pool that is alone fails such a job, since nobody else could take it."
  [{:keys [undecodable-ms skip-alone? skip-unknown-tags?] :as worker} job]
  (and (or (job/undecodable? job) (and skip-unknown-tags? (job/has-unknown-tag? job)))
       (pos? (long undecodable-ms))
       (or skip-alone? (other-workers? worker job))))

(defn- skip! [{:keys [skips undecodable-ms report-often!] :as worker} job failure]
  (report-often! :work failure (report-data worker job "this process cannot decode"))
  (let [ms (skipping/skip! (skips (:id (queue-of job))) (:place (:inside job)))]
    (job/skip job (min (long ms) (long undecodable-ms)) undecodable-ms (reasons/summary failure))))

(defn- ask
  "The result of the future `(read! queue)` for the queue of `job`, or nil if it cannot be had now."
  [job read!]
  (try
    (let [answer (read! (assoc (queue-of job) :timeout-ms ask-ms))]
      (interrupts/uninterrupted #(deref answer)))
    (catch Exception e
      (log/debug e "Failed to read from the queue of the" (job/label job)))))

(defn- fail!
  "Only a dead letter keeps the stack trace: in an outage, one for each waiting job could fill the store."
  [worker job failure]
  (let [{:keys [dead] :as options} (ask job #(layout/options! % :local))
        left (when options (ask job #(inspection/attempts-left! % options (:place (:inside job)) (:attempt job))))]
    (report! worker job failure
             (when (job/undecided? job)
               (cond (nil? left) "is retried if it has attempts left, and otherwise becomes a dead letter"
                     (= 0 left)  "becomes a dead letter"
                     (= :unlimited left) "will be retried, while later jobs with its key wait"
                     :else       (str "will be retried (attempts left: " left ")"))))
    (if (and (= 0 left) (ask job #(reasons/room-for-trace! (layout/sibling % dead))))
      (job/last-retry failure)
      (job/retry job nil failure))))

(defn- call!
  "Returns once the handler's work is done, including what it returned and the writes that it began."
  [{:keys [rt f]} job]
  (let [scope (scopes/open! rt nil)]
    (try
      (job/handled-in! job scope)
      (outcomes/await! (f job))
      (scopes/check! scope)
      (finally
        (.close scope)))))

(defn- handle!
  "Calls the handler. Returns the action for `job`, in case it is still held."
  [{:keys [state] :as worker} job]
  (let [failure (try (check-not-hogging worker job) (call! worker job) nil (catch Throwable t t))
        {:keys [lost aborted?]} @state]
    (cond
      (or lost aborted?)  (do (log/debug failure "Interrupted the job" (:id job))
                              job/release)
      (nil? failure)      job/done
      ;; Not the job's fault: counting these attempts would turn the whole queue into dead letters.
      (no-space? failure) (do (report! worker job failure "is requeued without using an attempt")
                              (try (Thread/sleep (long no-space-pause-ms))
                                   (catch InterruptedException _ nil))
                              job/release)
      (skip? worker job)  (skip! worker job failure)
      :else               (fail! worker job failure))))

(defn- selector!
  "The pool's selector, or nil if it needs none now."
  [{:keys [queues weights skips selector]}]
  (when (or (next queues) (skipping/active? (val (first skips))))
    (or @selector
        (locking selector
          (or @selector
              (reset! selector (selector/open queues weights
                                              (mapv #(partial skipping/may-poll! (skips (:id %)) %) queues))))))))

(defn- take!
  "A future of the next job. If there is an `ack`, it is sent before or with the claim."
  ^Answer [{:keys [queues take-opts] :as worker} ack]
  (let [opts   (assoc take-opts :ack ack)
        taking (futures/attempt #(if-let [selector (selector! worker)]
                                   (selector/take! selector (Answer/claim) opts)
                                   (dispatcher/take! (first queues) opts)))]
    (some-> ack acks/send-unless-queued!)
    taking))

(defn- withdraw! [^Answer taking]
  (.complete taking nil)
  (futures/then taking #(some-> % (job/finish! job/release))))

(defn- run-job!
  "Returns the job's settlement, or nil if it needs none."
  [{:keys [state within-ms take-opts] :as worker} job]
  (let [began-ns            (System/nanoTime)
        {:keys [stopping?]} (locking state
                              (swap! state #(-> % (assoc :job job) (assoc :lost nil) (assoc :began-ns began-ns))))]
    (job/settlement job (if (and (not stopping?) (job/runnable? job))
                          ;; The timeout starts only now, because the job may have waited for the last one's settlement.
                          (do (when within-ms (job/assign! job (queue-of job) (assoc take-opts :within-ms within-ms)))
                              (handle! worker job))
                          job/release))))

(defn- await-settled! [worker job {:keys [out] :as ack} aborted?]
  (try
    (try
      ;; Close must not hang in an outage; the job is still settled afterwards.
      (if aborted? (deref out (:timeout-ms (queue-of job)) nil) @out)
      (finally (dispatcher/woken! ack)))
    (catch clojure.lang.ExceptionInfo e
      (report! worker job e))))

(defn- claim-with-ack?
  "In strict order, a queue may be passed over only on news that is more recent than the end of `job`. The answer to its
  settlement brings that, or else a poll of the first queue, which [[selector/settled!]] ensures for a job from there."
  [{:keys [queues weights skips]} job]
  (or (nil? (next queues))
      (some? weights)
      (let [{:keys [id] :as queue} (first queues)]
        (and (identical? queue (queue-of job)) (not (skipping/active? (skips id)))))))

(defn- process!
  "Runs and settles `job`. Returns the take that was sent with the settlement, if any."
  [{:keys [state] :as worker} job]
  (let [settlement                   (run-job! worker job)
        {:keys [stopping? aborted?]} (locking state
                                       (Thread/interrupted)
                                       (swap! state #(-> % (assoc :job nil) (assoc :taking nil))))]
    (when-let [ack (try
                     (some-> @(:selector worker) (selector/settled! (queue-of job)))
                     (some-> settlement acks/offer!)
                     (catch Throwable t
                       (some-> settlement job/send!)
                       (throw t)))]
      (let [taking (if (and (not stopping?) (claim-with-ack? worker job))
                     (take! worker ack)
                     (do (acks/send-unless-queued! ack) nil))]
        (try
          (await-settled! worker job ack aborted?)
          taking
          (catch Throwable t
            (some-> taking withdraw!)
            (throw t)))))))

(defn- await-job!
  "Blocks for the job of `taking`, or returns nil if the worker is stopping and has not got one."
  [{:keys [state]} ^Answer taking]
  (when (:stopping? (swap! state assoc :taking taking))
    (.complete taking nil))
  @taking)

(defn- recover!
  "Handles a `failure` of the worker itself. It may have struck while a handler's failure was being described, or for
  lack of memory, and so have left the job unsettled."
  [{:keys [state] :as worker} failure]
  (let [[{:keys [job]}] (locking state
                          (Thread/interrupted)
                          (some-> (:job @state) (job/finish! job/failed))
                          (swap-vals! state assoc :job nil))]
    (cond
      (errors/closed? failure)                    (drain/stop! worker)
      (= :raft/denied (:error (ex-data failure))) (do (drain/stop! worker) (report! worker job failure))
      :else                                       (try
                                                    (report! worker job failure)
                                                    (finally (Thread/sleep (long pause-ms)))))))

(defn- serve! [{:keys [state] :as worker}]
  (when-not (:stopping? @state)
    (loop [taking (take! worker nil)]
      (when-let [taking (some->> (await-job! worker taking) (process! worker))]
        (recur taking)))))

(defn- work!
  "Nothing but stopping ends this loop, not even a failure of the recovery."
  [{:keys [state interrupt?] :as worker}]
  (.set own-state state)
  (let [worker (assoc worker :take-opts {:on-lost         (partial on-lost! worker (Thread/currentThread))
                                         :outlast-outage? (not interrupt?)})]
    (loop [failure nil]
      (let [stopping? (:stopping? @state)
            failure   (try
                        (if failure (recover! worker failure) (serve! worker))
                        nil
                        (catch Throwable t
                          ;; If even reporting has failed, trying that again would keep the worker from its jobs.
                          (when (or (:job @state) (not (or failure (instance? InterruptedException t))))
                            t)))]
        (when-not stopping?
          (recur failure))))))

(deftype-once Workers [rt by-thread grace-ms detach? on-drained]
  Closeable
  (close [_]
    (if detach?
      (drain/detach! rt by-thread grace-ms on-drained)
      (drain/close! by-thread grace-ms))))

(defn- keep-alive! [{:keys [rt queues]} pool-name by-thread grace-ms ended leave!]
  (try
    (keep-alive/start! rt pool-name {:ended    ended
                                     :drain!   #(drain/before-exit! by-thread grace-ms)
                                     :flushed? #(and (every? future-done? (leave!)) (every? dispatcher/quiet? queues))})
    (catch IllegalStateException shutting-down
      (run! drain/stop! (vals by-thread))
      (throw shutting-down))))

(defn- pool [[{:keys [rt]} :as queues] f {:keys [threads weights within-ms interrupt? undecodable-ms] :as opts}]
  {:rt                 rt
   :queues             queues
   :weights            weights
   :f                  f
   :within-ms          within-ms
   :interrupt?         (not (false? interrupt?))
   :undecodable-ms     (or undecodable-ms default-undecodable-ms)
   :skip-alone?        (some? undecodable-ms)
   :skip-unknown-tags? (:skip-unknown-tags? opts)
   :report-often!      (report/often rt)
   :skips              (into {} (map (fn [queue] [(:id queue) (atom nil)])) queues)
   :selector           (atom nil)
   :states             (vec (repeatedly (or threads 1) #(atom {})))})

(defn start!
  "See [[quorate.queues/work!]]. `source` is a queue, or a vector of queues."
  ^Closeable [source f {:keys [grace-ms keep-alive? thread-factory detach-on-close? on-drained] :as opts}]
  (let [{:keys [rt queues states selector] :as pool} (pool (if (vector? source) source [source]) f opts)
        pool-name (str/join "+" (map :name queues))
        ;; At shutdown, the period must not depend on whether another hook closes the store first.
        grace-ms  (or grace-ms (when keep-alive? default-grace-ms))
        leave!    (apply juxt (mapv #(registry/register! % (count states)) queues))
        alive     (atom (count states))
        ended     (CompletableFuture.)
        end!      (fn []
                    (leave!)
                    (.complete ended nil)
                    (some-> @selector selector/close!))
        run       #(try (work! %) (finally (when (= 0 (swap! alive dec)) (end!))))
        start     (fn [n state]
                    (let [worker (map->Worker (assoc pool :state state :framework? (some? on-drained)))]
                      [(background/start-thread! rt (str "quorate-work-" pool-name "-" n)
                                                 #(run worker)
                                                 (fn [_] (drain/stop! worker))
                                                 {:grace-ms grace-ms
                                                  :abort!   #(drain/abort! worker %)
                                                  :factory  thread-factory})
                       worker]))
        by-thread (try
                    (into {} (map-indexed start) states)
                    (catch Throwable t
                      (run! #(drain/stop! {:state %}) states)
                      (end!)
                      (throw t)))]
    (when keep-alive?
      (keep-alive! pool pool-name by-thread grace-ms ended leave!))
    (slow-jobs/watch! rt by-thread ended)
    (Workers. rt by-thread (or grace-ms default-grace-ms) (or detach-on-close? on-drained) on-drained)))

(defn take-any!
  "See [[quorate.queues/take!]], for a vector of queues."
  ^Answer [queues opts]
  (selector/take-any! queues opts))
