(ns quorate.impl.testing.difference
  "Finds where two values differ."
  (:require [clojure.set :as set])
  (:import (quorate.impl UnknownRecord)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def absent "Placeholder for a missing map key or an out-of-range index." :quorate.test/absent)

(defn- kind
  "The kind of collection. Only collections of the same kind are compared element by element."
  [x]
  (cond
    (instance? UnknownRecord x) nil
    (record? x)                 (class x)
    (map? x)                    :map
    (set? x)                    :set
    (sequential? x)             :sequence))

(defn- in-maps
  "The first key whose values differ, with both values."
  [same? a b]
  (first (for [k (concat (keys a) (remove #(contains? a %) (keys b)))
               :let [one (get a k absent), other (get b k absent)]
               :when (not (same? one other))]
           [k one other])))

(defn- in-sequences [same? a b]
  (loop [i 0, a (seq a), b (seq b)]
    (cond
      (and (nil? a) (nil? b))               nil
      (and a b (same? (first a) (first b))) (recur (inc i) (next a) (next b))
      :else [i (if a (first a) absent) (if b (first b) absent)])))

(defn first-difference
  "Returns `[path one other]`: the `get-in` path to the first innermost difference between `a` and `b` according to
  `same?`, and the two values there. For sets, the values are the elements unique to each."
  [same? a b]
  (loop [path [], a a, b b]
    (let [[k one other :as found] (when (and (kind a) (= (kind a) (kind b)))
                                    (case (kind a)
                                      :set      nil
                                      :sequence (in-sequences same? a b)
                                      (in-maps same? a b)))]
      (cond
        found                              (recur (conj path k) one other)
        (and (set? a) (set? b) (not= a b)) [path (set/difference a b) (set/difference b a)]
        :else                              [path a b]))))
