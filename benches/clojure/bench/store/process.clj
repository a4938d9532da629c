(ns bench.store.process
  "Starts a `bench.store.worker` of either version, and observes its files from outside."
  (:require [bench.harness :as harness]
            [bench.process :as process]
            [bench.servers :as servers]
            [clojure.java.io :as io])
  (:import (java.io File)))

(set! *warn-on-reflection* true)

(def baseline "0.3.0")

(defn open!
  "Returns a worker that has answered a linearizable read. Its `:startup` says how long that took."
  [system dir & {:keys [heap config], :or {heap "128m"}}]
  (let [build   (when (= baseline system)
                  {:library   (System/getenv "BASELINE_LIBRARY")
                   :classpath (str (System/getenv "BASELINE_CLASSPATH") ":benches/clojure")})
        command (conj (process/java [(str "-Xms" heap) (str "-Xmx" heap) "-XX:+AlwaysPreTouch"] build)
                      "clojure.main" "-m" "bench.store.worker")
        began   (System/nanoTime)
        worker  (process/start! system command)
        opened  (process/ask! worker {:op :open, :dir (str dir)
                                      :config (cond-> config (= "fjall" system) (assoc :storage :fjall))})
        seconds (/ (- (System/nanoTime) began) 1e9)]
    (servers/check-storage! system dir)
    (assoc worker :dir dir, :startup {:open-s (:seconds opened), :process-s seconds})))

(defn copy!
  "Syncs the copy, so that its writeback does not slow the next measurement."
  [from to]
  (process/execute! ["cp" "-a" from to])
  (process/execute! ["sync" "-f" to]))

(defn copy-stopped!
  "Copies the files that SIGKILL would leave now, but lets the process continue."
  [worker to]
  (process/execute! ["kill" "-STOP" (process/pid worker)])
  (harness/wait-for "all threads to stop"
                    (fn [] (every? #(re-find #"State:\s+T" (first %)) (process/threads worker ["status"]))))
  (copy! (:dir worker) to)
  (process/execute! ["kill" "-CONT" (process/pid worker)]))

(defn disk-mib
  "The length of all files in `folders` of the worker's data directory."
  [{:keys [dir]} folders]
  (/ (reduce + (for [folder folders, ^File file (file-seq (io/file dir folder))] (.length file))) 1048576.0))
