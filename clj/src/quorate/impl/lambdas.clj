(ns quorate.impl.lambdas
  "Clojure functions as Java's functional interfaces, which Clojure 1.11 does not convert by itself."
  (:import (java.util.concurrent ThreadFactory)
           (java.util.function BiConsumer Function Predicate)))

(set! *warn-on-reflection* true)

(defn function ^Function [f]
  (reify Function (apply [_ x] (f x))))

(defn predicate ^Predicate [f]
  (reify Predicate (test [_ x] (boolean (f x)))))

(defn bi-consumer ^BiConsumer [f]
  (reify BiConsumer (accept [_ x y] (f x y))))

(defn thread-factory ^ThreadFactory [f]
  (reify ThreadFactory (newThread [_ task] (f task))))
