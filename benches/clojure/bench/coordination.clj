(ns bench.coordination
  "Compares locks, queues and atoms with ZooKeeper and Curator. Each system runs three servers in a JVM of its own, and
  the two are loaded alternately. Started by `benches/coordination/run.sh`."
  (:require [bench.coordination.summary :as summary]
            [bench.harness :as harness]
            [clojure.java.io :as io]
            [clojure.string :as str]))

(set! *warn-on-reflection* true)

(def ^:private part "coordination")

(def ^:private systems {"Quorate" "bench.coordination.quorate", "Curator" "bench.coordination.curator"})

(def ^:private cases
  "Workloads and thread counts. Those that are compared with each other are adjacent."
  [[:put 1] [:own-lock 1] [:put 48] [:own-lock 48] [:one-lock 24] [:one-lock 480] [:swap 3] [:swap 48] [:queue 1]
   [:queue 48] [:get-local 48]])

(def ^:private answer-seconds 180)

(defn- parse-cases [text]
  (let [wanted (set (map keyword (str/split text #",")))]
    (when-not (every? (set (map first cases)) wanted)
      (throw (IllegalArgumentException. ^String text)))
    (filter (comp wanted first) cases)))

(defn- measure! [system workload n ms]
  (let [times  (harness/processor-times)
        result (harness/ask! system {:op :measure, :workload workload, :n n, :ms ms} (+ answer-seconds (quot ms 1000)))
        {:keys [seconds cpu-us by-server failures]} result
        total  (reduce + by-server)]
    (when (seq failures)
      (throw (ex-info (str (:name system) " failed in " (name workload) " with " n " threads: " failures) {})))
    {:system (:name system), :variant (name workload), :n n, :seconds seconds
     :ops_per_s (harness/rounded (/ total seconds))
     :more (cond-> {:stolen (harness/stolen times), :load_average (harness/load-average)}
             (pos? total)                (assoc :cpu_us (harness/rounded (/ cpu-us total)))
             (and (pos? total) (<= 3 n)) (assoc :slowest_percent
                                                (harness/rounded (/ (* 100 (apply min by-server)) total))))}))

(defn- round! [members cases ms round]
  (println "Round" round)
  (vec (for [[workload n] cases
             system       (if (odd? round) members (reverse members))]
         (doto (assoc (measure! system workload n ms) :round round)
           (->> (harness/row! part))))))

(defn- compare! [dir {:strs [--quick --only --rounds --seconds] :or {--only cases}}]
  (harness/with-members [members]
    (doseq [[system main] systems]
      (swap! members conj (harness/spawn! system (harness/java-command ["-Xms1g" "-Xmx1g" "-XX:+AlwaysPreTouch"] main)))
      (harness/ask! (peek @members) {:op :start, :dir (str (io/file dir system))} answer-seconds))
    (println "Warming up")
    (doseq [workload (distinct (map first --only)), system @members]
      (measure! system workload 48 (if --quick 500 8000)))
    (into []
          (mapcat (partial round! @members --only (cond --seconds (* 1000 --seconds), --quick 500, :else 1000)))
          (range 1 (inc (or --rounds (if --quick 1 4)))))))

(defn -main [& args]
  (let [options (harness/options {"--quick" true, "--only" parse-cases, "--rounds" harness/number
                                  "--seconds" harness/number}
                                 args)
        dir     (harness/temporary-directory)
        file    (io/file (.getParentFile (harness/rows-file part)) (str part ".md"))]
    (.addShutdownHook (Runtime/getRuntime) (Thread. #(harness/delete-tree! dir)))
    (harness/begin! part)
    (.delete file)
    (let [text (summary/text (compare! dir options))]
      (spit file text)
      (println (str "\n" text)))))
