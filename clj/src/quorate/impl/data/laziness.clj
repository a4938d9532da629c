(ns quorate.impl.data.laziness
  "Realizes what a transaction returns. A lazy sequence would otherwise make its updates afterwards, one at a time."
  (:import (clojure.lang APersistentMap Cons LazySeq)
           (quorate.impl.data EntryMap)))

(set! *warn-on-reflection* true)

(defn- realize! [x]
  (cond
    (or (instance? LazySeq x) (instance? Cons x) (vector? x) (list? x)) (run! realize! x)
    ;; A shared map has only stored values, and looking at them would count as reading all of it.
    (instance? EntryMap x)                                              nil
    (instance? APersistentMap x)                                        (run! realize! (vals x))))

(defn realized
  "Returns `x`, having realized it if it is a lazy sequence, and likewise what its vectors, lists and maps contain.
  Records are left alone: a job or a queue leads to the whole store."
  [x]
  (realize! x)
  x)
