(ns bench.node
  "A process of a benchmark: a node of a cluster in a JVM, which on request leads and drives the load. The benchmarks
  start it. It answers EDN questions on stdin until that ends.

      {:op :start :name :servers {name address} :dir :machine :bytes|:edn|:registers|:lookups|:kv :config {...}}
      {:op :lead}  {:op :facts}
      {:op :load :kind :bytes|:edn|:kv :n :seconds :warm-up :bytes}
      {:op :keys :count :bytes :n}
      {:op :fill :mib}  {:op :collect :seconds :between-ms}  {:op :write :kind :registers|:kv :seconds}  {:op :gaps}"
  (:require [bench.heap :as heap]
            [bench.process :as process]
            [bench.writers :as writers]
            [clojure.java.io :as io]
            [clojure.string :as str]
            [quorate.kv :as kv]
            [quorate.raft :as raft])
  (:import (java.lang.management GarbageCollectorMXBean ManagementFactory)))

(set! *warn-on-reflection* true)

(defonce ^:private running (atom nil))

(defn- counting
  "The cheapest state machine, which only counts."
  [n _entry _ctx]
  [(inc (long n)) true])

(defn- registers
  "Puts an entry's value under its key."
  [state {:keys [key value]} _ctx]
  [(assoc state key value) true])

(defn- look-up [state {:keys [key]} _ctx]
  (get state key))

(defn- lookups
  "Registers that an entry can also read."
  [state entry ctx]
  (if (= :get (:op entry))
    [state (look-up state entry ctx)]
    (registers state entry ctx)))

(defn- machine [kind]
  (case kind
    (:bytes :edn) {:reducer counting, :initial-state 0}
    :registers    {:reducer registers, :initial-state {}}
    :lookups      {:reducer lookups, :query look-up, :initial-state {}}
    :kv           {:machine :kv}))

(defn- start! [{:keys [name servers dir machine-kind config]}]
  (let [node (raft/start (merge {:this-server name, :servers servers, :log-directory (io/file dir name), :log-level :error}
                                (machine machine-kind)
                                config))]
    (reset! running {:node node, :name name, :store (when (= :kv machine-kind) (kv/attach node))})
    {:pid (.pid (java.lang.ProcessHandle/current))}))

(defn- lead! []
  (let [{:keys [node name]} @running
        end (+ (System/nanoTime) 30000000000)]
    (loop []
      (cond
        (raft/leader? node)       {:leader name}
        (> (System/nanoTime) end) (throw (ex-info (str name " did not become the leader.") {}))
        ;; An election can interrupt a transfer, which is then retried.
        :else (do (try @(raft/transfer-leader! node name {:timeout-ms 3000})
                       (catch clojure.lang.ExceptionInfo _ (Thread/sleep 20)))
                  (recur))))))

(defn- collecting-ms
  "Total pause time of this JVM for garbage collections."
  []
  (transduce (map #(.getCollectionTime ^GarbageCollectorMXBean %)) + 0 (ManagementFactory/getGarbageCollectorMXBeans)))

(defn- facts []
  (let [{:keys [leader term index members fsync]} (raft/status (:node @running))]
    {:leader leader, :term term, :index index, :voters (count (filter :voter members)), :syncs (:count fsync), :collecting_ms (collecting-ms)}))

(defn- load! [{:keys [kind n seconds warm-up bytes]}]
  (let [{:keys [node store]} @running]
    (writers/measured! (writers/submitter kind node store bytes) n warm-up seconds)))

(defn- keys! [{:keys [n bytes], total :count}]
  (writers/fill! (:store @running) total bytes n))

(defonce ^:private kept (atom nil))

(def ^:private write-patience-ms "Longer than any collection of the writer's own JVM." 60000)

(defn- write-one! [kind i]
  (let [{:keys [node store]} @running
        k (str "key-" (rem (long i) 1000))]
    (case kind
      :kv  (kv/put!! store k i {:timeout-ms write-patience-ms})
      :registers
           (let [answer (promise)]
             (raft/new-entry node {:op :set, :key k, :value i} (fn [x] (deliver answer x)) write-patience-ms)
             (when (instance? Throwable @answer)
               (throw @answer))))))

(defn- write!
  "Makes one write after another for `seconds`. Returns the times of the acknowledgements, in milliseconds since 1970."
  [{:keys [kind seconds]}]
  (let [end (+ (System/currentTimeMillis) (* 1000 (long seconds)))]
    (loop [i 0, at (transient [])]
      (if (< (System/currentTimeMillis) end)
        (do (write-one! kind i)
            (recur (inc i) (conj! at (System/currentTimeMillis))))
        (persistent! at)))))

(defn- gaps
  "Gaps between the leader's appends: `{:max-ms m :counts [[up-to-ms n] ...]}`. The counts are cumulative; the last one
  is the total."
  []
  (let [text  (raft/metrics (:node @running))
        found (re-seq #"quorate_append_gap_seconds_bucket\{le=\"([^\"]+)\"\} (\d+)" text)]
    {:max-ms (* 1000.0 (parse-double (second (re-find #"(?m)^quorate_append_gap_max_seconds (\S+)" text))))
     :counts (mapv (fn [[_ le n]] [(when-not (str/starts-with? le "+") (* 1000.0 (parse-double le))) (parse-long n)]) found)}))

(defn- answer
  "The answer to a question, see above."
  [{:keys [op] :as question}]
  (case op
    :start (start! question)
    :lead  (lead!)
    :facts (facts)
    :load  (load! question)
    :keys  (keys! question)
    :fill  (do (reset! kept (heap/live (:mib question))) true)
    :collect (heap/collect! (:seconds question) (:between-ms question))
    :write (write! question)
    :gaps  (gaps)))

(defn -main
  "Serves until stdin ends."
  []
  (process/answering! answer)
  (some-> @running :node raft/close)
  (System/exit 0))
