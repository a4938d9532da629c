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

(defn otherwise
  "`future`, or the future of `(f thrown)` if it fails."
  ^CompletableFuture [^CompletableFuture future f]
  (.exceptionally future (reify Function (apply [_ thrown] (f thrown)))))

(defn done
  "A future that has `value` already."
  ^CompletableFuture [value]
  (CompletableFuture/completedFuture value))
