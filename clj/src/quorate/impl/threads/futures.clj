(ns quorate.impl.threads.futures
  "Chains Answers with Clojure functions, without wrapping failures in CompletionExceptions."
  (:import (java.util.concurrent CompletableFuture CompletionException)
           (java.util.function BiConsumer)
           (quorate.impl Answer)))

(set! *warn-on-reflection* true)

(defn completed ^Answer [x]
  (doto (Answer.) (.complete x)))

(defn failed ^Answer [failure]
  (doto (Answer.) (.completeExceptionally failure)))

(defn attempt
  "The future that `(f)` returns, or a failed one if it throws."
  ^CompletableFuture [f]
  (try (f) (catch Throwable t (failed t))))

(defn on-complete!
  "Calls `(f result failure)` when `future` completes."
  [^CompletableFuture future f]
  (.whenComplete future (reify BiConsumer
                          (accept [_ result failure]
                            (f result (if (instance? CompletionException failure) (ex-cause failure) failure))))))

(defn handle
  "A future of `(f result failure)`, which may itself return a future."
  ^Answer [future f]
  (let [out (Answer.)]
    (on-complete! future
                  (fn [result failure]
                    (try
                      (let [x (f result failure)]
                        (if (instance? CompletableFuture x)
                          (on-complete! x #(if %2 (.completeExceptionally out %2) (.complete out %1)))
                          (.complete out x)))
                      (catch Throwable t
                        (.completeExceptionally out t)))))
    out))

(defn then
  "A future of `(f result)`, which may itself return a future."
  ^Answer [future f]
  (handle future (fn [result failure] (if failure (throw failure) (f result)))))

(defn iterate!
  "Calls `(step state)`, a future of the next state, until that is `reduced`. Returns a future of the final state."
  ^Answer [step init]
  (let [out (Answer.)]
    (letfn [(continue [state failure]
              (cond
                failure          (.completeExceptionally out failure)
                (reduced? state) (.complete out @state)
                :else            (on-complete! (attempt #(step state)) continue)))]
      (continue init nil))
    out))

(defn all
  "A future of the results of `futures`."
  ^Answer [futures]
  (then (CompletableFuture/allOf (into-array CompletableFuture futures)) (fn [_] (mapv deref futures))))
