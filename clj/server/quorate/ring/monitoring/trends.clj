(ns quorate.ring.monitoring.trends
  "Rates and latencies of the last minutes, for the page."
  (:require [clojure.tools.logging :as log]
            [quorate.impl.futures :refer [daemon-threads]]
            [quorate.ring.monitoring.metrics :as metrics]
            [quorate.ring.store :as store])
  (:import (java.util.concurrent Executors TimeUnit)))

(set! *warn-on-reflection* true)

(def ^:private ^:const every-ms "The sampling interval." 2000)
(def ^:private ^:const samples-max "Ten minutes." 300)

(def ^:private ^:const sync-error-us "How far off the mean of the syncs in a sample may be." 100)
(def ^:private ^:const stall-us "An unfinished sync of this age is plotted instead of the finished ones." 1000000)

(defn- totals
  "What has been counted so far."
  [registry store]
  (let [{:keys [index fsync term partitions]} (some-> store store/status)]
    (merge (metrics/work registry)
           {:at (System/nanoTime), :index index, :term term, :last-sync-us (:last-us fsync 0)
            :pending-sync-us (:pending-us fsync 0)
            :revisions (mapv #(when (:leader %) (:revision %)) (sort-by :partition partitions))
            :syncs (:count fsync 0), :sync-us (* (long (:count fsync 0)) (long (:mean-us fsync 0)))})))

(defn- mean-ms [total n per-ms]
  (when (pos? (long n))
    (/ (Math/round (* 1000.0 (/ (double total) (long n) (double per-ms)))) 1000.0)))

(defn- growth [before now]
  (if (and before now) (max 0 (- (long now) (long before))) 0))

(defn- sample
  "What happened between two totals: rates a second, means in ms, nil when there was nothing."
  [before now]
  (let [more    (fn [k] (growth (k before) (k now)))
        seconds (/ (double (more :at)) 1e9)
        rate    (fn [n] (/ (Math/round (/ (* 10.0 (double n)) seconds)) 10.0))]
    {:time-ms  (System/currentTimeMillis)
     :reads    (rate (more :reads))
     :writes   (rate (more :writes))
     :applied  (rate (reduce + (more :index) (map growth (:revisions before) (:revisions now))))
     :read-ms  (mean-ms (more :read-nanos) (more :reads) 1e6)
     :write-ms (mean-ms (more :write-nanos) (more :writes) 1e6)
     ;; The total comes from a mean in whole microseconds, so it is off by up to one for every sync since the start.
     ;; If that error would dominate, use the last sync instead.
     :sync-ms  (cond (< stall-us (long (:pending-sync-us now 0)))
                     (mean-ms (:pending-sync-us now) 1 1e3)

                     (< 0 (* sync-error-us (long (more :syncs))) (long (:syncs now)))
                     (mean-ms (:last-sync-us now) 1 1e3)

                     :else (mean-ms (more :sync-us) (more :syncs) 1e3))
     :term     (:term now)}))

(defn- columns
  "The samples with one array for each measure."
  [samples]
  (into {:every-ms every-ms}
        (map (fn [k] [k (mapv k samples)]))
        [:time-ms :reads :writes :applied :read-ms :write-ms :sync-ms :term]))

(defn- sample! [state registry store-now]
  (try
    (let [now (totals registry (store-now))]
      (swap! state (fn [{:keys [before samples]}]
                     {:before now, :samples (vec (take-last samples-max (conj samples (sample before now))))})))
    (catch Exception thrown
      ;; An exception would end the schedule.
      (log/debug "No sample was taken:" (str thrown)))))

(defn start
  "Begins to sample the counters `registry` and the store that `(store-now)` returns. Returns `:trends`, a function that
  returns the samples, and `:stop`."
  [registry store-now]
  (let [scheduler (Executors/newSingleThreadScheduledExecutor (daemon-threads "trends"))
        state     (atom {:before (totals registry nil), :samples []})]
    (.scheduleWithFixedDelay scheduler ^Runnable #(sample! state registry store-now)
                             (long every-ms) (long every-ms) TimeUnit/MILLISECONDS)
    {:trends #(columns (:samples @state))
     :stop   #(.shutdownNow scheduler)}))
