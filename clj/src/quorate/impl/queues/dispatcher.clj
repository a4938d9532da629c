(ns quorate.impl.queues.dispatcher
  "Hands the jobs of one queue to the threads of this process that wait for one. They share each take: it asks for as many jobs as there are threads for
  which no other take is on its way.

  If there are too few, a bell tells when to ask again. It is hung up before the last look, so nothing that comes in between is missed.

  A taker is told that there is no job only after a take that was sent after its call has found too few, however short its timeout."
  (:require [clojure.tools.logging :as log]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.node :as node]
            [quorate.impl.queues.entries :as entries]
            [quorate.impl.queues.job :as job]
            [quorate.impl.queues.notifier :as notifier]
            [quorate.impl.reloadable :refer [deftype-once]]
            [quorate.impl.threads.runner :as runner]
            [quorate.impl.threads.task-queues :as task-queues])
  (:import (java.util ArrayDeque)
           (java.util.concurrent CompletableFuture)
           (java.util.function BiConsumer Predicate)
           (quorate.impl Answer)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const waiting-max "Takes of one process that wait for a job." 65536)
(def ^:private ^:const take-max "Jobs that one command asks for." 1024)
(def ^:private ^:const flights-max "Takes on their way: who comes a moment late need not wait until the one before is answered." 8)
(def ^:private ^:const again-ms "The pause after a take has failed." 500)

;; `sent` takes were sent before its call. `looked` completes when a later one has found too few jobs.
(deftype-once Taker [^Answer out within-ms ^long sent ^CompletableFuture looked])

;; `waiting` are takers. `state`, an atom, has `:flights`, how many takes are on their way; `:asked`, for how many jobs; `:sent`, how many takes so far;
;; `:rung?`, something came after the last take was sent; `:bell`, the number of the bell, or nil. Both are used under the monitor of the desk.
(deftype-once Desk [queue ^ArrayDeque waiting state lane])

(defn- runtime [^Desk desk]
  (:rt (.-queue desk)))

(declare ask!)

(defn- ring! [^Desk desk]
  (when-not (:rung? @(.-state desk))
    ;; The events thread must not wait for the monitor.
    (task-queues/offer! (.-lane desk) (fn []
                                        (locking desk
                                          (swap! (.-state desk) assoc :rung? true))
                                        (ask! desk)))))

(defn- remove-bell! [^Desk desk]
  (when-let [hung (:bell @(.-state desk))]
    (swap! (.-state desk) dissoc :bell)
    (notifier/remove! (runtime desk) hung)))

(defn- gone [^Taker taker]
  (.isDone ^Answer (.-out taker)))

(defn- begin!
  "`[jobs number]`: how many jobs to ask for, and the number of that take. Nil if nobody waits, or takes for all are on their way."
  [^Desk desk]
  (locking desk
    (let [^ArrayDeque waiting (.-waiting desk)
          {:keys [flights asked sent]} @(.-state desk)]
      (.removeIf waiting (reify Predicate (test [_ taker] (gone taker))))
      (if (.isEmpty waiting)
        (do (remove-bell! desk)
            nil)
        (let [n (min (- (.size waiting) (long asked)) (long take-max))]
          (when (and (pos? n) (< (long flights) (long flights-max)))
            (swap! (.-state desk) assoc :flights (inc (long flights)), :asked (+ (long asked) n), :sent (inc (long sent)), :rung? false)
            [n (inc (long sent))]))))))

(defn- landed!
  "A take of `asked` jobs is over."
  [^Desk desk asked]
  (locking desk
    (swap! (.-state desk) #(-> %
                               (update :flights dec)
                               (update :asked - asked)))))

(defn- next-taker!
  "The next who still waits, or nil."
  ^Taker [^Desk desk]
  (let [taker (locking desk (.pollFirst ^ArrayDeque (.-waiting desk)))]
    (if (and taker (gone taker))
      (recur desk)
      taker)))

(defn- hand-over!
  "Gives `job` to `taker`; if that is nil, or waits no longer, to the next, or back to the queue."
  [desk job ^Taker taker]
  (if taker
    ;; The time runs first: completing may call a function that works on the job.
    (do (when-let [ms (.-within-ms taker)]
          (job/end-within! job ms))
        (when-not (.complete ^Answer (.-out taker) job)
          (job/forget-time! job)
          (recur desk job (next-taker! desk))))
    (job/give-back-unseen! job)))

