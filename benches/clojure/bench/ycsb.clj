(ns bench.ycsb
  "Runs YCSB on one system after another, each with new servers and one client."
  (:require [bench.harness :as harness]
            [bench.process :as process]
            [bench.servers :as servers]
            [clojure.string :as str]))

(set! *warn-on-reflection* true)

(def ^:private workloads
  "E comes last because it adds records."
  (array-map "load" "inserts", "A" "50% reads, 50% updates", "B" "95% reads, 5% updates", "C" "reads"
             "E" "95% scans, 5% inserts"))

(def defaults
  {:systems ["fjall" "sled" "etcd"], :only (keys workloads), :servers 3, :threads 128
   :records 1000000, :record-bytes 100, :seconds 10, :warm-up 5})

(def quick {:records 2000, :threads 8, :seconds 1, :warm-up 1})

(defn- start! [system size]
  (let [[kind environment] (if (= "etcd" system)
                             [:etcd {"ETCD_QUOTA_BACKEND_BYTES" (* 8 1024 1024 1024)}]
                             [:quorate {"STORAGE" system}])
        cluster            (servers/start! kind :size size, :environment environment)]
    (servers/check-storage! system (:dir (first cluster)))
    cluster))

(defn- phase! [client cluster {:keys [system phase records threads record-bytes] :as request}]
  (let [address (:address (servers/leader cluster))
        {:keys [rate seconds ok errors first-error latency-us warm-up-rate more]}
        (harness/with-noise #(process/ask! client (assoc request :address address)))]
    (harness/row! {:system system, :variant (str phase ": " (workloads phase)), :n threads, :bytes record-bytes
                   :ops_per_s rate, :seconds seconds, :versus [{:system "etcd"}]
                   :more (into (assoc more :records records, :servers (count cluster), :errors errors
                                      :warm_up_rate warm-up-rate
                                      :etcd (when (= "etcd" system) (servers/etcd-version))
                                      :leader_changed (not= address (:address (servers/leader cluster))))
                               (for [[operation both] latency-us, [percentile us] (map vector ["p50" "p99"] both)]
                                 [(str (str/lower-case operation) "_" percentile "_us") us]))})
    (when (or (pos? errors) (and (= "load" phase) (not= records ok)))
      (throw (ex-info (str phase ": " errors " operations failed or returned a wrong record. " first-error) {})))))

(defn- measure-system! [system {:keys [only servers] :as options}]
  (let [client  (process/start! system (process/clojure process/heap "bench.ycsb.client"))
        cluster (start! system servers)]
    (doseq [phase (filter (conj (set only) "load") (keys workloads))]
      (phase! client cluster (assoc options :system system, :phase phase)))))

(defn measure! [options]
  (binding [process/*answer-seconds* 7200]
    (doseq [system (:systems options)]
      (harness/attempt! system #(measure-system! system options)))))
