(ns bench.coordination.load
  "Runs a workload on blocking threads. A workload is a function from a thread's number to its operation; thread `i`
  uses server `(mod i 3)`."
  (:require [bench.harness :as harness])
  (:import (com.sun.management OperatingSystemMXBean)
           (java.lang.management ManagementFactory)
           (java.util.concurrent.atomic LongAdder)))

(set! *warn-on-reflection* true)

(def payload (byte-array 128))

(def ^:private ramp-up-ms 400)

(defn- sample [counters]
  {:ns     (System/nanoTime)
   :cpu-ns (.getProcessCpuTime ^OperatingSystemMXBean (ManagementFactory/getOperatingSystemMXBean))
   :counts (mapv #(.sum ^LongAdder %) counters)})

(defn- start-thread [operation ^LongAdder counter running failures]
  (doto (Thread. (fn []
                   (while @running
                     (try
                       (operation)
                       (.increment counter)
                       (catch Throwable t
                         (swap! failures update (str (:error (ex-data t) (class t))) (fnil inc 0)))))))
    (.start)))

(defn measure
  "Runs `workload` on `n` threads. Returns the `:seconds`, `:cpu-us` and operations `:by-server` of an interval of `ms`
  in which all threads were running, and the `:failures` of the whole run."
  [workload n ms]
  (let [counters (vec (repeatedly 3 #(LongAdder.)))
        running  (atom true)
        failures (atom {})
        threads  (mapv #(start-thread %1 %2 running failures) (mapv workload (range n)) (cycle counters))
        before   (do (Thread/sleep (long ramp-up-ms)) (sample counters))
        after    (do (Thread/sleep (long ms)) (sample counters))]
    (reset! running false)
    (run! #(.join ^Thread %) threads)
    {:seconds   (/ (- (:ns after) (:ns before)) 1e9)
     :cpu-us    (/ (- (:cpu-ns after) (:cpu-ns before)) 1e3)
     :by-server (mapv - (:counts after) (:counts before))
     :failures  @failures}))

(defn serve!
  "Answers the driver until stdin ends, then exits. `(start dir)` starts a cluster and returns its workloads by name."
  [start]
  (let [workloads (promise)]
    (harness/answering! (fn [{:keys [op dir workload n ms]}]
                          (case op
                            :start   (do (deliver workloads (start dir)) :started)
                            :measure (measure (get @workloads workload) n ms)))))
  ;; The driver deletes the data, so there is nothing to shut down cleanly.
  (.halt (Runtime/getRuntime) 0))
