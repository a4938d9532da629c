(ns quorate.impl.futures
  "Chains CompletableFutures with Clojure functions, for the library and the server.

  A function always gets the failure itself, never a CompletionException around it. The [[Answer]]s that are returned
  also fail with the failure itself, so they can be handed to programs."
  (:import (java.util.concurrent CompletableFuture CompletionException ScheduledThreadPoolExecutor ThreadFactory
                                 TimeUnit TimeoutException)
           (java.util.function BiConsumer Function)
           (quorate.impl Answer)))

(set! *warn-on-reflection* true)

(defn done
  "A completed future."
  ^Answer [x]
  (doto (Answer.) (.complete x)))

(defn failed ^Answer [failure]
  (doto (Answer.) (.completeExceptionally failure)))

(defn attempt
  "The future that `(f)` returns, or a failed one if it throws."
  ^CompletableFuture [f]
  (try (f) (catch Throwable t (failed t))))

;; ----------------------------------------------------------------------------------------------------- chaining

(defn- unwrapped [thrown]
  (or (when (instance? CompletionException thrown) (ex-cause thrown)) thrown))

(defmacro ^:private when-complete
  "Saves every request the closure that [[on-complete!]] would need."
  [future [result failure] & body]
  `(.whenComplete ~future (reify BiConsumer
                            (accept [~'_ ~result thrown#]
                              (let [~failure (unwrapped thrown#)]
                                ~@body)))))

(defn on-complete!
  "Calls `(f result failure)` when `future` completes. Returns a future that completes like it, after that call."
  ^CompletableFuture [^CompletableFuture future f]
  (when-complete future [result failure] (f result failure)))

(defn relay!
  "Completes `out` as `future` completes."
  [^CompletableFuture future ^CompletableFuture out]
  (when-complete future [result failure]
    (if failure (.completeExceptionally out failure) (.complete out result))))

(defmacro ^:private settle! [out expression]
  `(try
     (let [x# ~expression]
       (if (instance? CompletableFuture x#) (relay! x# ~out) (.complete ~out x#)))
     (catch Throwable t#
       (.completeExceptionally ~out t#))))

(defn handle
  "A future of `(f result failure)`, which may itself return a future."
  ^Answer [^CompletableFuture future f]
  (let [out (Answer.)]
    (when-complete future [result failure] (settle! out (f result failure)))
    out))

(defn then
  "A future of `(f result)`, which may itself return a future."
  ^Answer [^CompletableFuture future f]
  (let [out (Answer.)]
    (when-complete future [result failure]
      (if failure (.completeExceptionally out failure) (settle! out (f result))))
    out))

(defn then-compose
  "The future that `(f result)` returns. Unlike with [[then]], a long recursion needs no stack when it completes, but
  Java code sees its failure in a CompletionException."
  ^CompletableFuture [^CompletableFuture future f]
  (^[Function] CompletableFuture/.thenCompose future f))

(defn otherwise
  "`future`, or a future of the value `(f failure)` if it fails."
  ^CompletableFuture [^CompletableFuture future f]
  (.exceptionally future #(f (unwrapped %))))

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
  "A future of the results of `futures`, once all have ended."
  ^Answer [futures]
  (then (CompletableFuture/allOf (into-array CompletableFuture futures)) (fn [_] (mapv deref futures))))

;; ----------------------------------------------------------------------------------------------------- timeouts

(defn daemon-threads
  "A factory of daemon threads named `quorate-NAME-1` and so on."
  ^ThreadFactory [thread-name]
  (-> (Thread/ofPlatform) .daemon (.name (str "quorate-" thread-name "-") 1) .factory))

(def ^:private ^ScheduledThreadPoolExecutor timer
  "Its thread ends when idle. The one behind `orTimeout` never does, and would pin an application's class loader."
  (doto (ScheduledThreadPoolExecutor. 1 (daemon-threads "timeouts"))
    (.setRemoveOnCancelPolicy true)
    (.setKeepAliveTime 1 TimeUnit/SECONDS)
    (.allowCoreThreadTimeOut true)))

(defn- unless-done [^CompletableFuture future ms ^Runnable action]
  (when-not (.isDone future)
    (let [task (.schedule timer action (long ms) TimeUnit/MILLISECONDS)]
      (when-complete future [_ _] (.cancel task false))))
  future)

(defn fail-after
  "Returns `future`, and fails it with a TimeoutException if it is still pending after `ms`. One thread does that for
  the whole JVM, so what depends on `future` must not block."
  ^CompletableFuture [^CompletableFuture future ms]
  (unless-done future ms #(.completeExceptionally future (TimeoutException.))))

(defn complete-after
  "Like [[fail-after]], but completes `future` with `value`."
  ^CompletableFuture [^CompletableFuture future value ms]
  (unless-done future ms #(.complete future value)))
