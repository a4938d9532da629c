(ns bench.sizes
  "Measures how the rate of each storage engine changes with the number of keys, with the loads of
  `bench.side-by-side`."
  (:require [bench.side-by-side :as side-by-side]
            [bench.side-by-side.figures :as figures]
            [bench.side-by-side.publish :as publish]))

(def defaults
  {:systems figures/storage-systems, :keys [10000 30000 100000 200000 300000 500000 1000000 3000000 10000000]
   :rounds  1, :seconds 20, :warm-up 4})

(def quick {:keys [1000 3000], :seconds 1, :warm-up 1})

(defn measure! [{:keys [systems out], :or {out "target/bench"}, sizes :keys, :as options}]
  (let [cases (filter (comp (set figures/size-cases) :name) side-by-side/cases)]
    (side-by-side/run-turns! (for [size sizes, system systems] {:system system, :keys size, :cases cases})
                             options
                             (constantly nil))
    (println (publish/write-sizes! out))))
