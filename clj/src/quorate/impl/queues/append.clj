(ns quorate.impl.queues.append
  "Appends to a queue or log, waiting for capacity up to the timeout if it is full."
  (:require [quorate.impl.codec.errors :as errors]
            [quorate.impl.data.transaction :as transaction]
            [quorate.impl.node :as node]
            [quorate.impl.queues.backpressure :as backpressure]
            [quorate.impl.queues.entries :as entries]
            [quorate.impl.threads.background :as background]
            [quorate.impl.threads.runner :as runner])
  (:import (java.util.concurrent CompletableFuture)
           (java.util.function BiConsumer)
           (quorate.impl Answer)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(defn full
  "The `:queues/full` error. `what` is \"queue\" or \"log\"."
  [what target-name data]
  (errors/error :queues/full
                (str "The " what " " (pr-str target-name) " is full, so nothing was written. "
                     (if-let [slowest (:slowest data)]
                       (str "Its slowest reader, " (pr-str slowest) ", is " (:behind data)
                            " entries behind; if it is no longer used, remove it with forget!.")
                       "Consume entries faster or raise its :limit."))
                (assoc data :name target-name)))

;; An append request is a map:
;;     :writes     the encoded writes
;;     :limits     returns the current capacity guards
;;     :check      for deduplication: nil or `[[:absent k] f]`, where `(f)` is the result if k exists
;;     :there?     returns whether k exists on the local replica
;;     :result     maps the outcome to the result
;;     :why-full   returns the error to raise on timeout

(defn- attempt!
  "Submits the request once. Completes `out`, or calls `(on-full seen)`; see [[backpressure/seen]]."
  [rt backpressure timeout-ms {:keys [writes limits check result]} ^Answer out on-full]
  (try
    (let [seen   (backpressure/seen backpressure)
          guards (into (if check [(first check)] []) (limits))]
      (.whenComplete (entries/submit! rt :append guards writes timeout-ms)
                     (reify BiConsumer
                       (accept [_ outcome failure]
                         (try
                           (cond failure                                   (.completeExceptionally out failure)
                                 (:succeeded? outcome)                     (.complete out (result outcome))
                                 (and check (= 0 (:failed-guard outcome))) (.complete out ((second check)))
                                 :else                                     (on-full seen))
                           (catch Throwable t
                             (.completeExceptionally out t)))))))
    (catch Throwable t
      (.completeExceptionally out t))))

(defn- limited!
  "Appends subject to a limit. No attempt starts after `timeout-ms`, but one in flight may take that long again,
  because its outcome must be known before reporting that nothing was written."
  ^Answer [rt backpressure timeout-ms {:keys [why-full] :as request}]
  (let [out   (node/answer rt)
        phase (atom :waiting) ; or :in-flight or :late
        full! (fn [] (.completeExceptionally out (try (why-full) (catch Throwable t t))))
        retry (fn retry []
                (when (and (not (.isDone out)) (compare-and-set! phase :waiting :in-flight))
                  (attempt! rt backpressure timeout-ms request out
                            (fn [seen]
                              (if (compare-and-set! phase :in-flight :waiting)
                                (do (backpressure/wait! backpressure seen retry)
                                    (when (.isDone out) (backpressure/leave! backpressure retry)))
                                ;; `why-full` may block on a read, so leave the callback thread.
                                (runner/later! 0 full!))))))]
    (retry)
    (let [timer (background/later! rt timeout-ms (fn []
                                                   (when (= :waiting (first (reset-vals! phase :late)))
                                                     (full!))))]
      (.whenComplete out (reify BiConsumer
                           (accept [_ _ _]
                             (.cancel ^CompletableFuture timer false)
                             (backpressure/leave! backpressure retry)))))
    out))

(defn- plain!
  "Appends without a limit."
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
  "Enlists the request in the transaction `t`, which fails if the target is full."
  [t rt {:keys [writes limits check there? why-full]}]
  (let [retry (fn [_] nil)]
    (if (and check (there?))
      (transaction/join! t rt {:guards [(into [:exists] (rest (first check)))], :refused retry})
      (do (when check
            (transaction/join! t rt {:guards [(first check)], :refused retry}))
          (transaction/join! t rt {:guards (limits), :writes writes, :refused (fn [_] (throw (why-full)))})))))

(defn add!
  "Submits an append request. Returns a CompletableFuture of its result, or nil in a transaction."
  ^Answer [rt backpressure timeout-ms request]
  (if-let [t (transaction/running-here)]
    (join! t rt request)
    (if (seq ((:limits request)))
      (limited! rt backpressure timeout-ms request)
      (plain! rt timeout-ms request))))
