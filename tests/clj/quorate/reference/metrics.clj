(ns quorate.reference.metrics
  "docs/reference/metrics.md, from scrapes of nodes that between them use every feature."
  (:require [clojure.java.io :as io]
            [clojure.java.shell :as shell]
            [clojure.string :as str]
            [quorate.clusters :as clusters :refer [eventually]]
            [quorate.kv :as kv]
            [quorate.queues :as q]
            [quorate.raft :as raft]
            [quorate.reference.markdown :as md]
            [quorate.ring.api :as api]
            [quorate.ring.monitoring.queue-metrics :as queue-metrics]
            [quorate.tls-test :as tls-test])
  (:import (java.io Closeable File)))

(set! *warn-on-reflection* true)

(defn- families
  "The metrics that have samples in a scrape, by name, as `{:help :type :labels}`."
  [text]
  (into {} (for [[_ metric help type samples] (re-seq #"(?m)^# HELP (\S+) (.*)\n# TYPE \1 (\S+)\n([^#]+)" text)]
             [metric {:help   help, :type type
                      :labels (remove #{"le" "group"} (distinct (map second (re-seq #"[{,](\w+)=\"" samples))))}])))

(def ^:private engine "native/engine/src/node/report/metrics.rs")

(defn- unscraped
  "A budget would apply to all later tests of this process, a compaction is over too soon, and some file systems have
  no limit on inodes."
  []
  (into {} (for [metric ["quorate_native_memory_budget_bytes" "quorate_store_compaction_progress_ratio"
                         "quorate_disk_free_inodes"]
                 :let   [[_ help] (re-find (re-pattern (str "gauge\\(out, \"" metric "\", \"(.*?)\"")) (slurp engine))]]
             [metric {:help (or help (throw (ex-info (str engine " lacks " metric) {}))), :type "gauge"}])))

(defn- in-sources
  "The names that the code spells out; the scrapes are complete once they have all of these."
  []
  (set (for [^File file (cons (io/file engine) (mapcat (comp file-seq io/file) ["clj/src" "clj/server"]))
             :when      (.isFile file)
             [_ metric] (re-seq #"\"(quorate_[a-z_]*[a-z])\"" (slurp file))
             :when      (not= "quorate_datagrams" metric)]
         metric)))

(defn- with-node [config open f]
  (clusters/with-nodes ["a"] #(open (merge % api/patient config)) raft/close #(f (% "a"))))

(defn- of-single-nodes
  "The metrics of history, of a client, of a JVM state machine and of a custom transport."
  []
  (let [[address] (clusters/free-addresses 1)]
    (merge (with-node {:history-retention-ms 3600000, :clients {:listen address}} kv/open
             (fn [store]
               (with-open [^Closeable client (kv/connect (assoc api/patient :servers [address]
                                                                :connect-timeout-ms 60000))]
                 (kv/put!! client "key" 1)
                 (eventually #(str/includes? (raft/metrics store) "quorate_history_exportable"))
                 (families (str (raft/metrics store) (raft/metrics client))))))
           (with-node {:reducer (fn [state _ _] [state nil]), :machine-version 1
                       :transport :user, :send-rpc-fn (fn [& _])}
             raft/start
             (comp families raft/metrics)))))

(defn- scraped []
  (#'tls-test/with-certificates
   (fn [_ certificates]
     (let [tls #(update-vals (#'tls-test/files certificates %) str), known (merge (unscraped) (of-single-nodes))]
       (clusters/with-nodes ["a" "b"]
         #(kv/open (merge % api/patient {:replicas 2, :zone "east", :tls (tls (:this-server %)), :quota-bytes 1000000000
                                         :split-bytes 1000000000}))
         kv/close
         (fn [{:strs [a b]}]
           (q/put!! (q/queue a "mail") 1)
           (q/append!! (q/log a "events" {:limit {:count 10}}) 1)
           (let [{:keys [url]} (api/serve a :tls (tls "a"))
                 get!          #(:out (shell/sh "curl" "-sk" "--noproxy" "*" "-m" "60" (str url %)))
                 wanted        (in-sources)
                 found         (atom known)
                 scrape!       #(swap! found merge (families (get! "/metrics")) (families (raft/metrics b)))]
             (get! "/key")
             (eventually #(empty? (remove (scrape!) wanted)))
             @found)))))))

(def ^:private chapters
  "A metric belongs to the first whose pattern matches the start of its name, after `quorate_`."
  [["HTTP" #"http_"]
   ["Clients" #"client|unconfirmed"]
   ["Queues and logs" #"queue_|lock_|log_(entries|reader|unconfigured|used)|metrics_"]
   ["Partitions" #"partition|split"]
   ["Storage and memory" #"store_|disk_|quota|out_of_space|no_space|native_|history_|last_backup|log_|groups_|stalled"]
   ["Security" #"https_|certificate_|audit_"]
   ["Custom transport" #"datagrams_|carried_"]
   ["Cluster and replication" #""]])

(defn- chapter [metric]
  (some (fn [[title pattern]] (when (re-find (re-pattern (str "^quorate_(" pattern ")")) metric) title)) chapters))

(defn- alerts []
  (for [rule (rest (str/split (slurp "dev/dist/alerts.yml") #"- alert: "))
        :let [field #(second (re-find % rule))]]
    [(str "### " (field #"(\w+)"))
     (str (-> (field #"summary: \"(.*?)\"")
              (str/replace #"\{\{ *\$(?:labels\.)?(\w+).*?\}\}" #(md/code (str/upper-case (second %)))))
          ". Fires " (if-let [delay (field #"(?m)^ +for: (\w+)")] (str "after " delay) "at once") ".")
     (md/fence "promql" (str/replace (field #"expr: (?:>-\n)?(.*\n(?: {10}.*\n)*)") #"(?m)^ {10}" ""))]))

(defn page []
  (let [by-chapter (group-by (comp chapter key) (with-redefs [queue-metrics/budget-ms 25000] (scraped)))]
    (md/page "Metrics and alerts" "the help texts of the metrics and dev/dist/alerts.yml"
             "[Monitoring](monitoring.md) explains how to scrape and read these. Unused features have no metrics."
             (for [[title] (cons (peek chapters) (pop chapters))]
               [(str "## " title)
                (md/table ["Metric" "Type" "Labels" "Description"]
                          (for [[metric {:keys [type labels help]}] (sort-by key (by-chapter title))]
                            [(md/code metric) type (md/codes labels) help]))])
             "## Alerts"
             (alerts))))
