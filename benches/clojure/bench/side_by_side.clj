(ns bench.side-by-side
  "Compares Quorate with etcd, NATS JetStream, Valkey and its own release 0.4.0, each through its client. In every
  round, each system gets a new cluster of three processes, and has the machine to itself."
  (:require [bench.harness :as harness]
            [bench.process :as process]
            [bench.servers :as servers]
            [bench.side-by-side.figures :as figures]
            [bench.side-by-side.link :as link]
            [bench.side-by-side.load :as load]
            [bench.side-by-side.publish :as publish]
            [bench.side-by-side.systems :as systems]
            [clojure.java.io :as io]
            [clojure.string :as str])
  (:import (java.nio.file Files)
           (java.time LocalTime)))

(set! *warn-on-reflection* true)

(def ^:private stores ["quorate" "etcd" "nats" "valkey"])

(def ^:private queues ["quorate" "nats" "valkey"])

(def ^:private cases
  "In the order in which they run on a cluster. `:systems` are measured by default, for a `:share` of `--seconds`.
  `put-64` is first, so that every system has done the same when its memory is read."
  [{:name "put-64", :workload "put", :n 64, :share 1, :systems (conj stores "0.4.0" "4-partitions")}
   {:name "put-1024", :workload "put", :n 1024, :share 1, :systems stores}
   {:name "threads-64", :workload "put-blocking", :n 64, :share 3/20, :systems ["quorate"]}
   {:name "clients-64", :workload "put-blocking", :n 64, :clients 64, :share 3/20, :systems stores}
   {:name "put-1", :workload "put", :n 1, :share 1/8, :systems stores}
   {:name "jobs-64", :workload "jobs", :n 64, :share 1/5, :systems queues}
   {:name "jobs-8", :workload "jobs", :n 8, :share 1/5, :systems queues}
   {:name "get-64", :workload "get", :n 64, :share 1/8, :systems (conj stores "4-partitions")}
   {:name "far-put-1", :workload "put-blocking", :n 1, :far? true, :share 1/20, :systems ["quorate"]}
   {:name "far-put-16", :workload "put-blocking", :n 16, :far? true, :share 1/8, :systems stores}
   {:name "far-jobs-8", :workload "jobs", :n 8, :far? true, :share 1/8, :systems queues}
   {:name "million", :workload "put", :n 1024, :times-keys 10, :share 1, :systems ["quorate" "0.4.0"]}])

(def defaults {:systems nil, :only (mapv :name cases), :rounds 3, :seconds 20, :keys 100000, :warm-up 4})

(def quick {:rounds 1, :seconds 1, :keys 1000, :warm-up 1})

(def ^:private round-trip-ms 20)

