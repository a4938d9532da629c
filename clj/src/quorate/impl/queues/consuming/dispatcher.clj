(ns quorate.impl.queues.consuming.dispatcher
  "Dispatches a queue's jobs to local consumers. Polls are shared: each requests one job per waiting consumer that is
  not already covered by a poll in flight.

  When the queue runs dry, a watch triggers the next poll; see `arrivals`. The watch is registered before the final
  poll, so no job is missed. However short its timeout, a consumer is told that the queue is empty only after a poll
  sent after its call has come up short.

  A poll also carries the acknowledgements of the workers that it is for; see `acks`.

  A queue has a dispatcher only while this process waits for or holds its jobs. `dispatch` makes its decisions; this
  namespace reports events to it and carries out the effects."
  (:require [clojure.tools.logging :as log]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.data.visibility :as visibility]
            [quorate.impl.futures :as futures]
            [quorate.impl.node :as node]
            [quorate.impl.node.claims :as claims]
            [quorate.impl.queues.active :as active]
            [quorate.impl.queues.consuming.acks :as acks]
            [quorate.impl.queues.consuming.arrivals :as arrivals]
            [quorate.impl.queues.consuming.dispatch :as dispatch]
            [quorate.impl.queues.consuming.holdings :as holdings]
            [quorate.impl.queues.consuming.job :as job]
            [quorate.impl.queues.storage.entries :as entries]
            [quorate.impl.queues.storage.notifier :as notifier]
            [quorate.impl.queues.storage.ops :as ops]
            [quorate.impl.reloadable :refer [defrecord-once]]
            [quorate.impl.threads.background :as background]
            [quorate.impl.threads.runner :as runner]
            [quorate.impl.threads.task-queues :as task-queues])
  (:import (java.util ArrayDeque ArrayList)
           (java.util.concurrent CompletableFuture)
           (quorate.impl Answer Handover)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const waiting-max "Maximum waiting consumers per queue in this process." 65536)
(def ^:private ^:const tick-ms "Interval for retrying polls, checking held jobs and retiring when idle." 250)
(def ^:private ^:const client-check-ms "Interval for checking held jobs over the network." 2000)

;; A dispatcher's `:waiting` holds takers. Its monitor also guards `:acks`, and changes to the volatile `:state`.
;; `:check` is a volatile of the future and start time of the last check of held jobs.
;; A taker's `:sent` counts the polls before its arrival. Its `:found-empty` completes when a later one comes up short.
;; One that is `:once?` does not wait for jobs to arrive; see [[poll-once!]].

(defrecord-once Dispatcher [rt queue waiting acks holdings arrivals state check lane])

(defn- advance!
  "Applies `event` to the state, and returns the effects."
  [{:keys [waiting state]} event]
  (locking waiting
    (let [outcome (dispatch/step @state event)]
      (vreset! state (nth outcome 0))
      (next outcome))))

(defn- done? [taker]
  (.isDone ^Answer (:out taker)))

(defn- prune! [^ArrayDeque waiting]
  (.removeIf waiting done?))

(defn- next-taker!
  "Dequeues the next consumer that is still waiting, or returns nil."
  [{:keys [^ArrayDeque waiting] :as dispatcher}]
  (let [taker (locking waiting (.pollFirst waiting))]
    (if (and taker (done? taker))
      (recur dispatcher)
      taker)))

