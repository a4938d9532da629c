(ns bench.side-by-side.systems
  "The systems of `bench.side-by-side`: how to start their servers and their client processes."
  (:require [bench.harness :as harness]
            [bench.launcher :as launcher]
            [bench.process :as process]
            [bench.servers :as servers]
            [clojure.java.io :as io]
            [clojure.string :as str])
  (:import (java.io File)))

(set! *warn-on-reflection* true)

(def names ["quorate" "fjall" "0.5.0" "etcd" "nats" "valkey" "4-partitions" "0.5.0-4-partitions"])

(def ^:private peers {"etcd" :etcd, "nats" :nats, "valkey" :valkey})

(def ^:private jvm "The heap that the Compose and Kubernetes files give a server." ["-Xmx512m"])

(def ^:private election-timeout-ms "Long enough for servers that share saturated cores." 2000)

(defn check-name! [system]
  (when-not (some #{system} names)
    (throw (ex-info (str "Unknown system " system ". Choose from: " (str/join ", " names) ".") {}))))

(defn able? [system workload]
  (not= ["etcd" "jobs"] [system workload]))

(defn build
  "The build of a Quorate, as in `bench.launcher`; nil for the other systems."
  [system]
  (cond (peers system)                              nil
        (str/starts-with? system launcher/baseline) (launcher/baseline-build)
        :else                                       (launcher/this-build)))

(defn- quorate-arguments [system total]
  (concat ["--election-timeout-ms" election-timeout-ms]
          (when (= "fjall" system) ["--storage" "fjall"])
          ;; The clients' keys are k10000000 and up.
          (when (str/ends-with? system "4-partitions")
            ["--split-at" (str/join "," (for [i [1 2 3]] (str "k" (+ 10000000 (quot (* i total) 4)))))])))

(defn start!
  "Starts three servers, for `total` keys."
  [system total]
  (case system
    "etcd"            (servers/start! :etcd :arguments ["--election-timeout" election-timeout-ms])
    ("nats" "valkey") (servers/start! (peers system))
    (let [cluster (servers/start! :quorate :jvm jvm, :build (build system)
                                  :arguments (quorate-arguments system total))]
      ;; With fewer voters, a write would need fewer syncs.
      (doseq [server cluster]
        (harness/wait-for "three voters" #(= 3.0 (servers/metric server "quorate_voters"))))
      cluster)))

(defn version [system server]
  (if-let [peer (peers system)]
    (servers/version peer)
    (second (re-find #":version \"([^\"]+)\"" (slurp (str "http://127.0.0.1:" (:http server) "/_node"))))))

(def ^:private compiled
  "The class path of a build, with the class Load."
  (memoize
   (fn [{:keys [classpath] :as build}]
     (let [dir (harness/lasting-directory (str "load" (hash build)))]
       (process/execute! [(io/file (System/getProperty "java.home") "bin" "javac") "-proc:none" "-cp" classpath "-d" dir
                          "benches/side-by-side/Load.java"])
       (str dir File/pathSeparator classpath)))))

(defn start-client!
  "Starts a process for `bench.side-by-side.load`, suited to the case if one is given."
  [system {:keys [far? clients]}]
  (process/start! (str system " client")
                  (if-let [build (build system)]
                    (conj (process/java jvm (assoc build :classpath (compiled build))) "Load")
                    ["target/side-by-side/load"
                     (if (and (= "valkey" system) (or far? clients)) "valkey-pool" system)])))

(defn snapshots
  "The paths of a server's snapshots. Valkey's are the rewrites of its append-only file."
  [system {:keys [dir]}]
  (let [pattern (case system
                  "nats"   #"/S-[^/]+/snapshots/snap\.\d+\.\d+$"
                  "valkey" #"\.base\.rdb$"
                  #"\.snap$")]
    (into #{} (comp (map str) (filter #(re-find pattern %))) (file-seq dir))))
