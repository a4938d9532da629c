(ns bench.coordination
  "Compares locks with ZooKeeper and Curator. Each system runs three servers and their clients in a JVM of its own, and
  the two are loaded alternately."
  (:require [bench.harness :as harness]
            [bench.process :as process]))

(set! *warn-on-reflection* true)

(def ^:private cases
  "Workloads and thread counts. Those that are compared with each other are adjacent."
  [["put" 1] ["own-lock" 1] ["put" 48] ["own-lock" 48] ["one-lock" 24] ["one-lock" 480]])

(def defaults {:systems ["quorate" "curator"], :only (distinct (map first cases)), :rounds 4, :seconds 1})

(def quick {:rounds 1})

(defn- start! [system]
  (let [dir (harness/temporary-directory)]
    (doto (process/start! system (process/clojure process/heap (str "bench.coordination." system)))
      (process/ask! {:op :start, :dir (str dir)}))))

(defn- load! [system workload n ms]
  (let [{:keys [ops_per_s cpu-us counts more]}
        (harness/with-noise #(process/ask! system {:op :measure, :workload (keyword workload), :n n, :ms ms}))
        total     (max 1 (reduce + counts))
        by-server (map #(reduce + (take-nth 3 (drop % counts))) (range 3))]
    {:system (:name system), :variant workload, :n n, :ops_per_s ops_per_s
     :versus (cond-> [{:system "curator"}] (= "put" workload) (conj {:variant "own-lock"}))
     :more   (cond-> (assoc more :cpu_us (/ cpu-us total))
               (<= 3 n) (assoc :slowest_server_percent (/ (* 100 (apply min by-server)) total)))}))

(defn measure! [{:keys [systems only rounds seconds quick]}]
  (let [running (mapv start! systems)]
    (doseq [workload only, system running]
      (load! system workload 48 (if quick 500 8000)))
    (doseq [round        (range 1 (inc rounds))
            [workload n] (filter (comp (set only) first) cases)
            system       (if (odd? round) running (reverse running))]
      (harness/row! (assoc (load! system workload n (* 1000 seconds)) :round round)))))
