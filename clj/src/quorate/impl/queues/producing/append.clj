(ns quorate.impl.queues.producing.append
  "Appends to a queue or log, waiting for capacity up to the timeout if it is full."
  (:require [quorate.impl.codec.errors :as errors]
            [quorate.impl.data.transaction :as transaction]
            [quorate.impl.futures :as futures]
            [quorate.impl.node :as node]
            [quorate.impl.queues.producing.backpressure :as backpressure]
            [quorate.impl.queues.storage.entries :as entries]
            [quorate.impl.threads.background :as background]
            [quorate.impl.threads.runner :as runner])
  (:import (quorate.impl Answer)))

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
;;     :writes       the encoded writes
;;     :result       maps the outcome to the result
;;     :why-full     returns the error to raise on timeout; may block
;;     :subscribe!   see [[backpressure/wait!]]
;;     :while        optional: a grant that fences the write

(defn- attempt!
  "Submits the request once. Completes `out`, or calls `(on-full seen)`; see [[backpressure/seen]]."
  [{:keys [rt] :as target} timeout-ms {:keys [writes result] :as request} ^Answer out on-full]
  (let [seen (backpressure/seen target)]
    (futures/on-complete! (entries/submit! rt :append [] writes timeout-ms (:while request))
                          (fn [outcome failure]
                            (try
                              (cond failure               (.completeExceptionally out failure)
                                    (:succeeded? outcome) (.complete out (result outcome))
                                    :else                 (on-full seen))
                              (catch Throwable t
                                (.completeExceptionally out t)))))))

(defn- await-capacity!
  "Retries a refused request. No attempt starts after `left-ms`, but one in flight may finish, because its outcome must
  be known before reporting that nothing was written."
  [{:keys [rt] :as target} timeout-ms left-ms {:keys [why-full subscribe!] :as request} ^Answer out seen]
  (let [phase (atom :in-flight)] ; or :waiting or :late
    (letfn [(full! []
              (.completeExceptionally out (if (node/closed? rt)
                                            (node/closed-error rt)
                                            (try (why-full) (catch Throwable t t)))))
            (park! [seen]
              (if (compare-and-set! phase :in-flight :waiting)
                (do (backpressure/wait! target subscribe! seen retry)
                    (when (.isDone out) (backpressure/leave! target retry false)))
                ;; `why-full` may block on a read, so leave the callback thread.
                (background/later! rt 0 full!)))
            (retry []
              (when (and (not (.isDone out)) (compare-and-set! phase :waiting :in-flight))
                (try
                  (attempt! target timeout-ms request out park!)
                  (catch Throwable t
                    (.completeExceptionally out t)))))]
      (runner/cancel-with! out (background/later! rt left-ms #(when (= :waiting (first (reset-vals! phase :late)))
                                                                (full!))))
      (futures/on-complete! out (fn [_ failure] (backpressure/leave! target retry (nil? failure))))
      (park! seen))))

(defn add!
  "Submits an append request to `target`; see `catalog/target`. Returns a CompletableFuture of its result. In a
  transaction it returns nil, and the transaction fails if the target is full."
  ^Answer [{:keys [rt] :as target} timeout-ms {:keys [writes why-full] :as request}]
  (if-let [t (transaction/running-here)]
    (entries/join! t rt (:while request) {:writes writes, :refused (fn [_] (throw (why-full)))})
    (let [out   (node/answer rt)
          start (System/nanoTime)]
      (attempt! target timeout-ms request out
                (fn [seen]
                  (let [left-ms (- (long timeout-ms) (quot (- (System/nanoTime) start) 1000000))]
                    (await-capacity! target timeout-ms (max 0 left-ms) request out seen))))
      out)))