(defn- turns
  "For each cluster of a round, its `:system`, its number of `:keys` and its `:cases`."
  [{:keys [only], named :systems, total :keys}]
  (let [chosen    (some-> named (str/split #",") distinct)
        measured? (fn [system {:keys [name workload systems]}]
                    (and (some #{name} only)
                         (systems/able? system workload)
                         (some #{system} (or chosen systems))))]
    (run! systems/check-name! chosen)
    (for [group  (partition-by :times-keys cases)
          system systems/names
          :let   [own (filter #(measured? system %) group)]
          :when  (seq own)]
      {:system system, :keys (* total (:times-keys (first group) 1)), :cases own})))

(defn- seconds
  [system {:keys [share]} options]
  (max 1 (* (:seconds options) (min share (systems/longest-share system)))))

(defn- settle!
  "Waits up to three seconds for the servers' background work, to keep it out of the next case."
  [cluster]
  (dorun (take-while #(< 40000 %)
                     (repeatedly 15 #(let [before (load/cpu-us cluster)]
                                       (Thread/sleep 200)
                                       (- (load/cpu-us cluster) before))))))

(defn- case!
  "Returns the row of one case. `warm-up!` gets the load first."
  [{:keys [system cluster] :as turn} {:keys [name n far?] :as each} warm-up! options]
  (let [roles   (servers/by-role cluster)
        ordered (concat (:leader roles) (:follower roles))
        direct  (assoc each :keys (:keys turn), :ports (mapv :client ordered))
        load    (cond-> direct far? (update :ports (partial mapv #(link/open! % round-trip-ms))))
        client  (or (:client turn) (systems/start-client! system each))]
    (warm-up! direct)
    (settle! cluster)
    (-> (load/measure! client load cluster (seconds system each options) #(systems/snapshots system (first ordered)))
        (assoc :system system, :variant name, :n n)
        (update :more assoc :keys (:keys turn), :leader_changed (not= roles (servers/by-role cluster))))))

(defn- first-time? [seen workload]
  (not (contains? (first (swap-vals! seen conj workload)) workload)))

(defn- turn!
  "Measures the cases of one system on a new cluster. Returns their rows."
  [{:keys [system client] :as turn} round options]
  (let [cluster  (systems/start! system (:keys turn))
        version  (systems/version system (first cluster))
        has-jobs (atom #{})
        ;; Only a JVM client needs it: the servers' request path is native. Workers run the most JVM code, and their
        ;; warm-up also outlasts the deferred flush of the puts before them, so every cluster gets it.
        warm-up! (fn [{:keys [workload] :as load}]
                   (when (and client (first-time? (if (= "jobs" workload) has-jobs (:warm client)) workload))
                     (load/run-for! client (assoc load :n 64, :keys (min 64 (:keys turn)))
                                    (* (:warm-up options) (if (= "jobs" workload) 5 1)))))
        leader   (servers/leader cluster)]
    (harness/scoped #(load/run-for! (or client (systems/start-client! system nil))
                                    {:workload "fill", :n 1024, :keys (:keys turn)
                                     :ports    (map :client (cons leader (remove #{leader} cluster)))}
                                    0))
    (mapv (fn [each]
            (-> (harness/scoped #(case! (assoc turn :cluster cluster) each warm-up! options))
                (assoc :round round)
                (assoc-in [:more :version] version)
                harness/row!))
          (:cases turn))))

(defn- jvm-client!
  "The client process of `system` if that is a JVM, which is kept in `clients` so that its code stays compiled."
  [clients system]
  (when-let [build (systems/build system)]
    (when-not (some-> ^Process (:process (@clients build)) .isAlive)
      (swap! clients assoc build (assoc (systems/start-client! system nil) :warm (atom #{}))))
    (@clients build)))

(defn- machine []
  (let [model (second (re-find #"model name\s*: (.*)" (Files/readString (.toPath (io/file "/proc/cpuinfo")))))]
    {:cores (.availableProcessors (Runtime/getRuntime)), :processor (or model (System/getProperty "os.arch"))
     :java  (System/getProperty "java.version")}))

(defn measure! [{:keys [rounds out], :or {out "target/bench"}, :as options}]
  (let [planned (turns options)
        clients (atom {})]
    (when (empty? planned)
      (throw (ex-info "None of these systems can run these cases. Change SYSTEMS or ONLY." {})))
    (harness/row! {:system "machine", :variant "description", :more (machine)})
    (binding [process/*answer-seconds* 300]
      (doseq [round (range 1 (inc rounds))]
        (let [rows (atom [])]
          (doseq [group (partition-by :keys planned)
                  {:keys [system] :as turn} (take (count group) (drop (dec round) (cycle group)))
                  :let [client (jvm-client! clients system)]]
            (println (str (.withNano (LocalTime/now) 0)) "Round" round "of" (str rounds ":") system)
            (if-let [measured (harness/attempt! system #(turn! (assoc turn :client client) round options))]
              (swap! rows into measured)
              ;; It may still be running the failed load.
              (some-> client process/kill!)))
          (doseq [{:keys [title value]} (figures/ratios @rows)]
            (harness/row! {:system "ratio", :variant title, :round round, :value value})))))
    (println (publish/write! out))))
