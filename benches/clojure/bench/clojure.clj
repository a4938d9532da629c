(ns bench.clojure
  "Measures the Clojure API on three processes with fsync. The leader's JVM drives a closed loop through `quorate.raft/new-entry` and
  `quorate.kv`. Each round also measures the engine alone, in Rust, so that their ratio comes from one run.

      lein with-profile +bench run -m bench.clojure [--quick] [--rounds 2] [--seconds 2] [--n 1,16,64,256,1024]
          [--rows bytes,edn,kv,bytes-engine-followers,engine,engine-kv,memory] [--bytes 128] [--keep] [--out FILE] [--threads] [--warm-first 8]

  Rows:
  - `bytes`: byte arrays, with a reducer that counts; three JVMs
  - `edn`: maps of 128 bytes, with a reducer that keeps them under their keys; three JVMs
  - `kv`: puts; three JVMs
  - `bytes-engine-followers`: like `bytes`, but with followers in Rust, which shows the cost of the leader's JVM alone
  - `engine` and `engine-kv`: `quorate-bench writers`
  - `memory`: total memory of a JVM with a million keys (`bench.memory`); in the first round only, and not with `--quick`

  `--threads` prints the processor time of each JVM thread above the row, in microseconds per entry (needs /proc)."
  (:require [bench.cluster :as cluster]
            [bench.harness :as harness]
            [bench.memory :as memory]
            [clojure.java.io :as io]
            [clojure.string :as str])
  (:import (java.io File)))

(set! *warn-on-reflection* true)

(def ^:private all-rows ["engine" "bytes" "bytes-engine-followers" "edn" "engine-kv" "kv" "memory"])
(def ^:private warm-up-first
  "How a new cluster is warmed up, like those of the peers. With one operation at a time it would take minutes until all code is
  compiled and the logs reuse their files."
  {:n 1024, :warm-up 0})
(def ^:private warm-up "Seconds before each measurement." 1)

(defn- say! [{:keys [system variant n round ops_per_s p50_us p99_us more]}]
  (println (format "%-16s %-24s N %4d  round %d  %,11.0f ops/s  p50 %,9.1f us  p99 %,9.1f us%s"
                   system variant n round (double ops_per_s) (double p50_us) (double p99_us)
                   (if-let [b (:allocated_per_op more)] (format "  %,.0f B/op" (double b)) "")))
  (flush))

(defn- row! [row]
  (harness/row! "clojure" row)
  (say! row))

;; ------------------------------------------------------------------------------------------------------ in JVMs

(def ^:private variants
  {"bytes"                  {:kind :bytes, :followers :jvm}
   "bytes-engine-followers" {:kind :bytes, :followers :engine}
   "edn"                    {:kind :edn, :followers :jvm}
   "kv"                     {:kind :kv, :followers :jvm}
   "kv-engine-followers"    {:kind :kv, :followers :engine}})

(defn- thread-costs
  "Processor time per entry, in microseconds, of the busiest threads."
  [before after entries]
  (into (sorted-map)
        (keep (fn [[thread ns]]
                (let [us (/ (- ns (get before thread 0)) 1000.0 (max 1 entries))]
                  (when (> us 0.02) [thread (/ (Math/round (* 100.0 us)) 100.0)]))))
        after))

(defn- ask-threads [members]
  (into {} (map (fn [member] [(:name member) (harness/ask! member {:op :threads} 30)])) members))

