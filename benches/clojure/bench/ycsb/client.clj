(ns bench.ycsb.client
  "The client process. Runs YCSB's workload, threads and measurements, but not its `main`, which exits after one phase:
  a short phase in a new JVM would mostly measure the JIT compiler."
  (:require [bench.process :as process]
            [bench.ycsb.bindings :as bindings]
            [clojure.string :as str])
  (:import (java.util Properties)
           (java.util.concurrent CountDownLatch)
           (org.apache.htrace.core HTraceConfiguration Tracer$Builder)
           (site.ycsb ClientThread DBWrapper Workload)
           (site.ycsb.measurements Measurements)
           (site.ycsb.measurements.exporter MeasurementsExporter)
           (site.ycsb.workloads CoreWorkload)))

(set! *warn-on-reflection* true)

(def ^:private mixes
  {"A" {:readproportion 0.5, :updateproportion 0.5}
   "B" {:readproportion 0.95, :updateproportion 0.05}
   "C" {:readproportion 1, :updateproportion 0}
   "E" {:readproportion 0, :updateproportion 0, :scanproportion 0.95, :insertproportion 0.05, :maxscanlength 100}})

(def ^:private tracer (delay (-> (Tracer$Builder. "YCSB") (.conf HTraceConfiguration/EMPTY) .build)))

(def ^:private connect
  (memoize (fn [system address] (if (= "etcd" system) (bindings/etcd address) (bindings/quorate address)))))

(defn- properties [{:keys [phase records record-bytes]}]
  (let [all (merge {:recordcount records, :operationcount records, :fieldcount 1, :fieldlength record-bytes
                    :requestdistribution "zipfian", :hdrhistogram.percentiles "50,99"}
                   (mixes phase))]
    (doto (Properties.) (.putAll (-> all (update-keys name) (update-vals str))))))

(defn- reset-measurements!
  "YCSB has no API for this."
  []
  (.set (doto (.getDeclaredField Measurements "singleton") (.setAccessible true)) nil nil))

(defn- measurements
  "YCSB's report, by operation and metric."
  []
  (let [report (atom {})]
    (.exportMeasurements (Measurements/getMeasurements)
                         (proxy [MeasurementsExporter] []
                           (write [operation metric value] (swap! report assoc-in [operation metric] value))))
    (dissoc @report "CLEANUP")))

(defn- limited
  "Ends `workload` after `records` inserts of the load, or after `seconds` of transactions."
  [^Workload workload records seconds]
  (let [left     (atom records)
        deadline (+ (System/nanoTime) (* seconds 1000000000))]
    (proxy [Workload] []
      (doInsert [db state] (and (<= 0 (swap! left dec)) (.doInsert workload db state)))
      (doTransaction [db state] (and (< (System/nanoTime) deadline) (.doTransaction workload db state))))))

(defn- measure! [{:keys [system address phase threads records record-bytes] :as request} workload seconds]
  (reset-measurements!)
  (let [error    (atom nil)
        db       (bindings/db (connect system address) record-bytes #(compare-and-set! error nil (str %)))
        workload (limited workload records seconds)
        done     (CountDownLatch. threads)
        began    (System/nanoTime)]
    (dotimes [_ threads]
      ;; `init` would only print the default settings, once per thread.
      (-> (proxy [DBWrapper] [db @tracer] (init []))
          (ClientThread. (not= "load" phase) workload (properties request) 0 -1.0 done)
          Thread.
          .start))
    (.await done)
    (let [spent    (/ (- (System/nanoTime) began) 1e9)
          report   (measurements)
          returned #(reduce + (for [[metric n] (mapcat val report) :when (str/starts-with? metric %)] n))
          ok       (returned "Return=OK")]
      {:rate (/ ok spent), :seconds spent, :ok ok, :errors (- (returned "Return=") ok), :first-error @error
       :latency-us (update-vals report #(mapv % ["50thPercentileLatency(us)" "99thPercentileLatency(us)"]))})))

(defn- phase! [{:keys [phase seconds warm-up] :as request}]
  (Measurements/setProperties (properties request))
  (let [workload (doto (CoreWorkload.) (.init (properties request)))
        warm     (when (not= "load" phase) (measure! request workload warm-up))]
    (-> (measure! request workload seconds)
        (assoc :warm-up-rate (:rate warm))
        (update :errors + (:errors warm 0))
        (update :first-error #(or (:first-error warm) %)))))

(defn -main []
  ;; Keeps YCSB's messages apart from the answers; *out* still refers to stdout.
  (System/setOut System/err)
  (process/answering! phase!)
  (System/exit 0))
