(ns quorate.impl.queues.dispatcher
  "Dispatches a queue's jobs to local consumers. Polls are shared: each requests one job per waiting consumer that is
  not already covered by a poll in flight.

  When the queue runs dry, a watch triggers the next poll. The watch is registered before the final poll, so no job is
  missed. However short its timeout, a consumer is told that the queue is empty only after a poll sent after its call
  has come up short."
  (:require [clojure.tools.logging :as log]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.node :as node]
            [quorate.impl.queues.entries :as entries]
            [quorate.impl.queues.job :as job]
            [quorate.impl.queues.notifier :as notifier]
            [quorate.impl.reloadable :refer [deftype-once]]
            [quorate.impl.threads.background :as background]
            [quorate.impl.threads.runner :as runner]
            [quorate.impl.threads.task-queues :as task-queues])
  (:import (java.util ArrayDeque)
           (java.util.concurrent CompletableFuture)
           (java.util.function BiConsumer Predicate)
           (quorate.impl Answer)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const waiting-max "Maximum waiting consumers per queue in this process." 65536)
(def ^:private ^:const take-max "Maximum jobs per poll." 1024)
(def ^:private ^:const in-flight-max "Maximum concurrent polls. Allowing several saves late arrivals a round trip." 8)
(def ^:private ^:const retry-ms "Delay after a failed poll." 500)

;; `sent` counts the polls sent before this consumer arrived. `found-empty` completes when a later one comes up short.
(deftype-once Taker [^Answer out within-ms ^long sent ^CompletableFuture found-empty])

;; `waiting` holds Takers. The atom `state` has `:in-flight` (outstanding polls), `:asked` (the jobs they request),
;; `:sent` (total polls), `:notified?` (a job arrived since the last poll) and `:watch` (an id or nil). Both are guarded
;; by the dispatcher's monitor.
(deftype-once Dispatcher [queue ^ArrayDeque waiting state lane])

(defn- runtime [^Dispatcher dispatcher]
  (:rt (.-queue dispatcher)))

(declare poll!)

(defn- notify! [^Dispatcher dispatcher]
  (when-not (:notified? @(.-state dispatcher))
    ;; The events thread must not wait for the monitor.
    (task-queues/offer! (.-lane dispatcher) (fn []
                                              (locking dispatcher
                                                (swap! (.-state dispatcher) assoc :notified? true))
                                              (poll! dispatcher)))))

(defn- remove-watch! [^Dispatcher dispatcher]
  (when-let [watch (:watch @(.-state dispatcher))]
    (swap! (.-state dispatcher) dissoc :watch)
    (notifier/remove! (runtime dispatcher) watch)))

(defn- done? [^Taker taker]
  (.isDone ^Answer (.-out taker)))

(defn- begin-poll!
  "Reserves a poll and returns `[job-count poll-number]`, or nil if none is needed or allowed."
  [^Dispatcher dispatcher]
  (locking dispatcher
    (let [^ArrayDeque waiting (.-waiting dispatcher)
          {:keys [in-flight asked sent]} @(.-state dispatcher)]
      (.removeIf waiting (reify Predicate (test [_ taker] (done? taker))))
      (if (.isEmpty waiting)
        (do (remove-watch! dispatcher)
            nil)
        (let [n (min (- (.size waiting) (long asked)) (long take-max))]
          (when (and (pos? n) (< (long in-flight) (long in-flight-max)))
            (swap! (.-state dispatcher) assoc :in-flight (inc (long in-flight)), :asked (+ (long asked) n), :sent
                   (inc (long sent)), :notified? false)
            [n (inc (long sent))]))))))

(defn- end-poll!
  "Releases the reservation of a poll for `asked` jobs."
  [^Dispatcher dispatcher asked]
  (locking dispatcher
    (swap! (.-state dispatcher) #(-> %
                                     (update :in-flight dec)
                                     (update :asked - asked)))))

(defn- next-taker!
  "Dequeues the next consumer that is still waiting, or returns nil."
  ^Taker [^Dispatcher dispatcher]
  (let [taker (locking dispatcher (.pollFirst ^ArrayDeque (.-waiting dispatcher)))]
    (if (and taker (done? taker))
      (recur dispatcher)
      taker)))

(defn- hand-over!
  "Gives `job` to `taker`, or to the next consumer if it has given up. Requeues the job if there is none."
  [dispatcher job ^Taker taker]
  (if taker
    ;; Start the visibility timeout first, because completing the future may process the job synchronously.
    (do (when-let [ms (.-within-ms taker)]
          (job/start-timeout! job ms))
        (when-not (.complete ^Answer (.-out taker) job)
          (job/cancel-timeout! job)
          (recur dispatcher job (next-taker! dispatcher))))
    (job/give-back-unseen! job)))

