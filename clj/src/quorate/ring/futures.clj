(ns quorate.ring.futures
  "Helpers for CompletableFutures and their threads."
  (:import (java.util.concurrent CompletableFuture ScheduledThreadPoolExecutor ThreadFactory TimeUnit
                                 TimeoutException)
           (java.util.concurrent.atomic AtomicLong)
           (java.util.function BiConsumer Function)))

(set! *warn-on-reflection* true)

(defn then
  "The future of `(f value)`."
  ^CompletableFuture [^CompletableFuture future f]
  (.thenApply future (reify Function (apply [_ value] (f value)))))

(defn then-compose
  "The future that `(f value)` returns."
  ^CompletableFuture [^CompletableFuture future f]
  (.thenCompose future (reify Function (apply [_ value] (f value)))))

(defn otherwise
  "`future`, or the future of `(f thrown)` if it fails."
  ^CompletableFuture [^CompletableFuture future f]
  (.exceptionally future (reify Function (apply [_ thrown] (f thrown)))))

(defn done
  "A completed future."
  ^CompletableFuture [value]
  (CompletableFuture/completedFuture value))

(defn all
  "The future of the values of `futures`, once all have ended."
  ^CompletableFuture [futures]
  (then (CompletableFuture/allOf (into-array CompletableFuture futures)) (fn [_] (mapv deref futures))))

(defn daemon-threads
  "A factory of daemon threads named `quorate-NAME-1` and so on."
  ^ThreadFactory [thread-name]
  (let [number (AtomicLong.)]
    (reify ThreadFactory
      (newThread [_ task]
        (doto (Thread. task (str "quorate-" thread-name "-" (.incrementAndGet number)))
          (.setDaemon true))))))

(def ^:private ^ScheduledThreadPoolExecutor timer
  "Its thread ends when idle. The one behind `orTimeout` never does, and would pin an application's class loader."
  (doto (ScheduledThreadPoolExecutor. 1 (daemon-threads "http-timer"))
    (.setRemoveOnCancelPolicy true)
    (.setKeepAliveTime 1 TimeUnit/SECONDS)
    (.allowCoreThreadTimeOut true)))

(defn- unless-done [^CompletableFuture future ms ^Runnable action]
  (when-not (.isDone future)
    (let [task (.schedule timer action (long ms) TimeUnit/MILLISECONDS)]
      (.whenComplete future (reify BiConsumer (accept [_ _ _] (.cancel task false))))))
  future)

(defn fail-after
  "Returns `future`, and fails it with a TimeoutException if it is still pending after `ms`."
  ^CompletableFuture [^CompletableFuture future ms]
  (unless-done future ms #(.completeExceptionally future (TimeoutException.))))

(defn complete-after
  "Returns `future`, and completes it with `value` if it is still pending after `ms`."
  ^CompletableFuture [^CompletableFuture future value ms]
  (unless-done future ms #(.complete future value)))
