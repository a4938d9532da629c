(ns quorate.impl.queues.consuming.dispatcher
  "Dispatches a queue's jobs to local consumers. Polls are shared: each requests one job per waiting consumer that is
  not already covered by a poll in flight.

  When the queue runs dry, a watch triggers the next poll; see `arrivals`. The watch is registered before the final
  poll, so no job is missed. However short its timeout, a consumer is told that the queue is empty only after a poll
  sent after its call has come up short.

  A poll also carries the acknowledgements of the workers that it is for; see `acks`.

  A queue has a dispatcher only while this process waits for or holds its jobs."
  (:require [clojure.tools.logging :as log]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.data.visibility :as visibility]
            [quorate.impl.futures :as futures]
            [quorate.impl.lambdas :as lambdas]
            [quorate.impl.node :as node]
            [quorate.impl.node.claims :as claims]
            [quorate.impl.queues.active :as active]
            [quorate.impl.queues.consuming.acks :as acks]
            [quorate.impl.queues.consuming.arrivals :as arrivals]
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
(def ^:private ^:const take-max "Maximum jobs per poll." 1024)
(def ^:private ^:const in-flight-max
  "Maximum concurrent polls. Several save late arrivals a round trip, but each may fill an eighth of the result cache."
  8)
(def ^:private ^:const tick-ms "Interval for retrying polls, checking held jobs and retiring when idle." 250)
(def ^:private ^:const client-check-ms "Interval for checking held jobs over the network." 2000)

;; A dispatcher's `:waiting` holds takers, and its monitor also guards `:acks` and the atom `:state`:
;;     :in-flight   outstanding commands
;;     :asked       the jobs they request
;;     :sent        total polls
;;     :notified    truthy if a job arrived since the last poll; see [[arrivals/polled!]]
;;     :watch       an id or nil
;;     :ran-dry?    a poll has come up short since the last tick
;;     :retry?      the next tick should poll
;;     :unknown?    a failed poll may have taken jobs
;;     :behind?     jobs were released because the open structures could not catch up
;;     :check       the future and start time of the last check of held jobs
;;     :abandoned?  closing has given up jobs that are yet to be released
;;     :released    the batches of them that are
;;     :phase       :new, :running, :retired, or :closed with the node
;; A taker's `:sent` counts the polls before its arrival. Its `:found-empty` completes when a later one comes up short.
;; One that is `:once?` does not wait for jobs to arrive; see [[poll-once!]].

(defrecord-once Dispatcher [rt queue waiting acks holdings arrivals state lane])

(defn- done? [taker]
  (.isDone ^Answer (:out taker)))

(defn- prune! [^ArrayDeque waiting]
  (.removeIf waiting (lambdas/predicate done?)))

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
  [{:keys [queue holdings state] :as dispatcher} {:keys [revision results] :as outcome} sent-ns]
  (let [jobs    (holdings/add! holdings queue (:entries (first results)) revision sent-ns)
        finish! (fn [_ failure]
                  (when failure
                    (swap! state assoc :behind? true)
                    (run! #(job/finish! % job/release) jobs)
                    (throw failure))
                  (distribute! dispatcher jobs)
                  outcome)]
    (if-let [caught-up (when (seq jobs) (catch-up! dispatcher))]
      (futures/handle caught-up finish!)
      (finish! nil nil))))

;; ------------------------------------------------------------------------------------------------------ polling

(declare poll!)

(defn- notify! [{:keys [waiting state lane] :as dispatcher} ticket]
  (when-not (:notified @state)
    ;; The events thread must not wait for the monitor.
    (task-queues/offer! lane (fn []
                               (locking waiting (swap! state assoc :notified ticket))
                               (poll! dispatcher)))))

(defn- room?
  "True if a poll for `n` jobs may be sent now. Workers get the last few only in batches large enough to leave some for
  those that are still busy, which would otherwise wait a whole round trip."
  [{:keys [acks holdings]} ^long in-flight ^long asked ^long n]
  (let [free (- in-flight-max in-flight)]
    (and (pos? free)
         (or (< in-flight free)
             (not (acks/queued? acks))
             (>= (* n free) (- (holdings/size holdings) asked))))))

(defn- begin-poll!
  "Reserves a poll and returns `[job-count poll-number ticket]`, :later if another must end first, or nil if none is
  needed or allowed. The caller holds the monitor."
  [{:keys [^ArrayDeque waiting state] :as dispatcher}]
  (prune! waiting)
  (let [{:keys [^long in-flight ^long asked ^long sent notified unknown?]} @state
        n (min (- (.size waiting) asked) (long take-max))]
    (when (and (pos? n) (not unknown?))
      (if (room? dispatcher in-flight asked n)
        (do (swap! state assoc :in-flight (inc in-flight), :asked (+ asked n), :sent (inc sent), :notified nil)
            [n (inc sent) notified])
        :later))))

(defn- end-command! [{:keys [waiting state]} asked flags]
  (locking waiting
    (swap! state #(-> (merge % flags) (update :in-flight dec) (update :asked - asked)))))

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
            (when (seq dismissed)
              (.removeIf waiting (lambdas/predicate (comp (into #{} (map :out) dismissed) :out))))
            [dismissed (< (count dismissed) (count once))]))]
    (when (seq dismissed)
      (runner/offer-each! (:callbacks rt) #(.complete ^Answer (:out %) result) dismissed))
    others?))

(defn- watch!
  "Registers the watch if consumers need it. Returns true if a job may have arrived unnoticed by the last poll."
  [{:keys [arrivals queue ^ArrayDeque waiting state] :as dispatcher}]
  (locking waiting
    (swap! state assoc :ran-dry? true)
    (when-not (or (:watch @state) (every? :once? waiting))
      (swap! state assoc :notified true, :watch (arrivals/watch! arrivals queue #(notify! dispatcher %))))
    (:notified @state)))

(defn- failed! [{:keys [rt state] :as dispatcher} failure]
  (swap! state assoc :retry? true)
  (cond
    (entries/rejected? failure) (fail-all! dispatcher failure)
    (errors/closed? failure)    (fail-all! dispatcher (node/closed-error rt failure))
    ;; Not with `failure`: a client that fails times out its polls, but that is not why its consumers stop waiting.
    (node/closed? rt)           (fail-all! dispatcher (node/closed-error rt))
    :else                       (log/debug failure "Taking jobs failed; trying again.")))

(defn- polled! [dispatcher [asked number ticket] {:keys [entries again?]}]
  (arrivals/polled! (:arrivals dispatcher) (when-not again? ticket) (seq entries))
  (end-command! dispatcher asked (when again? {:retry? true}))
  (when (or (= asked (count entries))
            (and again? (seq entries))
            (let [others?  (dismiss! dispatcher number (- (long asked) (count entries)) (if again? :withheld :empty))
                  unasked? (too-few! dispatcher number)]
              (or (watch! dispatcher) unasked? others?)))
    (poll! dispatcher)))

(defn- claim! [{:keys [rt timeout-ms] :as queue} n]
  (entries/submit! rt :take [] [(ops/claim queue n)] timeout-ms))

(defn- claim-when-current!
  "Leaves the jobs to other processes for as long as this one could not deliver them."
  [{:keys [queue state] :as dispatcher} n]
  (if (:behind? @state)
    (futures/then (or (catch-up! dispatcher) (futures/done nil))
                  (fn [_]
                    (swap! state dissoc :behind?)
                    (claim! queue n)))
    (claim! queue n)))

(defn- await-poll!
  "Delivers the jobs of `claiming`, a future of the outcome of `poll`, or of nil to repeat that at once."
  [{:keys [waiting acks] :as dispatcher} [asked :as poll] sent-ns claiming]
  (-> claiming
      (futures/then #(when % (deliver! dispatcher % sent-ns)))
      (futures/on-complete! (fn [outcome failure]
                              (try
                                (cond
                                  failure (do (end-command! dispatcher asked (when (entries/in-doubt? failure)
                                                                               {:unknown? true}))
                                              (throw failure))
                                  outcome (polled! dispatcher poll (first (:results outcome)))
                                  :else   (do (end-command! dispatcher asked {:retry? true})
                                              (poll! dispatcher)))
                                (catch Throwable t
                                  (failed! dispatcher t)))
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

(defn- acknowledge-and-claim! [{{:keys [rt timeout-ms] :as queue} :queue, :as dispatcher} settlements [n :as poll]]
  (let [sent-ns (System/nanoTime)]
    (futures/on-complete!
     (futures/attempt #(entries/submit! rt :take (acks/guards settlements)
                                        (conj (acks/writes settlements) (ops/claim queue n)) timeout-ms))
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

(defn- poll!
  "Polls for the waiting consumers that are not covered yet, and sends the queued acknowledgements."
  [{:keys [waiting acks state] :as dispatcher}]
  (let [[settlements poll] (locking waiting
                             (when-not (acks/defer! acks)
                               (let [poll (begin-poll! dispatcher)]
                                 (when-not (identical? :later poll)
                                   [(acks/drain! acks) poll]))))]
    (if (and settlements poll (not (:behind? @state)))
      (acknowledge-and-claim! dispatcher settlements poll)
      (do (run! job/send! settlements)
          (when poll
            (await-poll! dispatcher poll (System/nanoTime)
                         (futures/attempt #(claim-when-current! dispatcher (first poll)))))))))

(defn woken!
  "Must be called once a worker has stopped waiting for the `ack` that it passed to a take."
  [{:keys [^Answer out] :as ack}]
  ;; Also without a dispatcher: another thread may be about to queue the ack, and must not expect this call again.
  (.complete out nil)
  (when-let [{:keys [waiting acks] :as dispatcher} @(:dispatcher ack)]
    (when (locking waiting (acks/woken! acks ack))
      (poll! dispatcher))))

(defn- recover!
  "Releases whatever failed polls have taken, once the others have been answered."
  [{:keys [queue holdings waiting state] :as dispatcher}]
  (when (locking waiting
          (and (:unknown? @state) (= 0 (:in-flight @state)) (swap! state assoc :in-flight 1)))
    (futures/on-complete! (holdings/release-unknown! holdings queue)
                          (fn [_ failure]
                            (end-command! dispatcher 0 {:unknown? (some? failure)})
                            (if failure (failed! dispatcher failure) (poll! dispatcher))))))

;; ---------------------------------------------------------------------------------------------------- lifecycle

(defn- settled? [{:keys [state holdings]}]
  (and (= 0 (:in-flight @state)) (holdings/none? holdings)))

(defn- unwatch-if-needless!
  "Under a backlog, the watch only costs two events per job. A poll that comes up short registers it again."
  [{:keys [rt ^ArrayDeque waiting state]}]
  (let [[{:keys [ran-dry? ^long asked]}] (swap-vals! state dissoc :ran-dry?)]
    (when (or (.isEmpty waiting) (and (not ran-dry?) (<= (.size waiting) asked)))
      (some->> (:watch (first (swap-vals! state dissoc :watch))) (notifier/remove! rt)))))

(defn- retire-if-idle! [{:keys [rt queue ^ArrayDeque waiting state] :as dispatcher}]
  (locking waiting
    (prune! waiting)
    (when (and (.isEmpty waiting) (= :running (:phase @state)) (settled? dispatcher) (not (:unknown? @state)))
      (swap! state assoc :phase :retired)
      (active/remove! rt (:id queue)))
    (unwatch-if-needless! dispatcher)))

(defn- check-holdings! [{:keys [rt queue holdings state]}]
  (run! job/check-session! (holdings/jobs holdings))
  (let [ms                     (long (if (:client? rt) client-check-ms tick-ms))
        [checking ^long since] (:check @state [nil 0])]
    (when (or (nil? checking) (and (future-done? checking) (<= (* 1000000 ms) (- (System/nanoTime) since))))
      (swap! state assoc :check [(holdings/check! holdings queue ms) (System/nanoTime)]))))

(defn- tick! [{:keys [rt state] :as dispatcher}]
  (when-not (node/closed? rt)
    (try
      (check-holdings! dispatcher)
      (recover! dispatcher)
      (when (:retry? (first (swap-vals! state dissoc :retry?)))
        (poll! dispatcher))
      (retire-if-idle! dispatcher)
      (finally
        (when (= :running (:phase @state))
          (background/later! rt tick-ms #(tick! dispatcher)))))))

(defn- close! [{:keys [rt waiting state] :as dispatcher}]
  (locking waiting (swap! state assoc :phase :closed))
  (fail-all! dispatcher (node/closed-error rt)))

(defn- release-batch!
  "Releases some of the session's jobs, once none is being taken or settled."
  [{{:keys [rt timeout-ms] :as queue} :queue, :keys [waiting state] :as dispatcher}]
  (when (locking waiting
          (and (some @state [:abandoned? :unknown?]) (settled? dispatcher) (swap! state assoc :in-flight 1)))
    (futures/on-complete! (futures/attempt #(entries/submit! rt :release [] [(ops/release-except queue [])] timeout-ms))
                          (fn [{:keys [results]} failure]
                            (some-> failure (log/debug "Releasing jobs failed; trying again."))
                            (end-command! dispatcher 0 (when-not failure
                                                         {:abandoned? (some :more? results)
                                                          :unknown?   false
                                                          :released   (inc (long (:released @state 0)))}))))))

(defn- drain!
  "Releases all jobs before the session ends, which would count as a failed attempt. See `active` for the result."
  [{:keys [holdings waiting state] :as dispatcher}]
  (close! dispatcher)
  (when (seq (filterv job/abandon! (holdings/jobs holdings)))
    (locking waiting (swap! state assoc :abandoned? true)))
  (let [left (holdings/jobs holdings)]
    (run! #(job/finish! % job/release) (take take-max left))
    (release-batch! dispatcher)
    (or (and (settled? dispatcher) (not-any? @state [:abandoned? :unknown?]))
        [(count left) (:released @state)])))

(defn- create [{:keys [rt] :as queue}]
  (let [dispatcher {:rt       rt
                    :queue    (assoc queue :timeout-ms job/background-timeout-ms)
                    :waiting  (ArrayDeque.)
                    :acks     (acks/acks)
                    :holdings (holdings/holdings)
                    :arrivals (arrivals/arrivals)
                    :state    (atom {:phase :new, :in-flight 0, :asked 0, :sent 0})
                    :lane     (task-queues/lane (:pool rt))}]
    (assoc (map->Dispatcher dispatcher) :close! #(close! dispatcher), :drain! #(drain! dispatcher))))

;; ------------------------------------------------------------------------------------------------------- taking

(defn- enqueue!
  "Adds `taker` to the queue's dispatcher, and returns that."
  [{:keys [rt id] :as queue} taker]
  (let [{:keys [^ArrayDeque waiting state] :as dispatcher} (active/intern! rt id #(create queue))]
    (or (locking waiting
          (let [{:keys [phase sent]} @state]
            (when (or (= :closed phase) (node/closed? rt))
              (throw (node/closed-error rt)))
            (when (>= (.size waiting) waiting-max)
              (throw (errors/error :raft/overloaded
                                   (str waiting-max " consumers are already waiting on this queue. "
                                        "Wait for some to finish, then retry.")
                                   {:limit waiting-max})))
            (when (= :new phase)
              (swap! state assoc :phase :running)
              (background/later! rt tick-ms #(tick! dispatcher)))
            (when-not (= :retired phase)
              (.add waiting (assoc taker :sent sent))
              (when-let [ack (:ack (:opts taker))]
                (acks/queue! (:acks dispatcher) ack dispatcher))
              dispatcher)))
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
           (locking waiting (.removeIf waiting (lambdas/predicate #(identical? out (:out %))))))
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
        (and (= 0 (:in-flight @state)) (not (:unknown? @state)) (every? job/in-use? (holdings/jobs holdings))))))

(defn take!
  "See [[quorate.queues/take!]]. Workers also pass `:on-lost`, see [[job/assign!]], and their last job's `:ack`."
  ^Answer [queue {:keys [timeout-ms] :as opts}]
  (let [out        (Answer/claim)
        ;; Workers never abandon a wait.
        handover   (when-not (:on-lost opts)
                     (claims/handover (:rt queue) out {:kind :queue, :name (:name queue)} #(job/finish! % job/release)))
        taker      {:out out, :handover handover, :queue queue, :opts opts
                    :found-empty (when timeout-ms (CompletableFuture.))}
        dispatcher (doto (enqueue! queue taker) poll!)]
    (when timeout-ms
      (unless-answered! out timeout-ms
                        #(let [{:keys [last?] :as taker} (last-poll! dispatcher taker)]
                           (on-timeout! taker (- (long (:timeout-ms queue)) (long (if last? 0 timeout-ms)))))))
    (if handover (.claim ^Handover handover) out)))