(defn- deliver!
  "Delivers each job in its own callback, so that consumers do not block each other. Dead-letters jobs that have
  exhausted their attempts."
  [^Dispatcher dispatcher {:keys [revision results]}]
  (let [queue (.-queue dispatcher)
        jobs  (mapv #(job/job queue revision %) (:entries (first results)))
        dead? (fn [{:keys [attempt]}] (> (long attempt) (long (:attempts queue))))]
    (runner/offer-each! (:callbacks (runtime dispatcher))
                        (fn [[job taker]] (hand-over! dispatcher job taker))
                        (mapv (fn [job] [job (next-taker! dispatcher)]) (remove dead? jobs)))
    (doseq [job (filter dead? jobs)]
      (job/dead! job "On every attempt, the job was released or its process exited."))))

(defn- too-few!
  "Records that poll `number` came up short. Returns true if a consumer arrived after it and no poll is in flight."
  [^Dispatcher dispatcher ^long number]
  (let [[waiting in-flight] (locking dispatcher
                              [(vec (.toArray ^ArrayDeque (.-waiting dispatcher))) (:in-flight @(.-state dispatcher))])
        later?              (fn [^Taker taker] (<= number (.-sent taker)))]
    (doseq [^Taker taker (remove later? waiting)]
      (.complete ^CompletableFuture (.-found-empty taker) nil))
    (and (zero? (long in-flight)) (some later? waiting))))

(defn- poll-again?
  "True if another poll should be sent now. Registers the watch if the last poll did not find `enough?` jobs."
  [^Dispatcher dispatcher enough?]
  (locking dispatcher
    (let [{:keys [watch notified?]} @(.-state dispatcher)]
      (cond
        (or notified? enough?) true
        watch                  false
        :else                  (do (swap! (.-state dispatcher) assoc
                                          :watch (notifier/register! (runtime dispatcher) (:ready (.-queue dispatcher))
                                                                     false (fn [] (notify! dispatcher)))
                                          ;; Poll once more after registering.
                                          :notified? true)
                                   true)))))

(defn- closed []
  (errors/error :raft/shutdown "The store was closed."))

(defn- fail-all! [dispatcher failure]
  (when-let [taker (next-taker! dispatcher)]
    (.completeExceptionally ^Answer (.-out taker) failure)
    (recur dispatcher failure)))

(defn- failed!
  "Handles a failed poll, for example while the previous session is being cleaned up."
  [^Dispatcher dispatcher failure]
  (if (or (node/closed? (runtime dispatcher)) (= :raft/shutdown (:error (ex-data failure))))
    (fail-all! dispatcher failure)
    (do (log/debug failure "Taking jobs failed; trying again.")
        (background/later! (runtime dispatcher) retry-ms (fn [] (poll! dispatcher))))))

(defn- answered! [dispatcher [asked number] outcome failure]
  (let [failure (or failure
                    (try
                      (deliver! dispatcher outcome)
                      nil
                      (catch Throwable t t)))]
    (end-poll! dispatcher asked)
    (try
      (if failure
        (failed! dispatcher failure)
        (let [enough?  (= asked (count (:entries (first (:results outcome)))))
              unasked? (and (not enough?) (too-few! dispatcher number))]
          (when (or (poll-again? dispatcher enough?) unasked?)
            (poll! dispatcher))))
      (catch Throwable t
        (failed! dispatcher t)))))

(defn- poll!
  "Polls for the waiting consumers that are not covered yet."
  [^Dispatcher dispatcher]
  (when-let [[asked :as poll] (begin-poll! dispatcher)]
    (try
      (let [{:keys [rt ready held]} (.-queue dispatcher)]
        (.whenComplete (entries/submit! rt :take [] [[:take ready held asked]] job/background-timeout-ms)
                       (reify BiConsumer (accept [_ outcome failure] (answered! dispatcher poll outcome failure)))))
      (catch Throwable t
        (end-poll! dispatcher asked)
        (failed! dispatcher t)))))

(defn dispatcher
  "Creates the dispatcher for `queue`. Waiting consumers fail when the node closes."
  [{:keys [rt] :as queue}]
  (let [dispatcher (Dispatcher. queue (ArrayDeque.) (atom {:in-flight 0, :asked 0, :sent 0})
                                (task-queues/lane (:pool rt)))]
    (swap! (:at-close rt) conj (fn [] (fail-all! dispatcher (closed))))
    dispatcher))

(defn- enqueue! ^Taker [^Dispatcher dispatcher out within-ms]
  (locking dispatcher
    (when (>= (.size ^ArrayDeque (.-waiting dispatcher)) (long waiting-max))
      (throw (errors/error :raft/overloaded
                           (str waiting-max
                                " consumers are already waiting on this queue. Wait for some to finish, then retry.")
                           {:limit waiting-max})))
    (let [taker (Taker. out within-ms (:sent @(.-state dispatcher)) (CompletableFuture.))]
      (.add ^ArrayDeque (.-waiting dispatcher) taker)
      taker)))

(defn- unless-answered!
  "Calls `f` after `ms` unless `taker` has completed."
  [^Taker taker ms f]
  (runner/cancel-with! (.-out taker) (runner/later! ms f)))

(defn- on-timeout!
  "Completes `taker` with nil once the queue is known to be empty, or fails it after `left-ms`."
  [^Taker taker ^long left-ms]
  (let [^Answer out (.-out taker)]
    (.thenRun ^CompletableFuture (.-found-empty taker) (fn [] (.complete out nil)))
    (when-not (.isDone out)
      (unless-answered! taker (max 0 left-ms)
                        #(.completeExceptionally out
                                                 (errors/error :raft/command-timeout
                                                               "Timed out polling for a job; try again."))))))

(defn take!
  "See [[quorate.queues/take!]]."
  ^Answer [^Dispatcher dispatcher {:keys [timeout-ms within-ms]}]
  (let [rt (runtime dispatcher)]
    (when (node/closed? rt)
      (throw (closed)))
    (let [taker (enqueue! dispatcher (Answer/claim) within-ms)]
      (when timeout-ms
        (unless-answered! taker timeout-ms
                          #(on-timeout! taker (- (long (:timeout-ms (.-queue dispatcher))) (long timeout-ms)))))
      (poll! dispatcher)
      (.-out taker))))
