(ns quorate.impl.testing.shrink
  "Shrinks a failing sequence of entries.")

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const budget-ms "The time budget for shrinking." 20000)
(def ^:private ^:const pairs-max "Sequences up to this length are searched for a pair that fails alone." 24)

(defn- without
  "Removes `n` elements at index `i` from the vector `xs`."
  [xs ^long i ^long n]
  (into (subvec xs 0 i) (subvec xs (min (count xs) (+ i n)))))

(defn- remove-chunks
  "Removes each chunk of `n` elements that the failure does not depend on."
  [fails? xs ^long n]
  (loop [i 0, xs xs]
    (if (< i (count xs))
      (let [less (without xs i n)]
        (if (fails? less)
          (recur i less)
          (recur (+ i n) xs)))
      xs)))

(defn- minimal
  "Removes ever smaller chunks until every remaining element is needed."
  [fails? xs]
  (loop [xs xs, n (max 1 (quot (count xs) 2))]
    (let [less (remove-chunks fails? xs n)]
      (cond
        (> n 1)                     (recur less (quot n 2))
        (< (count less) (count xs)) (recur less 1)
        :else                       less))))

(defn- one-or-two
  "The first single element or pair of `xs` that fails; nil if there is none that is shorter than `xs`."
  [fails? xs]
  (let [n (count xs)]
    (when (<= n (long pairs-max))
      (first (concat (when (> n 1) (filter fails? (map vector xs)))
                     (when (> n 2)
                       (filter fails? (for [i (range n), j (range (inc (long i)) n)] [(nth xs i) (nth xs j)]))))))))

(defn shortest
  "A minimal subsequence of the vector `xs` that still `fails?`, preferring one or two elements. Returns the best found
  so far after [[budget-ms]]."
  [fails? xs]
  (let [end    (+ (System/nanoTime) (* 1000000 (long budget-ms)))
        fails? (fn [xs]
                 (and (seq xs)
                      (< (System/nanoTime) end)
                      (fails? xs)))
        found  (minimal fails? xs)]
    (or (one-or-two fails? found) found)))
