(ns alarm
  "Measures the cost of the state digests that detect divergence: three nodes in one JVM, many keys, full load.

      lein with-profile +bench run -m alarm            100,000 keys, 60 seconds
      lein with-profile +bench run -m alarm 1000000 300

  Prints the share of CPU time spent on digests, excluding each node's first digest."
  (:require [bench.harness :as harness]
            [clojure.string :as str]
            [quorate.raft :as raft])
  (:import (com.sun.management OperatingSystemMXBean)
           (java.io File)
           (java.lang.management ManagementFactory)
           (java.util.concurrent Semaphore)))

(set! *warn-on-reflection* true)

(def ^:private servers ["a" "b" "c"])
(def ^:private in-flight 64)
(def ^:private warm-up-seconds 25)

(defn- start! [^File directory addresses server]
  (raft/start {:this-server server, :servers addresses, :log-directory (File. directory ^String server)
               :log-level :error
               :reducer (fn [state [k v] _ctx] [(assoc state k v) true])}))

(defn- load!
  "Writes `keys` keys in turn for `seconds`. Returns the number of entries."
  [node keys seconds]
  (let [permits (Semaphore. in-flight)
        end     (+ (System/nanoTime) (* 1000000000 (long seconds)))
        answer  (fn [_] (.release permits))]
    (loop [i 0]
      (.acquire permits)
      (if (< (System/nanoTime) end)
        (do (raft/new-entry node [(rem i (long keys)) {:name "a value of some size", :n i}] answer 20000)
            (recur (inc i)))
        (do (.acquire permits (dec in-flight)) i)))))

(defn- processor-seconds []
  (/ (.getProcessCpuTime ^OperatingSystemMXBean (ManagementFactory/getOperatingSystemMXBean)) 1e9))

(defn- digest-seconds [nodes]
  (reduce + (for [node nodes, line (str/split-lines (raft/metrics node))
                  :when (str/starts-with? line "quorate_digest_seconds_total ")]
              (parse-double (second (str/split line #" "))))))

(defn- leader [nodes]
  (or (first (filter raft/leader? nodes))
      (do (Thread/sleep 100) (recur nodes))))

(defn- measure! [nodes keys seconds]
  (load! (leader nodes) keys warm-up-seconds)
  (let [before  [(processor-seconds) (digest-seconds nodes)]
        entries (load! (leader nodes) keys seconds)
        [processor digests] (map - [(processor-seconds) (digest-seconds nodes)] before)]
    (println (format "%,d keys, %,d entries: digests took %.2f of %.1f CPU seconds, %.2f %%"
                     keys entries digests processor (* 100 (/ digests processor))))))

(defn -main
  "See the namespace."
  [& [keys seconds]]
  (let [directory (harness/temporary-directory)
        addresses (zipmap servers (harness/free-addresses (count servers)))
        nodes     (mapv #(start! directory addresses %) servers)]
    (try
      (measure! nodes (parse-long (or keys "100000")) (parse-long (or seconds "60")))
      (finally
        (run! raft/close nodes)
        (harness/delete-tree! directory)
        (shutdown-agents)))))
