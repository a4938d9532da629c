(ns bench.side-by-side.load
  "Drives a client process, in Java or Go, and observes it and the servers. The process answers each line on its stdin
  with a vector:

      start WORKLOAD N KEYS CLIENTS ADDRESS...   opens the clients and starts the load; the leader's address is first
      read                                       the latencies since the last read, as counts by bucket
      stop                                       waits for the operations in flight, or for the end of a fill"
  (:require [bench.harness :as harness]
            [bench.process :as process]
            [clojure.java.io :as io]
            [clojure.set :as set]
            [clojure.string :as str])
  (:import (java.nio.file Files)))

(set! *warn-on-reflection* true)

(def ^:private buckets-per-e "Bucket i begins at exp(i / 50) microseconds." 50)

(def ^:private poll-ms "How often to look for new snapshots." 500)

(def ^:private snapshot-seconds-max 1800)

(defn cpu-us
  "The CPU time of `processes`, including children that have ended, such as Valkey's rewrites."
  [processes]
  (reduce + (for [started processes
                  :let    [stat (Files/readString (.toPath (io/file "/proc" (str (process/pid started)) "stat")))]
                  ticks   (subvec (str/split (peek (str/split stat #"\) ")) #" ") 11 15)]
              (* 10000 (parse-long ticks)))))

(defn- start! [client {:keys [workload n keys clients ports], :or {clients 1}}]
  (process/ask! client (str/join " " (concat ["start" workload n keys clients] (map #(str "127.0.0.1:" %) ports)))))

(defn run-for!
  "Runs `load` without measuring it."
  [client load seconds]
  (start! client load)
  (Thread/sleep (long (* 1000 seconds)))
  (process/ask! client "stop"))

(defn- percentile-us [counts quantile]
  (let [rank   (* quantile (reduce + counts))
        bucket (count (take-while #(< % rank) (reductions + counts)))]
    (Math/exp (/ (+ bucket 0.5) buckets-per-e))))

(defn- await-window
  "Waits for `seconds`, and then for a new one of the `(snapshots)` if there must be a `snapshot?`. Returns the number
  of new ones."
  [{:keys [seconds snapshot?]} snapshots]
  (let [began  (System/nanoTime)
        before (snapshots)]
    (loop [seen before]
      (let [elapsed (/ (- (System/nanoTime) began) 1e9)
            taken   (- (count seen) (count before))
            left-ms (long (* 1000 (- seconds elapsed)))]
        (when (< (max seconds snapshot-seconds-max) (- elapsed 1))
          (throw (ex-info (str "No snapshot was taken in " snapshot-seconds-max " seconds.") {})))
        (if (or (pos? left-ms) (and snapshot? (zero? taken)))
          (do (Thread/sleep (long (if (pos? left-ms) (min poll-ms left-ms) poll-ms)))
              (recur (set/union seen (snapshots))))
          taken)))))

(defn- observe [client cluster window snapshots]
  (let [sample             (fn [] [(process/ask! client "read") (System/nanoTime) (cpu-us cluster) (cpu-us [client])])
        [_ & before]       (sample)
        taken              (await-window window snapshots)
        [counts & after]   (sample)
        [nanos theirs own] (map - after before)
        total              (reduce + counts)
        ;; etcd maps its database, while the others read theirs through the page cache, which no process is charged for.
        resident           (comp :anonymous_mib process/memory)]
    (when (zero? total)
      (process/fail! client "completed no operation."))
    {:seconds (/ nanos 1e9), :ops_per_s (/ (* 1e9 total) nanos)
     :p50_us  (percentile-us counts 0.5), :p99_us (percentile-us counts 0.99)
     :more    {:server_cpu_us (/ theirs total), :client_cpu_us (/ own total), :snapshots taken
               :server_mib    (apply max (map resident cluster)), :client_mib (resident client)}}))

(defn measure!
  "Runs `load` on `cluster` for the `:lead-in-seconds` of `window`. Then measures it for its `:seconds`, and for longer
  if they have yet to include a `:snapshot?`. Returns the figures of a row. `(snapshots)` lists those of a server."
  [client load cluster window snapshots]
  (start! client load)
  (Thread/sleep (long (* 1000 (:lead-in-seconds window))))
  (let [row (harness/with-noise #(observe client cluster window snapshots))]
    (process/ask! client "stop")
    (run! process/check-alive! cluster)
    row))
