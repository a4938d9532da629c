(ns quorate.impl.config.from-java
  "Converts maps from Java, Kotlin and Scala, which use strings in place of keywords."
  (:import (java.util Map)))

(set! *warn-on-reflection* true)

(defn clojure-map
  "Converts the java.util.Map `m` to a Clojure map; Clojure maps are returned unchanged. String keys become keywords.
  So do string values if their predicate in `meanings`, a map from key to `[description predicate]`, is a set."
  ([m] (clojure-map nil m))
  ([meanings ^Map m]
   (if (map? m)
     m
     (into {}
           (map (fn [[k v]]
                  (let [k       (if (string? k) (keyword k) k)
                        [_ ok?] (get meanings k)]
                    [k (if (and (string? v) (set? ok?)) (keyword v) v)])))
           m))))
