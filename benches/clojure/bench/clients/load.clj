(ns bench.clients.load
  "What the client processes of `bench.clients` share."
  (:require [bench.loops :as loops]
            [bench.process :as process])
  (:import (java.util Arrays Random)))

(set! *warn-on-reflection* true)

(def payload (let [bytes (byte-array 128)] (.nextBytes (Random. 1) bytes) bytes))

(def key-names "One for each operation in flight." (mapv #(str "/k" %) (range 64)))

(defn payload? [^bytes value]
  (Arrays/equals value ^bytes payload))

(defn serve!
  "Answers the driver until stdin ends. `(connect address)` returns the workloads of a client of that server alone,
  each as `bench.loops/pipelined` takes it."
  [connect]
  (let [connected (memoize (fn [address]
                             (let [workloads (connect address)]
                               (run! deref (mapv (:start (:put workloads)) (range (count key-names))))
                               workloads)))]
    (process/answering! (fn [{:keys [address workload n ms]}] (loops/pipelined (workload (connected address)) n ms))))
  (.halt (Runtime/getRuntime) 0))
