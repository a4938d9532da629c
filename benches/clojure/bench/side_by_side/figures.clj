(ns bench.side-by-side.figures
  "Turns the rows of `bench.side-by-side` into ratios and Markdown tables."
  (:require [clojure.string :as str])
  (:import (java.util Locale)))

(def titles
  "The cases, in the order of the tables."
  (array-map "put-1"          "Puts, 1 in flight"
             "put-64"         "Puts, 64 in flight"
             "put-1024"       "Puts, 1,024 in flight"
             "threads-64"     "Puts, 64 blocking threads"
             "clients-64"     "Puts, 64 separate clients"
             "far-put-1"      "Puts, 1 thread, 20 ms away"
             "far-put-16"     "Puts, 16 threads, 20 ms away"
             "get-64"         "Gets, 64 in flight"
             "mixed-64"       "95% gets, 64 in flight"
             "jobs-8"         "Jobs, 8 workers"
             "jobs-64"        "Jobs, 64 workers"
             "far-jobs-8"     "Jobs, 8 workers, 20 ms away"
             "small-put-64"   "Puts, a tenth of the keys"
             "small-get-64"   "Gets, a tenth of the keys"
             "small-mixed-64" "95% gets, a tenth of the keys"))

(def headline-cases
  (remove #(or (#{"threads-64" "far-put-1"} %) (str/starts-with? % "small-")) (keys titles)))

(def size-cases "Those that `bench.sizes` measures." ["put-1024" "mixed-64"])

(def storage-systems ["quorate" "fjall"])

(def headline-systems (conj storage-systems "etcd" "nats" "valkey"))

(def system-titles
  (array-map "quorate" "Quorate, sled", "fjall" "Quorate, fjall", "etcd" "etcd", "nats" "NATS", "valkey" "Valkey"
             "0.5.0" "Quorate 0.5.0", "4-partitions" "Quorate, 4 partitions"
             "0.5.0-4-partitions" "Quorate 0.5.0, 4 partitions"))

(def libraries "The columns for `bench.new-entry`." ["quorate clojure" "MicroRaft" "Aeron Cluster" "SOFAJRaft"])

(defn spread
  "The `:median`, `:least` and `:most` of `values`; nil without any."
  [values]
  (when-let [sorted (not-empty (vec (sort values)))]
    (let [n (count sorted)]
      {:median (/ (+ (sorted (quot n 2)) (sorted (quot (dec n) 2))) 2.0), :least (first sorted), :most (peek sorted)})))

(defn figure
  "The [[spread]] of `(f row)` over the rounds of one system and case."
  [rows system variant f]
  (spread (keep f (filter #(= [system variant] [(:system %) (:variant %)]) rows))))

(defn p99-ms [row]
  (/ (:p99_us row) 1000.0))

(def server-mib (comp :server_mib :more))

(defn number
  "`x` with three significant digits at least, unless it is whole."
  [x]
  (let [x (double x)]
    (String/format Locale/ROOT (cond (or (<= 100 x) (== x (Math/rint x))) "%,.0f", (<= 10 x) "%.1f", :else "%.2f")
                   (object-array [x]))))

;; ------------------------------------------------------------------------------------------------------ ratios

(defn- versus
  ([title variant other] (versus title variant other :ops_per_s))
  ([title variant other f]
   {:title title, :of [["quorate" variant] [other variant]], :value #(/ (f %1) (f %2))}))

(defn- between [title variant system other]
  (assoc (versus title variant other) :of [[system variant] [other variant]]))

(def ^:private comparisons
  [(versus "Puts ÷ etcd, 16 threads, 20 ms away" "far-put-16" "etcd")
   ;; A round trip includes a commit, so it is the time of a lone put over the same link.
   {:title "Round trips per job and worker, 20 ms away", :of [["quorate" "far-jobs-8"] ["quorate" "far-put-1"]]
    :value (fn [jobs put] (/ (* 1e6 (:n jobs)) (:ops_per_s jobs) (:p50_us put)))}
   (versus "Jobs ÷ pipelined Valkey, 8 workers" "jobs-8" "valkey")
   (versus "Jobs ÷ pipelined Valkey, 64 workers" "jobs-64" "valkey")
   (versus "Puts ÷ pipelined Valkey, 64 in flight" "put-64" "valkey")
   (versus "Puts ÷ pipelined Valkey, 1,024 in flight" "put-1024" "valkey")
   (versus "Puts ÷ etcd, 64 in flight" "put-64" "etcd")
   (versus "Linearizable gets ÷ etcd, 64 in flight" "get-64" "etcd")
   (versus "95% gets ÷ etcd, 64 in flight" "mixed-64" "etcd")
   (between "Puts, fjall ÷ sled, 1,024 in flight" "put-1024" "fjall" "quorate")
   (between "95% gets, fjall ÷ sled" "mixed-64" "fjall" "quorate")
   (versus "Puts ÷ 0.5.0, 64 in flight" "put-64" "0.5.0")
   (versus "Puts ÷ 0.5.0, 1,024 in flight" "put-1024" "0.5.0")
   (versus "95% gets ÷ 0.5.0" "mixed-64" "0.5.0")
   (versus "Jobs ÷ 0.5.0, 64 workers" "jobs-64" "0.5.0")
   (versus "The servers' CPU time for a lone put ÷ 0.5.0's" "put-1" "0.5.0" (comp :server_cpu_us :more))
   (versus "A server's memory ÷ 0.5.0's" "put-64" "0.5.0" server-mib)
   (between "Puts, four partitions ÷ one log" "small-put-64" "4-partitions" "quorate")
   (between "Gets, four partitions ÷ one log" "small-get-64" "4-partitions" "quorate")
   (between "Gets on four partitions ÷ 0.5.0" "small-get-64" "4-partitions" "0.5.0-4-partitions")
   (between "95% gets on four partitions ÷ 0.5.0" "small-mixed-64" "4-partitions" "0.5.0-4-partitions")])

(defn ratios
  "The `:title` and `:value` of each ratio that the `rows` of one round allow."
  [rows]
  (let [found (into {} (map (juxt (juxt :system :variant) identity)) rows)]
    (for [{:keys [title of value]} comparisons
          :when (every? found of)]
      {:title title, :value (double (apply value (map found of)))})))

;; ------------------------------------------------------------------------------------------------------ tables

(defn- table [head lines]
  (let [line #(str "| " (str/join " | " %) " |")]
    (str/join "\n" (concat [(line head) (str "|" (str/join (repeat (count head) "---|")))] (map line lines)))))

(defn- with-range [{:keys [median least most]}]
  (cond-> (number median) (not= (number least) (number most)) (str " (" (number least) "–" (number most) ")")))

(def ^:private guarantees
  [["A write is synced on" "a majority" "a majority" "a majority" "a majority; not the default"
    "2 of 3; not the default"]
   ["Reads" "linearizable" "linearizable" "linearizable" "may be stale" "not checked against a failover"]
   ["Failover" "Raft" "Raft" "Raft" "Raft" "none in this setup"]
   ["Workers prefetch jobs" "no" "no" "" "yes" "yes"]])

(defn- compared
  "A cell for each of the headline's systems, in which the `best` of their `(median system)` is bold."
  [median best note]
  (let [medians (map median headline-systems)
        winner  (some->> (remove nil? medians) seq (apply best))]
    (map (fn [system median]
           (when median
             (str (if (= winner median) (str "**" (number (Math/rint median)) "**") (number (Math/rint median)))
                  (note system))))
         headline-systems medians)))

(defn largest-memory
  "The spread of a server's memory after the case of the headline with the largest median; nil without any."
  [rows system]
  (last (sort-by :median (keep #(figure rows system % server-mib) headline-cases))))

(defn headline
  "The table that compares the stores."
  [rows]
  (let [title (fn [system]
                (let [version (some #(when (= system (:system %)) (:version (:more %))) rows)]
                  (str/trim (str (system-titles system) " " (when-not (some #{system} storage-systems) version)))))]
    (table (cons "Per second (p99 in ms)" (map title headline-systems))
           (concat (for [variant headline-cases]
                     (cons (titles variant)
                           (compared #(:median (figure rows % variant :ops_per_s)) max
                                     #(str " (" (number (:median (figure rows % variant p99-ms))) ")"))))
                   [(cons "A server's largest memory, without mapped files"
                          (compared #(:median (largest-memory rows %)) min (constantly " MiB")))]
                   guarantees))))

(defn ratio-table [rows]
  (let [by-title (group-by :title (mapcat ratios (vals (group-by :round rows))))]
    (table ["Ratio within a round" "Median (range)"]
           (for [{:keys [title]} comparisons
                 :when (by-title title)]
             [title (with-range (spread (map :value (by-title title))))]))))

(defn details
  "A table with a line for each case and system."
  [rows]
  (table ["Case" "System" "Per second" "p99 in ms" "Servers' CPU µs" "Client's CPU µs" "Server's MiB" "Client's MiB"
          "Snapshots"]
         (for [[variant title] titles
               [system name]   system-titles
               :let  [of #(figure rows system variant %)]
               :when (of :ops_per_s)]
           (concat [title name (with-range (of :ops_per_s)) (with-range (of p99-ms))]
                   (for [k [:server_cpu_us :client_cpu_us :server_mib :client_mib :snapshots]]
                     (number (:median (of (comp k :more)))))))))

(defn- loads
  "The numbers of entries in flight that `rows` of `bench.new-entry` have."
  [rows]
  (sort (set (map :n rows))))

(defn new-entry-headline
  "The table of rates for the `rows` of `bench.new-entry`. The other libraries are measured only with bytes."
  [rows]
  (let [median (fn [system variant n] (:median (figure (filter #(= n (:n %)) rows) system variant :ops_per_s)))
        best   (fn [n] (reduce max 0 (keep #(median % "bytes" n) libraries)))
        rate   (fn [system variant n]
                 (let [value (median system variant n)
                       text  (some-> value Math/rint number)]
                   (if (= value (best n)) (str "**" text "**") text)))
        cell   (fn [variant system]
                 (if (median system variant (first (loads rows)))
                   (str/join " / " (map #(rate system variant %) (loads rows)))
                   "not measured"))]
    (table (list* (str "Entries per second, with " (str/join " / " (map number (loads rows))) " in flight")
                  "Quorate" (rest libraries))
           (for [[variant title] [["bytes" "`new-entry`, bytes"] ["edn" "`new-entry`, EDN maps"]]]
             (cons title (map #(cell variant %) libraries))))))

(defn new-entry-ratios
  "The ratios within each round of `bench.new-entry`."
  [rows]
  (let [rates (into {} (map (juxt (juxt :system :variant :n :round) :ops_per_s)) rows)
        ratio (fn [variant other n round]
                (let [own    (rates [(first libraries) variant n round])
                      theirs (rates [other "bytes" n round])]
                  (when (and own theirs) (double (/ own theirs)))))]
    (table (cons "`new-entry` ÷" (map #(str (number %) " in flight") (loads rows)))
           (for [[variant title] [["bytes" "with bytes"] ["edn" "with EDN maps"]]
                 other           (rest libraries)]
             (cons (str other ", " title)
                   (for [n (loads rows)]
                     (some-> (spread (keep #(ratio variant other n %) (set (map :round rows)))) with-range)))))))

(def size (comp :keys :more))

(defn sizes-table
  "The rates and the memory in the `rows` of `bench.sizes`, with a line for each size."
  [rows]
  (let [columns (concat (for [variant size-cases] [(titles variant) variant :ops_per_s])
                        [["Server's MiB" (first size-cases) server-mib]])]
    (table (cons "Keys" (for [[title] columns, engine ["sled" "fjall"]] (str title ": " engine)))
           (for [[total own] (sort-by key (group-by size rows))]
             (cons (number total)
                   (for [[_ variant f] columns, system storage-systems]
                     (some-> (figure own system variant f) :median Math/rint number)))))))
