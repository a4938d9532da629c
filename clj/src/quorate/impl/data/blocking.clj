(ns quorate.impl.data.blocking
  "Traversal of a blocking source: a function `next!` that returns `[element]`, or nil at the end."
  (:import (java.util Iterator NoSuchElementException)
           (quorate.impl Unchunked)))

(set! *warn-on-reflection* true)

(defn reduce-source
  "Reduces the source with `f`. Calls `(on-reduced)` if `f` terminates early."
  [next! f init on-reduced]
  (loop [result init]
    (if-let [[x] (next!)]
      (let [result (f result x)]
        (if (reduced? result)
          (do (on-reduced) @result)
          (recur result)))
      result)))

(defn iterator
  "An iterator whose `hasNext` blocks for the next element."
  ^Iterator [next!]
  (let [ahead (volatile! nil)]
    (reify Iterator
      (hasNext [_]
        (some? (or @ahead (vreset! ahead (next!)))))
      (next [this]
        (when-not (.hasNext this)
          (throw (NoSuchElementException.)))
        (let [[x] @ahead]
          (vreset! ahead nil)
          x)))))

(defn unchunked-seq
  "A seq that realizes one element at a time; `iterator-seq` would block until it had 32."
  [next!]
  (when-let [[x] (next!)]
    (Unchunked. nil x (lazy-seq (unchunked-seq next!)))))
