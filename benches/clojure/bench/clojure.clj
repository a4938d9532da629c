(ns bench.clojure
  "Measures the Clojure API on three processes with fsync. The leader's JVM drives a closed loop through
  `quorate.raft/new-entry` and `quorate.kv`. Each round also measures the engine alone, in Rust, so that their ratio
  comes from one run.

  Rows:
  - `bytes`: byte arrays, with a reducer that counts; three JVMs
  - `edn`: maps of 128 bytes, with the same reducer; three JVMs
  - `kv`: puts; three JVMs
  - `bytes-engine-followers`: like `bytes`, but with followers in Rust, which shows the cost of the leader's JVM alone
  - `engine` and `engine-kv`: three processes in Rust
  - `memory`: total memory of a JVM with a million keys (`bench.memory`); in the first round only, and not with
    `--quick`

  `--threads` adds the processor time of each thread, in microseconds per entry."
  (:require [bench.cluster :as cluster]
            [bench.harness :as harness]
            [bench.memory :as memory]
            [bench.process :as process]))

(set! *warn-on-reflection* true)

(def ^:private variants
  "The kind of entries, and the number of nodes in JVMs."
  (array-map "engine" [:bytes 0], "bytes" [:bytes 3], "bytes-engine-followers" [:bytes 1], "edn" [:edn 3]
             "engine-kv" [:kv 0], "kv" [:kv 3]))

(def defaults
  {:only (conj (vec (keys variants)) "memory"), :n [1 16 64 256 1024], :bytes 128, :rounds 2, :seconds 2
   :warm-first 8, :threads false})

(def quick {:only (keys variants), :n [1 64 1024], :rounds 1})

(defn- thread-times
  "Processor time in ns, summed by the name of node and thread."
  [nodes]
  (apply merge-with + (for [node nodes, [thread times] (process/threads node ["comm" "schedstat"])]
                        {(str "thread " thread " of " (:name node)) (parse-long (re-find #"\d+" times))})))

(defn- measure-variant! [{:keys [n bytes seconds threads warm-first]} round variant]
  (let [[kind jvms] (variants variant)
        nodes (cluster/lead! (cluster/start! (for [i (range 3)]
                                               (if (< i jvms) (cluster/jvm kind cluster/heap) (cluster/engine kind)))))
        named {:system (if (zero? jvms) "quorate engine" "quorate clojure"), :round round}]
    ;; With one operation at a time, it would take minutes until all code is compiled and the logs reuse their files.
    (cluster/load! (first nodes) 1024 bytes 0 warm-first)
    (doseq [n n
            :let [before (when threads (thread-times nodes))
                  row    (cluster/measure! nodes n bytes seconds)]]
      (harness/row! (merge row named {:variant variant
                                      :versus  [{:system "quorate engine"
                                                 :variant (if (= :kv kind) "engine-kv" "engine")}]}))
      (doseq [[thread ns] (when threads (sort (thread-times nodes)))
              :let  [us (/ (- ns (before thread 0)) 1e3 (max 1 (:commands (:more row))))]
              :when (< 0.02 us)]
        (harness/row! (assoc named :variant (str variant ", " thread), :n n, :value us, :unit "µs of CPU per entry"))))
    (process/stop! nodes)))

(defn measure! [{:keys [rounds only] :as options}]
  (doseq [round (range 1 (inc rounds)), variant only]
    (harness/attempt! variant #(cond (variants variant) (measure-variant! options round variant)
                                     (= 1 round)        (memory/measure! options)))))
