(ns quorate.impl.queues.consuming.selector
  "Takes jobs from several queues, in strict or weighted order.

  A consumer polls one queue at a time, so it never claims more than one job. A *round* polls each queue at most once,
  and passes over those that have come up empty and not changed since. After a round without a job, the consumer parks.
  Each arrival wakes one parked consumer, and so does each job that is found, because a single event may stand for many
  jobs, as when a queue is resumed."
  (:require [quorate.impl.codec.errors :as errors]
            [quorate.impl.futures :as futures]
            [quorate.impl.node :as node]
            [quorate.impl.node.claims :as claims]
            [quorate.impl.queues.active :as active]
            [quorate.impl.queues.consuming.arrivals :as arrivals]
            [quorate.impl.queues.consuming.dispatcher :as dispatcher]
            [quorate.impl.queues.consuming.job :as job]
            [quorate.impl.queues.storage.notifier :as notifier]
            [quorate.impl.threads.background :as background]
            [quorate.impl.threads.runner :as runner]
            [quorate.impl.threads.task-queues :as task-queues])
  (:import (java.util Queue)
           (java.util.concurrent ConcurrentLinkedQueue)
           (java.util.concurrent.atomic AtomicBoolean AtomicLong AtomicReference)
           (quorate.impl Answer Handover)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const withheld-ms "Interval for polling a queue that withholds jobs to isolate one." 250)
(def ^:private ^:const gate-ms "Interval for asking a closed gate again." 50)

;; A *source* is a `:queue` with:
;;     :gate        nil, or a function that returns a future of whether the queue may be polled now
;;     :changes     counts the events that may have made a job available
;;     :empty-at    that count before the last poll that came up empty
;;     :ticket      see [[arrivals/polled!]]
;;     :recheck?    a timer will wake a consumer
;; A selector's `:wakeups` counts the calls of [[wake!]], so that a consumer that is about to park misses none.

(declare round!)

(defn- resume! [{:keys [rt lane] :as selector} {:keys [^Answer out] :as consumer}]
  (when-not (= :taken (task-queues/offer! lane #(round! selector consumer)))
    (.completeExceptionally out (node/closed-error rt))))

(defn- wake!
  "Never blocks, since the events thread calls it."
  [{:keys [^AtomicLong wakeups ^Queue parked] :as selector}]
  (.incrementAndGet wakeups)
  (some->> (.poll parked) (resume! selector)))

(defn- park! [{:keys [rt ^AtomicLong wakeups ^Queue parked] :as selector} {:keys [^Answer out expired] :as consumer}
              ^long seen]
  (.add parked consumer)
  (cond
    (node/closed? rt) (.completeExceptionally out (node/closed-error rt))

    (and (or (not= seen (.get wakeups)) @expired (.isDone out)) (.remove parked consumer))
    (resume! selector consumer)))

(defn- recheck! [{:keys [rt] :as selector} {:keys [^AtomicBoolean recheck?]} ms]
  (when (and (not (node/closed? rt)) (.compareAndSet recheck? false true))
    (background/later! rt ms #(do (.set recheck? false) (wake! selector)))))

;; ------------------------------------------------------------------------------------------------------ polling

(defn- changed? [{:keys [^AtomicLong changes ^AtomicLong empty-at]}]
  (not= (.get changes) (.get empty-at)))

(defn- poll!
  "A future of a job from `source`, or of nil."
  [selector {:keys [queue arrivals ^AtomicLong changes ^AtomicLong empty-at ^AtomicReference ticket] :as source}
   {:keys [^Answer out opts polling]}]
  (let [before (.get changes)
        prompt (.getAndSet ticket nil)
        poll   (reset! polling (dispatcher/poll-once! queue opts))]
    (when (.isDone out)
      (.complete ^Answer poll nil))
    (futures/then poll (fn [result]
                         (case (if (job/job? result) :job result)
                           :job      (do (arrivals/polled! arrivals prompt true) result)
                           :empty    (do (arrivals/polled! arrivals prompt false) (.set empty-at before) nil)
                           :withheld (do (recheck! selector source withheld-ms) nil)
                           nil       nil)))))

(defn- poll-if-open! [selector {:keys [gate] :as source} consumer]
  (if gate
    (futures/then (gate) #(if % (poll! selector source consumer) (do (recheck! selector source gate-ms) nil)))
    (poll! selector source consumer)))

(defn- in-order
  "Sorting by exponentially distributed keys puts each source first, among any subset, in proportion to its weight."
  [{:keys [sources weights]}]
  (if weights
    (->> (mapv (fn [source weight] [(/ (Math/log (- 1.0 (Math/random))) (- (double weight))) source]) sources weights)
         (sort-by first)
         (map second))
    sources))

(defn- round! [{:keys [^AtomicLong wakeups] :as selector} {:keys [^Answer out expired] :as consumer}]
  (let [seen  (.get wakeups)
        last? @expired]
    (letfn [(continue [sources]
              (let [[source & others] (drop-while (complement changed?) sources)]
                (cond
                  ;; Another consumer inherits the wakeup that this one may have had.
                  (.isDone out) (wake! selector)
                  source        (futures/on-complete! (futures/attempt #(poll-if-open! selector source consumer))
                                                      #(polled others %1 %2))
                  last?         (.complete out nil)
                  :else         (park! selector consumer seen))))
            (polled [others job failure]
              (if (or job failure)
                (do (wake! selector)
                    (cond
                      failure                   (.completeExceptionally out failure)
                      (not (.complete out job)) (job/finish! job job/release)))
                (continue others)))]
      (continue (in-order selector)))))

;; ---------------------------------------------------------------------------------------------------- lifecycle

(defn close!
  "Frees a selector that has no consumers left."
  [{:keys [rt id watches]}]
  (active/remove! rt id)
  (run! #(notifier/remove! rt %) (first (reset-vals! watches []))))

(defn- watch! [selector {:keys [queue arrivals ^AtomicLong changes ^AtomicReference ticket]}]
  (arrivals/watch! arrivals queue #(do (.set ticket %) (wake! selector)) #(.incrementAndGet changes)))

(defn open
  "A selector of `queues`, which are of one node. `weights` and `gates` are nil, or have an element for each queue."
  [[{:keys [rt]} :as queues] weights gates]
  (let [parked   (ConcurrentLinkedQueue.)
        source   (fn [queue gate]
                   {:queue queue, :gate gate, :arrivals (arrivals/arrivals), :changes (AtomicLong. 1)
                    :empty-at (AtomicLong.), :ticket (AtomicReference.), :recheck? (AtomicBoolean.)})
        selector {:rt rt, :id (Object.), :sources (mapv source queues (or gates (repeat nil))), :weights weights
                  :parked parked, :wakeups (AtomicLong.), :watches (atom [])
                  :lane (task-queues/lane (:pool rt) Integer/MAX_VALUE)}
        fail!    #(.completeExceptionally ^Answer (:out %) (node/closed-error rt))]
    (when (node/closed? rt)
      (throw (node/closed-error rt)))
    (try
      (active/intern! rt (:id selector) (constantly {:close! #(runner/offer-each! (:callbacks rt) fail! (vec parked))}))
      (run! #(swap! (:watches selector) conj (watch! selector %)) (:sources selector))
      selector
      (catch Throwable t
        (close! selector)
        (throw t)))))

(defn settled!
  "Makes the next round poll `queue`. Settling a job may free another, whose event would come too late."
  [{:keys [sources]} queue]
  (doseq [source sources, :when (identical? queue (:queue source))]
    (.incrementAndGet ^AtomicLong (:changes source))))

;; ------------------------------------------------------------------------------------------------------- taking

(defn- expire!
  "Ends the wait after one more round, or fails it if the cluster does not answer."
  [{:keys [^Queue parked sources] :as selector} {:keys [^Answer out expired] :as consumer}]
  (reset! expired true)
  (runner/cancel-with! out (runner/later! (:timeout-ms (:queue (first sources)))
                                          #(.completeExceptionally out (errors/error
                                                                        :raft/command-timeout
                                                                        "Timed out polling for a job; try again."))))
  (when (.remove parked consumer)
    (round! selector consumer)))

(defn take!
  "Completes `out` with the next job, and returns it. `opts` are those of [[dispatcher/take!]]."
  ^Answer [{:keys [^Queue parked] :as selector} ^Answer out {:keys [timeout-ms] :as opts}]
  (let [consumer {:out out, :opts opts, :expired (atom false), :polling (atom nil)}]
    (futures/on-complete! out (fn [job _]
                                (when-not job
                                  (.remove parked consumer)
                                  (some-> ^Answer @(:polling consumer) (.complete nil)))))
    (round! selector consumer)
    (when timeout-ms
      (runner/cancel-with! out (runner/later! timeout-ms #(expire! selector consumer))))
    out))

(defn take-any!
  "Like [[dispatcher/take!]], for a vector of queues and optionally their `:weights`."
  ^Answer [queues opts]
  (let [selector (open queues (:weights opts) nil)
        out      (Answer/claim)
        handover (claims/handover (:rt selector) out
                                  {:kind :queue, :name (mapv :name queues), :received! job/taken-here!}
                                  #(job/finish! % job/release))]
    (futures/on-complete! out (fn [_ _] (close! selector)))
    (take! selector out opts)
    (.claim ^Handover handover)))
