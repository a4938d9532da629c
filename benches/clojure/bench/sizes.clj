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

(def ^:private snapshot-keys-max
  "Beyond this size, snapshots are many minutes apart, and the rate until the next one would depend on where in that
  cycle the case begins."
  1000000)

(defn- cases [size]
  (for [each  side-by-side/cases
        :when (some #{(:name each)} figures/size-cases)]
    (cond-> each
      (and (:snapshot? each) (< snapshot-keys-max size)) (assoc :snapshot? false, :share 3))))

(defn measure! [{:keys [systems out], :or {out "target/bench"}, sizes :keys, :as options}]
  (side-by-side/run-turns! (for [size sizes, system systems] {:system system, :keys size, :cases (cases size)})
                           options
                           (constantly nil))
  (println (publish/write-sizes! out)))
