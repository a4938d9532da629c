(ns bench.coordination.load
  "What the processes of `bench.coordination` share. A workload is a function from a thread's number to its operation;
  thread `i` uses server `(mod i 3)`."
  (:require [bench.loops :as loops]
            [bench.process :as process]))

(def payload (byte-array 128))

(defn serve!
  "Answers the driver until stdin ends, then exits. `(start dir)` starts a cluster and returns its workloads by name."
  [start]
  (let [workloads (promise)]
    (process/answering! (fn [{:keys [op dir workload n ms]}]
                          (case op
                            :start   (do (deliver workloads (start dir)) :started)
                            :measure (loops/blocking (map (get @workloads workload) (range n)) ms)))))
  ;; The driver deletes the data, so there is nothing to shut down cleanly.
  (.halt (Runtime/getRuntime) 0))
