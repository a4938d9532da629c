(ns quorate.impl.testing.reordered
  "Reverses the iteration order of unsorted maps and sets while preserving equality. Real replicas can see different
  orders, because small maps keep insertion order."
  (:import (clojure.lang IPersistentMap IPersistentSet PersistentArrayMap PersistentHashSet PersistentQueue)
           (java.lang.reflect Constructor)
           (quorate.impl UnknownRecord)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const ordered-max
  "Larger collections are not reordered, because ordered ones have linear lookup time."
  1000)

(defn- ordered-map
  "An array map of any size, in the order of `kvs`. Keys must be distinct."
  ^IPersistentMap [kvs]
  (PersistentArrayMap. (object-array kvs)))

(def ^:private ^Constructor set-over
  "PersistentHashSet(IPersistentMap meta, IPersistentMap impl), which is not public. The set has the order of the map."
  (doto (.getDeclaredConstructor PersistentHashSet (into-array Class [IPersistentMap IPersistentMap]))
    (.setAccessible true)))

(defn- ordered-set
  "A set of `xs`, in this order."
  [xs]
  (.newInstance set-over (object-array [nil (ordered-map (mapcat (fn [x] [x x]) xs))])))

(declare reordered)

(defn- reordered-map [m]
  (ordered-map (reduce (fn [kvs [k v]] (list* k (reordered v) kvs)) () m)))

(defn- with-reordered-values [m]
  (reduce-kv (fn [m k v] (assoc m k (reordered v))) m m))

(defn reordered
  "Recursively reverses the unsorted maps and sets in `x`, except inside keys and set elements. Preserves metadata."
  [x]
  (cond
    (instance? UnknownRecord x)                      x
    (or (record? x) (and (map? x) (sorted? x)))      (with-reordered-values x)
    (and (map? x) (<= (count x) (long ordered-max))) (with-meta (reordered-map x) (meta x))
    (map? x)                                         (with-reordered-values x)
    (and (instance? IPersistentSet x) (not (sorted? x))
         (<= (count x) (long ordered-max)))          (with-meta (ordered-set (reverse (seq x))) (meta x))
    (vector? x)                                      (with-meta (mapv reordered x) (meta x))
    (instance? PersistentQueue x)                    (with-meta (into PersistentQueue/EMPTY (map reordered x)) (meta x))
    (list? x)                                        (with-meta (apply list (map reordered x)) (meta x))
    :else                                            x))
