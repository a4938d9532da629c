(ns bench.data
  "Compares `quorate.data` with `quorate.kv` on one server with fsync: reading an atom, swapping many atoms and one, and
  opening a map of many small entries."
  (:require [bench.harness :as harness]
            [bench.loops :as loops]
            [bench.rates :as rates]
            [quorate.data :as d]
            [quorate.kv :as kv]))

(set! *warn-on-reflection* true)

(def defaults {:seconds 2, :rounds 4, :threads 64, :entries 1000000, :reads 20000000})

(def quick {:seconds 1, :rounds 1, :entries 10000, :reads 100000})

(defn- cas-inc!
  "Increments `k` like a program without `quorate.data`."
  [store k]
  (loop []
    (let [{:keys [value mod-revision]} (kv/get!! store k)]
      (when-not (:succeeded? (kv/put!! store k (inc (long value)) {:if-revision mod-revision}))
        (recur)))))

(defn- nanoseconds
  "The time that `@r` takes after JIT warm-up."
  [r ^long reads]
  (let [read-all #(loop [i 0, sum 0]
                    (if (< i reads)
                      (recur (unchecked-inc i) (unchecked-add sum (long @r)))
                      (when (neg? sum) (println sum))))]
    (read-all)
    (/ (* 1e9 (harness/seconds read-all)) reads)))

(defn measure! [{:keys [threads entries reads] :as options}]
  (let [store (rates/open-store (harness/temporary-directory))
        atoms (mapv #(d/atom store [:atom %] 0) (range threads))
        one   (d/atom store :one 0)]
    (kv/put!! store :cas 0)
    (doseq [[system r] [["quorate.data" one] ["Clojure's own atom" (atom 0)]]]
      (harness/row! {:system system, :variant "deref", :value (nanoseconds r reads), :unit "ns"}))
    (rates/compare-blocking! options "one atom per thread"
                             ["swap!" #(swap! (nth atoms %) inc)] ["kv/put!!" #(kv/put!! store [:put %] 1)])
    (rates/compare-blocking! options "one shared atom"
                             ["swap!" (fn [_] (swap! one inc))] ["compare-and-set" (fn [_] (cas-inc! store :cas))])
    (loops/fill! (quot (+ entries 999) 1000) 16
                 #(kv/txn! store {:then (vec (for [i (range (* 1000 %) (min entries (* 1000 (inc %))))]
                                               [:put [:large i] i]))}
                           {:timeout-ms 60000}))
    (let [open! #(assert (= entries (count @(d/map store :large {:timeout-ms 60000}))))]
      (harness/row! {:system  "quorate.data", :variant (str "open a map of " entries " entries")
                     :seconds (harness/seconds open!)}))))
