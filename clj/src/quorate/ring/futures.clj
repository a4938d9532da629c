(ns quorate.ring.futures
  "Helpers for CompletableFutures and their threads."
  (:import (java.util.concurrent CompletableFuture ThreadFactory)
           (java.util.concurrent.atomic AtomicLong)
           (java.util.function Function)))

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

(defn daemon-threads
  "A factory of daemon threads named `quorate-NAME-1` and so on."
  ^ThreadFactory [thread-name]
  (let [number (AtomicLong.)]
    (reify ThreadFactory
      (newThread [_ task]
        (doto (Thread. task (str "quorate-" thread-name "-" (.incrementAndGet number)))
          (.setDaemon true))))))
