(ns quorate.ring.futures
  "CompletableFutures with Clojure's functions."
  (:import (java.util.concurrent CompletableFuture)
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

(defn done
  "A future that has `value` already."
  ^CompletableFuture [value]
  (CompletableFuture/completedFuture value))
