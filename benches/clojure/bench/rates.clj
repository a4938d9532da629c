(ns bench.rates
  "Compares the throughput of two functions. The runs are interleaved, so background load affects both alike."
  (:import (java.util.concurrent.atomic AtomicBoolean AtomicLong)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const warm-up-rounds "Rounds that are not counted." 2)

(defn per-second
  "The calls of `(f thread)` that `threads` threads complete per second."
  [threads seconds f]
  (let [ended?  (AtomicBoolean.)
        counted (AtomicLong.)
        started (System/nanoTime)
        all     (mapv (fn [i] (future (while (not (.get ended?)) (f i) (.incrementAndGet counted)))) (range threads))]
    (Thread/sleep (* 1000 (long seconds)))
    (.set ended? true)
    (run! deref all)
    (/ (.get counted) (/ (- (System/nanoTime) started) 1e9))))

(defn compare!
  "Prints the rates of `ours` and `theirs`, functions of a thread's number, and their ratio."
  [{:strs [--threads --seconds --rounds]} our-name ours their-name theirs]
  (let [round  (fn [_] [(per-second --threads --seconds ours) (per-second --threads --seconds theirs)])
        found  (vec (drop (long warm-up-rounds) (mapv round (range (+ (long warm-up-rounds) (long --rounds))))))
        mean   (fn [rates] (/ (double (reduce + rates)) (count rates)))
        ours   (double (mean (map first found)))
        theirs (double (mean (map second found)))]
    (println (format "%-36s %,10.0f/s   %-28s %,10.0f/s   ratio %.2f" our-name ours their-name theirs (/ ours theirs)))
    (flush)))