(defn- deliver!
  "Hands out what was taken, each job in a callback of its own, so that no taker holds up the others. What was taken too often without an end is dead."
  [^Desk desk {:keys [revision results]}]
  (let [queue (.-queue desk)
        jobs  (mapv #(job/job queue revision %) (:entries (first results)))
        dead? (fn [{:keys [attempt]}] (> (long attempt) (long (:attempts queue))))]
    (runner/offer-each! (:callbacks (runtime desk))
                        (fn [[job taker]] (hand-over! desk job taker))
                        (mapv (fn [job] [job (next-taker! desk)]) (remove dead? jobs)))
    (doseq [job (filter dead? jobs)]
      (job/dead! job "It was given back, or its process ended, at each attempt."))))

(defn- too-few!
  "The take `number` has found too few jobs. Returns whether somebody came after it was sent, and no other take is on its way."
  [^Desk desk ^long number]
  (let [[waiting flights] (locking desk [(vec (.toArray ^ArrayDeque (.-waiting desk))) (:flights @(.-state desk))])
        later?            (fn [^Taker taker] (<= number (.-sent taker)))]
    (doseq [^Taker taker (remove later? waiting)]
      (.complete ^CompletableFuture (.-looked taker) nil))
    (and (zero? (long flights)) (some later? waiting))))

(defn- again?
  "Whether to ask again now, after a take that found `enough?` jobs or not."
  [^Desk desk enough?]
  (locking desk
    (let [{:keys [bell rung?]} @(.-state desk)]
      (cond
        (or rung? enough?) true
        bell               false
        :else              (do (swap! (.-state desk) assoc
                                      :bell (notifier/hang! (runtime desk) (:ready (.-queue desk)) false (fn [] (ring! desk)))
                                      ;; Another take must begin after this.
                                      :rung? true)
                               true)))))

(defn- closed []
  (errors/error :raft/shutdown "The store was closed."))

(defn- fail-all! [desk failure]
  (when-let [taker (next-taker! desk)]
    (.completeExceptionally ^Answer (.-out taker) failure)
    (recur desk failure)))

(defn- failed!
  "Nothing was taken: this process's former session is still ending, for example."
  [^Desk desk failure]
  (if (or (node/closed? (runtime desk)) (= :raft/shutdown (:error (ex-data failure))))
    (fail-all! desk failure)
    (do (log/debug failure "Taking jobs failed; trying again.")
        (runner/later! again-ms (fn [] (ask! desk))))))

(defn- answered! [desk [asked number] outcome failure]
  (let [failure (or failure
                    (try
                      (deliver! desk outcome)
                      nil
                      (catch Throwable t t)))]
    (landed! desk asked)
    (try
      (if failure
        (failed! desk failure)
        (let [enough?  (= asked (count (:entries (first (:results outcome)))))
              unasked? (and (not enough?) (too-few! desk number))]
          (when (or (again? desk enough?) unasked?)
            (ask! desk))))
      (catch Throwable t
        (failed! desk t)))))

(defn- ask!
  "Takes as many jobs as are waited for, unless that is under way."
  [^Desk desk]
  (when-let [[asked :as flight] (begin! desk)]
    (try
      (let [{:keys [rt ready held]} (.-queue desk)]
        (.whenComplete (entries/submit! rt :take [] [[:take ready held asked]] job/decided-ms)
                       (reify BiConsumer (accept [_ outcome failure] (answered! desk flight outcome failure)))))
      (catch Throwable t
        (landed! desk asked)
        (failed! desk t)))))

(defn desk
  "The desk of `queue`. Who waits there fails when the node is closed."
  [{:keys [rt] :as queue}]
  (let [desk (Desk. queue (ArrayDeque.) (atom {:flights 0, :asked 0, :sent 0}) (task-queues/lane (:pool rt)))]
    (swap! (:at-close rt) conj (fn [] (fail-all! desk (closed))))
    desk))

(defn- line-up! ^Taker [^Desk desk out within-ms]
  (locking desk
    (when (>= (.size ^ArrayDeque (.-waiting desk)) (long waiting-max))
      (throw (errors/error :raft/overloaded (str waiting-max " threads wait for jobs of this queue already. Wait for some to finish, then retry.")
                           {:limit waiting-max})))
    (let [taker (Taker. out within-ms (:sent @(.-state desk)) (CompletableFuture.))]
      (.add ^ArrayDeque (.-waiting desk) taker)
      taker)))

(defn- unless-answered!
  "Calls `f` after `ms`, unless `taker` has its answer by then."
  [^Taker taker ms f]
  (let [timer (runner/later! ms f)]
    (.whenComplete ^Answer (.-out taker) (reify BiConsumer (accept [_ _ _] (.cancel timer false))))))

(defn- time-is-over!
  "Answers nil as soon as the queue is known to have no job for `taker`. Fails if that is still unknown after `left-ms`."
  [^Taker taker ^long left-ms]
  (let [^Answer out (.-out taker)]
    (.thenRun ^CompletableFuture (.-looked taker) (fn [] (.complete out nil)))
    (when-not (.isDone out)
      (unless-answered! taker (max 0 left-ms)
                        #(.completeExceptionally out (errors/error :raft/command-timeout "The cluster did not tell in time whether there is a job; try again."))))))

(defn take!
  "See [[quorate.queues/take!]]."
  ^Answer [^Desk desk {:keys [timeout-ms within-ms]}]
  (let [rt (runtime desk)]
    (when (node/closed? rt)
      (throw (closed)))
    (let [taker (line-up! desk (Answer/claim) within-ms)]
      (when timeout-ms
        (unless-answered! taker timeout-ms #(time-is-over! taker (- (long (:timeout-ms (.-queue desk))) (long timeout-ms)))))
      (ask! desk)
      (.-out taker))))
