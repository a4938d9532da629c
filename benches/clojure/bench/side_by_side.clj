(ns bench.side-by-side
  "Compares Quorate with etcd, NATS JetStream, Valkey and its own release 0.5.0, each through its client. In every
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

(def ^:private stores ["quorate" "fjall" "etcd" "nats" "valkey"])

(def ^:private queues ["quorate" "fjall" "nats" "valkey"])

(def ^:private partitioned ["quorate" "0.5.0" "4-partitions" "0.5.0-4-partitions"])

(def cases
  "In the order in which they run on a cluster. `:systems` are measured by default, for a `:share` of `--seconds`, or
  until their next snapshot if that is later and the case needs a `:snapshot?`. A `:heavy?` case writes faster than the
  storage may keep up. `put-64` is first, so that every system has done the same when its memory is read."
  [{:name    "put-64", :workload "put", :n 64, :share 1, :heavy? true, :snapshot? true
    :systems (conj stores "0.5.0")}
   {:name    "put-1024", :workload "put", :n 1024, :share 1, :heavy? true, :snapshot? true
    :systems (conj stores "0.5.0")}
   {:name "clients-64", :workload "put-blocking", :n 64, :clients 64, :share 1, :heavy? true, :systems stores}
   {:name "threads-64", :workload "put-blocking", :n 64, :share 1, :heavy? true, :systems ["quorate"]}
   {:name "mixed-64", :workload "mixed", :n 64, :share 1, :systems (conj stores "0.5.0")}
   {:name "get-64", :workload "get", :n 64, :share 1/4, :systems (conj stores "0.5.0")}
   {:name "put-1", :workload "put", :n 1, :share 1/4, :systems (conj stores "0.5.0")}
   {:name "jobs-64", :workload "jobs", :n 64, :share 1/5, :systems (conj queues "0.5.0")}
   {:name "jobs-8", :workload "jobs", :n 8, :share 1/5, :systems queues}
   {:name "far-put-1", :workload "put-blocking", :n 1, :far? true, :share 1/20, :systems ["quorate"]}
   {:name "far-put-16", :workload "put-blocking", :n 16, :far? true, :share 1/8, :systems stores}
   {:name "far-jobs-8", :workload "jobs", :n 8, :far? true, :share 1/8, :systems queues}
   {:name "small-get-64", :workload "get", :n 64, :times-keys 1/10, :share 1/4, :systems partitioned}
   {:name "small-mixed-64", :workload "mixed", :n 64, :times-keys 1/10, :share 1/4, :systems partitioned}
   {:name "small-put-64", :workload "put", :n 64, :times-keys 1/10, :share 1, :heavy? true, :systems partitioned}])

(def defaults {:systems nil, :only (mapv :name cases), :rounds 3, :seconds 20, :keys 1000000, :warm-up 4})

(def quick {:rounds 1, :seconds 1, :keys 1000, :warm-up 1})

(def ^:private round-trip-ms 20)

(def ^:private settle-poll-ms 200)

(def ^:private busy-cpu-us "Three idle servers use less than this between two polls." 40000)

(def ^:private deferred-flush-ms "A little longer than Quorate may put off a flush." 21000)

(def ^:private fill-seconds-max "Enough for ten million keys." 1800)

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
      {:system system, :keys (long (* total (:times-keys (first group) 1))), :cases own})))

(defn- window
  "How long a case is measured, as `bench.side-by-side.load/measure!` takes it. A heavy case first runs for half as long
  unmeasured, so that it does not begin with empty write buffers and end with full ones."
  [{:keys [share heavy? snapshot? far?]} {:keys [seconds quick]}]
  {:seconds         (max 1 (* seconds share)), :snapshot? (and snapshot? (not quick))
   ;; Over the delayed link, a pool needs several round trips to open its connections.
   :lead-in-seconds (cond heavy? (/ seconds 2), far? 1, :else 1/2)})

(defn- settle!
  "Waits until the servers have been idle for `quiet-ms`, to keep their background work out of the next case. Gives up
  after `limit-ms`."
  [cluster quiet-ms limit-ms]
  (loop [idle-ms 0, waited-ms 0]
    (when (and (< idle-ms quiet-ms) (< waited-ms limit-ms))
      (let [before (load/cpu-us cluster)]
        (Thread/sleep (long settle-poll-ms))
        (recur (if (< busy-cpu-us (- (load/cpu-us cluster) before)) 0 (+ idle-ms (long settle-poll-ms)))
               (+ waited-ms (long settle-poll-ms)))))))

(defn- case!
  "Returns the row of one case. `warm-up!` gets the load first."
  [{:keys [system cluster] :as turn} {:keys [name n far?] :as each} warm-up! options]
  (let [roles   (servers/by-role cluster)
        ordered (concat (:leader roles) (:follower roles))
        direct  (assoc each :keys (:keys turn), :ports (mapv :client ordered))
        load    (cond-> direct far? (update :ports (partial mapv #(link/open! % round-trip-ms))))
        client  (or (:client turn) (systems/start-client! system each))]
    (warm-up! direct)
    (if (and (:after-heavy? each) (not (:quick options)))
      (settle! cluster (if (systems/build system) deferred-flush-ms settle-poll-ms) (* 5 deferred-flush-ms))
      (settle! cluster settle-poll-ms 3000))
    (-> (load/measure! client load cluster (window each options) #(systems/snapshots system (first ordered)))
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
        ;; warm-up also outlasts the deferred flush of the cases before them, so every cluster gets it.
        warm-up! (fn [{:keys [workload] :as load}]
                   (when (and client (first-time? (if (= "jobs" workload) has-jobs (:warm client)) workload))
                     (load/run-for! client (assoc load :n 64, :keys (min 64 (:keys turn)))
                                    (* (:warm-up options) (if (= "jobs" workload) 5 1)))))
        leader   (servers/leader cluster)]
    (harness/scoped #(load/run-for! (or client (systems/start-client! system nil))
                                    {:workload "fill", :n 1024, :keys (:keys turn)
                                     :ports    (map :client (cons leader (remove #{leader} cluster)))}
                                    0))
    (mapv (fn [previous each]
            (-> (harness/scoped #(case! (assoc turn :cluster cluster)
                                        (assoc each :after-heavy? (and (:heavy? previous) (not (:heavy? each))))
                                        warm-up! options))
                (assoc :round round)
                (assoc-in [:more :version] version)
                harness/row!))
          (cons nil (:cases turn))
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

(defn run-turns!
  "Measures the `planned` turns in each round, and calls `(after-round round rows)` with the rows of each."
  [planned {:keys [rounds] :as options} after-round]
  (let [clients (atom {})]
    (harness/row! {:system "machine", :variant "description", :more (machine)})
    (binding [process/*answer-seconds* fill-seconds-max]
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
          (after-round round @rows))))))

(defn measure! [{:keys [out], :or {out "target/bench"}, :as options}]
  (let [planned (turns options)]
    (when (empty? planned)
      (throw (ex-info "None of these systems can run these cases. Change SYSTEMS or ONLY." {})))
    (run-turns! planned options
                (fn [round rows]
                  (doseq [{:keys [title value]} (figures/ratios rows)]
                    (harness/row! {:system "ratio", :variant title, :round round, :value value}))))
    (println (publish/write! out))))