(defn- next-takers!
  "Dequeues up to `n` consumers. One that is waiting right now overtakes those that have probably been abandoned, or a
  program that repeats `take().get(timeout)` would never be first in line."
  [{:keys [^ArrayDeque waiting] :as dispatcher} ^long n]
  (locking waiting
    (let [chosen (ArrayList.)
          takers (.iterator waiting)]
      (loop [overtaking? false]
        (when (and (< (.size chosen) n) (.hasNext takers))
          (let [{:keys [^Handover handover] :as taker} (.next takers)]
            (cond
              (done? taker)
              (recur overtaking?)

              (and handover (if overtaking? (not (.awaited handover)) (.idle handover)))
              (recur true)

              :else
              (do (.remove takers)
                  (.add chosen taker)
                  (recur overtaking?))))))
      (into (vec chosen) (take-while some?) (repeatedly (- n (.size chosen)) #(next-taker! dispatcher))))))

(defn- fail-all! [{:keys [rt] :as dispatcher} failure]
  (runner/offer-each! (:callbacks rt)
                      #(.completeExceptionally ^Answer (:out %) failure)
                      (into [] (take-while some?) (repeatedly #(next-taker! dispatcher)))))

;; --------------------------------------------------------------------------------------------------- delivering

(defn- hand-over!
  "Gives `job` to `taker`, or to the next consumer if it has given up. Releases the job if there is none."
  [dispatcher job {:keys [^Answer out queue opts] :as taker}]
  (cond
    (nil? taker)                                       (job/finish! job job/release)
    (not (.complete out (job/assign! job queue opts))) (recur dispatcher job (first (next-takers! dispatcher 1)))))

(defn- distribute!
  "Delivers each job in its own callback, so that consumers do not block each other."
  [{:keys [rt] :as dispatcher} jobs]
  (let [takers (next-takers! dispatcher (count jobs))]
    (runner/offer-each! (:callbacks rt)
                        #(hand-over! dispatcher (nth jobs %) (nth takers % nil))
                        (vec (range (count jobs))))))

(defn- catch-up! [{:keys [rt ^ArrayDeque waiting]}]
  (visibility/catch-up-after-command! rt #(not-every? done? (locking waiting (.toArray waiting)))))

(defn- deliver!
  "Delivers the jobs of a poll once the writes that preceded them are visible. Returns `outcome`, or a future of it."
  [{:keys [queue holdings] :as dispatcher} {:keys [revision results] :as outcome} sent-ns]
  (let [jobs    (holdings/add! holdings queue (:entries (first results)) revision sent-ns)
        finish! (fn [_ failure]
                  (when failure
                    (advance! dispatcher {:type :fell-behind})
                    (run! #(job/finish! % job/release) jobs)
                    (throw failure))
                  (distribute! dispatcher jobs)
                  outcome)]
    (if-let [caught-up (when (seq jobs) (catch-up! dispatcher))]
      (futures/handle caught-up finish!)
      (finish! nil nil))))

;; ------------------------------------------------------------------------------------------------------ polling

(declare poll! perform!)

(defn- report!
  "Applies `event`, and carries out its effects."
  [dispatcher event]
  (run! #(perform! dispatcher %) (advance! dispatcher event)))

(defn- notify! [{:keys [state lane] :as dispatcher} ticket]
  (when-not (:notified @state)
    ;; The events thread must not wait for the monitor.
    (task-queues/offer! lane #(report! dispatcher {:type :notified, :ticket ticket}))))

(defn- too-few!
  "Records that poll `number` came up short. Returns true if a consumer arrived after it and no poll is in flight."
  [{:keys [rt ^ArrayDeque waiting state]} ^long number]
  (let [[takers in-flight] (locking waiting [(vec (.toArray waiting)) (:in-flight @state)])
        later?             #(<= number (long (:sent %)))]
    (runner/offer-each! (:callbacks rt)
                        #(.complete ^CompletableFuture % nil)
                        (into [] (comp (remove later?) (keep :found-empty) (remove future-done?)) takers))
    (and (zero? (long in-flight)) (some later? takers))))

(defn- dismiss!
  "Gives `result` to the takers that poll only once and that poll `number` was `missing` jobs for. Returns true if
  others of their kind are still waiting."
  [{:keys [rt ^ArrayDeque waiting]} number missing result]
  (let [[dismissed others?]
        (locking waiting
          (let [once      (filterv :once? waiting)
                dismissed (into [] (comp (filter #(< (long (:sent %)) (long number))) (take missing)) once)]
            (when-let [outs (not-empty (into #{} (map :out) dismissed))]
              (.removeIf waiting #(contains? outs (:out %))))
            [dismissed (< (count dismissed) (count once))]))]
    (when (seq dismissed)
      (runner/offer-each! (:callbacks rt) #(.complete ^Answer (:out %) result) dismissed))
    others?))

(defn- ran-dry!
  "Registers the watch under the monitor, so that there is only one."
  [{:keys [arrivals queue waiting] :as dispatcher} uncovered?]
  (when (locking waiting
          (let [effects (advance! dispatcher {:type       :ran-dry
                                              :patient?   (not-every? :once? waiting)
                                              :uncovered? uncovered?})]
            (when (some #{[:watch]} effects)
              (advance! dispatcher {:type :watched, :id (arrivals/watch! arrivals queue #(notify! dispatcher %))}))
            (some #{[:poll]} effects)))
    (poll! dispatcher)))

(defn- fail-if-final!
  "Fails the waiting consumers if no later poll can succeed."
  [{:keys [rt] :as dispatcher} failure]
  (cond
    (entries/rejected? failure) (fail-all! dispatcher failure)
    (errors/closed? failure)    (fail-all! dispatcher (node/closed-error rt failure))
    ;; Not with `failure`: a client that fails times out its polls, but that is not why its consumers stop waiting.
    (node/closed? rt)           (fail-all! dispatcher (node/closed-error rt))
    ;; The cluster's failures are ex-info, and routine in an outage.
    :else                       (log/log (if (ex-data failure) :debug :error) failure
                                         "Taking jobs failed; trying again.")))

(defn- polled! [dispatcher {:keys [^long asked number ticket]} {:keys [entries again?]}]
  (arrivals/polled! (:arrivals dispatcher) (when-not again? ticket) (seq entries))
  (let [[[effect]] (advance! dispatcher {:type :answered, :asked asked, :got (count entries), :again? again?})]
    (case effect
      :poll  (poll! dispatcher)
      :short (let [others?  (dismiss! dispatcher number (- asked (count entries)) (if again? :withheld :empty))
                   unasked? (too-few! dispatcher number)]
               (ran-dry! dispatcher (or unasked? others?))))))

(defn- claim! [{:keys [rt timeout-ms] :as queue} n]
  (entries/submit! rt :take [] [(ops/claim queue n)] timeout-ms))

(defn- claim-when-current!
  "Leaves the jobs to other processes for as long as this one could not deliver them."
  [{:keys [queue state] :as dispatcher} n]
  (if (:behind? @state)
    (futures/then (or (catch-up! dispatcher) (futures/done nil))
                  (fn [_]
                    (advance! dispatcher {:type :caught-up})
                    (claim! queue n)))
    (claim! queue n)))

(defn- await-poll!
  "Delivers the jobs of `claiming`, a future of the outcome of `poll`, or of nil to repeat that at once."
  [{:keys [waiting acks] :as dispatcher} {:keys [asked] :as poll} sent-ns claiming]
  (-> claiming
      (futures/then #(when % (deliver! dispatcher % sent-ns)))
      (futures/on-complete!
       (fn [outcome failure]
         (try
           (cond
             failure (do (advance! dispatcher {:type :failed, :asked asked, :in-doubt? (entries/in-doubt? failure)})
                         (fail-if-final! dispatcher failure))
             outcome (polled! dispatcher poll (first (:results outcome)))
             :else   (report! dispatcher {:type :void, :asked asked}))
           (catch Throwable t
             (advance! dispatcher {:type :stumbled})
             (fail-if-final! dispatcher t)))
         (when (locking waiting (acks/queued? acks))
           (poll! dispatcher))))))

(defn- wake-workers!
  "Follows the callbacks that deliver their next jobs, so that each worker wakes up only once."
  [{:keys [rt waiting acks]} settlements]
  (runner/offer-each! (:callbacks rt)
                      (fn [settlements]
                        (locking waiting (acks/waking! acks settlements))
                        (run! #(.complete ^Answer (:out %) nil) settlements))
                      [settlements]))

(defn- acknowledge-and-claim! [{{:keys [rt timeout-ms] :as queue} :queue, :as dispatcher} settlements poll]
  (let [sent-ns (System/nanoTime)]
    (futures/on-complete!
     (futures/attempt #(entries/submit! rt :take (acks/guards settlements)
                                        (conj (acks/writes settlements) (ops/claim queue (:asked poll))) timeout-ms))
     (fn [{:keys [succeeded? results] :as outcome} failure]
       (if succeeded?
         (run! job/applied! settlements)
         (acks/resend! settlements failure))
       ;; The acknowledgements may be why the command was rejected, or had no budget left for the claim.
       (let [{:keys [entries again?] :as claimed} (peek results)]
         (await-poll! dispatcher poll sent-ns
                      (if (and failure (not (entries/rejected? failure)))
                        (futures/failed failure)
                        (futures/done (when (and succeeded? (or (seq entries) (not again?)))
                                        (assoc outcome :results [claimed]))))))
       (when succeeded?
         (wake-workers! dispatcher settlements))))))

(defn- begin-poll!
  "Returns `[settlements poll]`, what to send now; each may be nil."
  [{:keys [^ArrayDeque waiting acks holdings] :as dispatcher}]
  (locking waiting
    (when-not (acks/defer! acks)
      (prune! waiting)
      (let [[[effect poll]] (advance! dispatcher {:type    :wanted
                                                  :waiting (.size waiting)
                                                  :held    (when (acks/queued? acks) (holdings/size holdings))})]
        (when-not (identical? :wait effect)
          [(acks/drain! acks) poll])))))

(defn- poll!
  "Polls for the waiting consumers that are not covered yet, and sends the queued acknowledgements."
  [{:keys [state] :as dispatcher}]
  (let [[settlements poll] (begin-poll! dispatcher)]
    (if (and settlements poll (not (:behind? @state)))
      (acknowledge-and-claim! dispatcher settlements poll)
      (do (run! job/send! settlements)
          (when poll
            (await-poll! dispatcher poll (System/nanoTime)
                         (futures/attempt #(claim-when-current! dispatcher (:asked poll)))))))))

(defn woken!
  "Must be called once a worker has stopped waiting for the `ack` that it passed to a take."
  [{:keys [^Answer out] :as ack}]
  ;; Also without a dispatcher: another thread may be about to queue the ack, and must not expect this call again.
  (.complete out nil)
  (when-let [{:keys [waiting acks] :as dispatcher} @(:dispatcher ack)]
    (when (locking waiting (acks/woken! acks ack))
      (poll! dispatcher))))

;; ---------------------------------------------------------------------------------------------------- lifecycle

(defn- release-unknown!
  "Releases whatever failed polls have taken."
  [{:keys [queue holdings] :as dispatcher}]
  (futures/on-complete! (futures/attempt #(holdings/release-unknown! holdings queue))
                        (fn [_ failure]
                          (report! dispatcher {:type :recovered, :failed? (some? failure)})
                          (some->> failure (fail-if-final! dispatcher)))))

(defn- release-batch!
  "Releases some of the session's jobs."
  [{{:keys [rt timeout-ms] :as queue} :queue, :as dispatcher}]
  (futures/on-complete! (futures/attempt #(entries/submit! rt :release [] [(ops/release-except queue [])] timeout-ms))
                        (fn [{:keys [results]} failure]
                          (some-> failure (log/debug "Releasing jobs failed; trying again."))
                          (report! dispatcher {:type :released, :failed? (some? failure)
                                               :more? (some :more? results)}))))

(defn- perform!
  "Carries out an effect that needs neither the monitor nor the context of its event."
  [dispatcher [effect argument]]
  (case effect
    :poll            (poll! dispatcher)
    :unwatch         (notifier/remove! (:rt dispatcher) argument)
    :release-unknown (release-unknown! dispatcher)
    :release-batch   (release-batch! dispatcher)))

(defn- check-holdings! [{:keys [rt queue holdings check]}]
  (run! job/check-session! (holdings/jobs holdings))
  (let [ms                     (long (if (:client? rt) client-check-ms tick-ms))
        [checking ^long since] @check]
    (when (or (nil? checking) (and (future-done? checking) (<= (* 1000000 ms) (- (System/nanoTime) since))))
      (vreset! check [(holdings/check! holdings queue ms) (System/nanoTime)]))))

(defn- begin-tick!
  "Returns the remaining effects. A dispatcher retires under the monitor, so that no consumer finds it afterwards."
  [{:keys [rt queue holdings ^ArrayDeque waiting] :as dispatcher}]
  (locking waiting
    (prune! waiting)
    (let [effects (advance! dispatcher {:type     :tick
                                        :waiting  (.size waiting)
                                        :holding? (not (holdings/none? holdings))})]
      (when (some #{[:retire]} effects)
        (active/remove! rt (:id queue)))
      (remove #{[:retire]} effects))))

(defn- tick! [{:keys [rt state] :as dispatcher}]
  (when-not (node/closed? rt)
    (try
      (check-holdings! dispatcher)
      (run! #(perform! dispatcher %) (begin-tick! dispatcher))
      (finally
        (when (= :running (:phase @state))
          (background/later! rt tick-ms #(tick! dispatcher)))))))

(defn- close! [{:keys [rt] :as dispatcher}]
  (advance! dispatcher {:type :closed})
  (fail-all! dispatcher (node/closed-error rt)))

(defn- drain!
  "Releases all jobs before the session ends, which would count as a failed attempt. See `active` for the result."
  [{:keys [holdings waiting state] :as dispatcher}]
  (close! dispatcher)
  (when (seq (filterv job/abandon! (holdings/jobs holdings)))
    (advance! dispatcher {:type :abandoned}))
  (let [left (holdings/jobs holdings)]
    (run! #(job/finish! % job/release) (take dispatch/take-max left))
    ;; A poll registers its jobs before it ends, so under the monitor they are either in flight or held.
    (run! #(perform! dispatcher %)
          (locking waiting (advance! dispatcher {:type :draining, :holding? (not (holdings/none? holdings))})))
    (or (and (dispatch/drained? @state) (holdings/none? holdings))
        [(count left) (:released @state)])))

(defn- create [{:keys [rt] :as queue}]
  (let [dispatcher {:rt       rt
                    :queue    (assoc queue :timeout-ms job/background-timeout-ms)
                    :waiting  (ArrayDeque.)
                    :acks     (acks/acks)
                    :holdings (holdings/holdings)
                    :arrivals (arrivals/arrivals)
                    :state    (volatile! dispatch/initial)
                    :check    (volatile! [nil 0])
                    :lane     (task-queues/lane (:pool rt))}]
    (assoc (map->Dispatcher dispatcher) :close! #(close! dispatcher), :drain! #(drain! dispatcher))))

;; ------------------------------------------------------------------------------------------------------- taking

(defn- admit!
  "Adds `taker` to `dispatcher` and returns true, unless that has retired."
  [{:keys [rt ^ArrayDeque waiting acks state] :as dispatcher} taker]
  (locking waiting
    (when (node/closed? rt)
      (throw (node/closed-error rt)))
    (when (>= (.size waiting) waiting-max)
      (throw (errors/error :raft/overloaded
                           (str waiting-max " consumers are already waiting on this queue. "
                                "Wait for some to finish, then retry.")
                           {:limit waiting-max})))
    (let [[[verdict] start-ticking] (advance! dispatcher {:type :arrived})]
      (when start-ticking
        (background/later! rt tick-ms #(tick! dispatcher)))
      (case verdict
        :refuse     (throw (node/closed-error rt))
        :look-again false
        :admit      (do (.add waiting (assoc taker :sent (:sent @state)))
                        (when-let [ack (:ack (:opts taker))]
                          (acks/queue! acks ack dispatcher))
                        true)))))

(defn- enqueue!
  "Adds `taker` to the queue's dispatcher, and returns that."
  [{:keys [rt id] :as queue} taker]
  (let [dispatcher (active/intern! rt id #(create queue))]
    (if (admit! dispatcher taker)
      dispatcher
      (recur queue taker))))

(defn- unless-answered! [out ms f]
  (runner/cancel-with! out (runner/later! ms f)))

(defn- on-timeout!
  "Completes the taker with nil once the queue is known to be empty, or fails it after `left-ms`."
  [{:keys [^Answer out found-empty]} ^long left-ms]
  (futures/then found-empty #(.complete out %))
  (when-not (.isDone out)
    (unless-answered! out (max 0 left-ms)
                      #(.completeExceptionally out (errors/error :raft/command-timeout
                                                                 "Timed out polling for a job; try again.")))))

(defn- last-poll!
  "Polls once more for a taker that times out while a job waits out the backoff. Returns the taker that now waits."
  [{:keys [arrivals ^ArrayDeque waiting]} {:keys [queue ^Answer out] :as taker}]
  (if (and (arrivals/pending? arrivals)
           (locking waiting (.removeIf waiting #(identical? out (:out %)))))
    (let [taker (assoc taker :found-empty (CompletableFuture.), :last? true)]
      (try
        (poll! (enqueue! queue taker))
        (catch clojure.lang.ExceptionInfo e
          (.completeExceptionally out e)))
      taker)
    taker))

(defn poll-once!
  "A future of a job, or else of :empty, or of :withheld if one may become available without an event. Completing it
  withdraws the request. `opts` are those of [[job/assign!]]."
  ^Answer [queue opts]
  (let [out (Answer.)]
    (poll! (enqueue! queue {:out out, :queue queue, :opts opts, :once? true}))
    out))

(defn quiet?
  "True unless a job of `queue` may be on its way to a consumer or back to the cluster."
  [{:keys [rt id]}]
  (let [{:keys [state holdings]} (active/lookup rt id)]
    (or (nil? holdings)
        (and (dispatch/quiet? @state) (every? job/in-use? (holdings/jobs holdings))))))

(defn take!
  "See [[quorate.queues/take!]]. Workers also pass `:on-lost`, see [[job/assign!]], and their last job's `:ack`."
  ^Answer [queue {:keys [timeout-ms] :as opts}]
  (let [out        (Answer/claim)
        ;; Workers never abandon a wait.
        handover   (when-not (:on-lost opts)
                     (claims/handover (:rt queue) out {:kind :queue, :name (:name queue), :received! job/taken-here!}
                                      #(job/finish! % job/release)))
        taker      {:out out, :handover handover, :queue queue, :opts opts
                    :found-empty (when timeout-ms (CompletableFuture.))}
        dispatcher (doto (enqueue! queue taker) poll!)]
    (when timeout-ms
      (unless-answered! out timeout-ms
                        #(let [{:keys [last?] :as taker} (last-poll! dispatcher taker)]
                           (on-timeout! taker (- (long (:timeout-ms queue)) (long (if last? 0 timeout-ms)))))))
    (if handover (.claim ^Handover handover) out)))
