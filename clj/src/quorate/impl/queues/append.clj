(ns quorate.impl.queues.append
  "Adding an entry to a queue or a log that may be full. Then the write waits for room, until its time is up."
  (:require [quorate.impl.codec.errors :as errors]
            [quorate.impl.data.transaction :as transaction]
            [quorate.impl.node :as node]
            [quorate.impl.queues.backpressure :as backpressure]
            [quorate.impl.queues.entries :as entries]
            [quorate.impl.threads.runner :as runner])
  (:import (java.util.concurrent CompletableFuture)
           (java.util.function BiConsumer)
           (quorate.impl Answer)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(defn full
  "The ex-info for a write that found no room. `what` is \"queue\" or \"log\"."
  [what place-name data]
  (errors/error :queues/full
                (str "The " what " " (pr-str place-name) " was full all the time, so nothing was written. "
                     (if-let [slowest (:slowest data)]
                       (str "Its slowest reader, " (pr-str slowest) ", is " (:behind data) " entries behind; if it is gone for good, use forget!.")
                       "Let more be taken out, or raise its :limit."))
                (assoc data :name place-name)))

;; An addition: `:writes`; `:limits`, a function that returns guards, which may change; `:check`, nil or `[[:absent k] f]`, where `(f)` is the result if
;; the key is there, and `:there?`, a function that tells whether this process has it; `:result`, a function of the outcome; `:why-full`, one that returns the ex-info when the time is up.

(defn- attempt!
  "Submits the addition once. Completes `out`, or calls `(no-room seen)`, see [[backpressure/seen]]."
  [rt room timeout-ms {:keys [writes limits check result]} ^Answer out no-room]
  (try
    (let [seen   (backpressure/seen room)
          guards (into (if check [(first check)] []) (limits))]
      (.whenComplete (entries/submit! rt :append guards writes timeout-ms)
                     (reify BiConsumer
                       (accept [_ outcome failure]
                         (try
                           (cond failure                                   (.completeExceptionally out failure)
                                 (:succeeded? outcome)                     (.complete out (result outcome))
                                 (and check (= 0 (:failed-guard outcome))) (.complete out ((second check)))
                                 :else                                     (no-room seen))
                           (catch Throwable t
                             (.completeExceptionally out t)))))))
    (catch Throwable t
      (.completeExceptionally out t))))

(defn- limited!
  "An addition that may have to wait. No attempt begins after `timeout-ms`, and each waits that long for its answer: while one is on its way, nobody can say
  that nothing was written."
  ^Answer [rt room timeout-ms {:keys [why-full] :as addition}]
  (let [out   (node/answer rt)
        phase (atom :waiting) ; or :flying, or :late
        full! (fn [] (.completeExceptionally out (try (why-full) (catch Throwable t t))))
        again (fn again []
                (when (and (not (.isDone out)) (compare-and-set! phase :waiting :flying))
                  (attempt! rt room timeout-ms addition out
                            (fn [seen]
                              (if (compare-and-set! phase :flying :waiting)
                                (do (backpressure/wait! room seen again)
                                    (when (.isDone out) (backpressure/leave! room again)))
                                ;; Not on this thread, which answers: `why-full` may wait for a read.
                                (runner/later! 0 full!))))))]
    (again)
    (let [timer (runner/later! timeout-ms (fn []
                                            (when (= :waiting (first (reset-vals! phase :late)))
                                              (full!))))]
      (.whenComplete out (reify BiConsumer
                           (accept [_ _ _]
                             (.cancel ^CompletableFuture timer false)
                             (backpressure/leave! room again)))))
    out))

(defn- plain!
  "An addition that never waits."
  ^Answer [rt timeout-ms {:keys [writes check result]}]
  (let [out (node/answer rt)]
    (.whenComplete (entries/submit! rt :append (if check [(first check)] []) writes timeout-ms)
                   (reify BiConsumer
                     (accept [_ outcome failure]
                       (cond
                         failure               (.completeExceptionally out failure)
                         (:succeeded? outcome) (.complete out (result outcome))
                         :else                 (.complete out ((second check)))))))
    out))

(defn- join!
  "Makes the addition a part of the transaction `t`. If there is no room, the transaction fails."
  [t rt {:keys [writes limits check there? why-full]}]
  (let [again (fn [_] nil)]
    (if (and check (there?))
      (transaction/join! t rt {:guards [(into [:exists] (rest (first check)))], :refused again})
      (do (when check
            (transaction/join! t rt {:guards [(first check)], :refused again}))
          (transaction/join! t rt {:guards (limits), :writes writes, :refused (fn [_] (throw (why-full)))})))))

(defn add!
  "Submits an addition. Returns a CompletableFuture of its result; nil in a transaction."
  ^Answer [rt room timeout-ms addition]
  (if-let [t (transaction/running-here)]
    (join! t rt addition)
    (if (seq ((:limits addition)))
      (limited! rt room timeout-ms addition)
      (plain! rt timeout-ms addition))))