(defn- run-jvm! [{:keys [ns bytes seconds threads? warm-first]} round variant]
  (let [{:keys [kind followers] :as how} (variants variant)
        ^File dir (harness/temporary-directory)]
    (try
      (harness/with-members [members]
        (let [leader (cluster/start! members dir how)]
          (harness/ask! leader (merge {:op :load, :kind kind, :bytes bytes, :seconds warm-first} warm-up-first) (+ 90 warm-first))
          (doseq [n ns]
            (let [jvms   (when threads? (if (= :jvm followers) @members [leader]))
                  ran    (ask-threads jvms)
                  before (harness/ask! leader {:op :facts} 30)
                  times  (harness/processor-times)
                  found  (harness/ask! leader {:op :load, :kind kind, :n n, :bytes bytes, :seconds seconds, :warm-up warm-up}
                                       (+ 90 seconds))
                  after  (harness/ask! leader {:op :facts} 30)]
              (when-not (= (:term before) (:term after))
                (throw (ex-info (str "The leader changed while " n " were in flight, so the figures are invalid. Run it again.") {})))
              (doseq [[member since] ran]
                (println " " member (thread-costs since (get (ask-threads jvms) member) (- (:index after) (:index before)))))
              (row! (-> (select-keys found [:seconds :ops_per_s :p50_us :p99_us :p999_us :max_us])
                        (assoc :system "quorate clojure", :variant variant, :n n, :bytes bytes, :round round
                               :more {:followers (name followers), :allocated_per_op (:allocated_per_op found)
                                      :log_syncs (- (:syncs after) (:syncs before)), :load_average (harness/load-average)
                                      :stolen (harness/stolen times)})))))))
      (finally
        (harness/delete-tree! dir)))))

;; ------------------------------------------------------------------------------------------------------ in Rust

(defn- number-in [line key]
  (parse-double (second (re-find (re-pattern (str "\"" key "\": *([0-9.]+)")) line))))

(defn- run-engine! [{:keys [ns bytes seconds warm-first]} round variant machine]
  (let [dir    (.getAbsoluteFile (harness/temporary-directory))
        member (harness/spawn! "engine" [(cluster/bench-program) "writers" "--writers" (str/join "," ns) "--seconds" (str seconds)
                                         "--warm" (str warm-first) "--bytes" (str bytes) "--machine" machine, "--dir" (str dir)])]
    (try
      (doseq [n ns]
        (let [line (harness/line! member (+ 90 (long warm-first) (long seconds)))]
          (row! {:system "quorate engine", :variant variant, :n n, :bytes bytes, :round round
                 :seconds (number-in line "seconds"), :ops_per_s (number-in line "ops_per_s")
                 :p50_us (number-in line "p50_us"), :p99_us (number-in line "p99_us"), :max_us (number-in line "max_us")
                 :more {:load_average (harness/load-average)}})))
      (finally
        (harness/end! member)
        (harness/delete-tree! dir)))))

(defn- run-memory! [options round]
  (when (= 1 round)
    (let [{:keys [variant seconds more] :as row} (memory/measure! options round)]
      (harness/row! "clojure" row)
      (println (format "%-16s %-24s %.1f s  %s" (:system row) variant (double seconds) more))
      (flush))))

(defn- run-row! [options round row]
  (case row
    "memory"    (run-memory! options round)
    "engine"    (run-engine! options round "counter" "counter")
    "engine-kv" (run-engine! options round "kv" "kv")
    (run-jvm! options round row)))

(def ^:private known
  {"--quick" true, "--rounds" harness/number, "--seconds" harness/number, "--bytes" harness/number, "--n" harness/numbers, "--keep" true, "--threads" true, "--out" io/file
   "--warm-first" harness/number
   "--rows" (fn [text]
              (let [rows (str/split text #",")]
                (when-let [strange (first (remove (into #{"engine" "engine-kv" "memory"} (keys variants)) rows))]
                  (throw (IllegalArgumentException. ^String strange)))
                rows))})

(defn- settings [asked]
  (let [quick? (get asked "--quick")]
    {:rounds  (get asked "--rounds" (if quick? 1 2))
     :seconds (get asked "--seconds" 2)
     :warm-first (get asked "--warm-first" 8)
     :threads? (get asked "--threads")
     :bytes   (get asked "--bytes" 128)
     :ns      (get asked "--n" (if quick? [1 64 1024] [1 16 64 256 1024]))
     :rows    (get asked "--rows" (if quick? (remove #{"memory"} all-rows) all-rows))}))

(defn -main
  "Measures all rows in each round. `--keep` adds to the rows of the last run, `--out` appends to another file."
  [& args]
  (let [asked (harness/options known args)
        {:keys [rounds rows] :as options} (settings asked)]
    (binding [harness/*out-file* (get asked "--out")]
      (when-not (or (get asked "--keep") (get asked "--out"))
        (harness/begin! "clojure"))
      (doseq [round (range 1 (inc (long rounds))), row rows]
        (run-row! options round row)))
    (shutdown-agents)))
