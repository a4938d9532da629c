(ns quorate.ring.monitoring-test
  "The metrics of real servers, and that the alerts, the dashboard and the manual match them."
  (:require [clojure.java.io :as io]
            [clojure.java.shell :as shell]
            [clojure.string :as str]
            [clojure.test :refer [deftest is testing use-fixtures]]
            [quorate.clusters :as clusters :refer [eventually]]
            [quorate.kv :as kv]
            [quorate.queues :as q]
            [quorate.raft :as raft]
            [quorate.ring.api :as api]
            [quorate.ring.monitoring.queue-metrics :as queue-metrics]
            [quorate.spi.inspection :as inspection]
            [quorate.test :as qt]
            [quorate.tls-test :as tls-test])
  (:import (java.io Closeable)))

(set! *warn-on-reflection* true)

(use-fixtures :once #(with-redefs [queue-metrics/budget-ms 25000] (%)))

(defn- samples [text]
  (let [found (re-seq #"(?m)^quorate_(.+) (\S+)$" text)]
    (is (apply distinct? nil (map second found)))
    (into {} (for [[_ series value] found] [series (parse-double value)]))))

(defn- scrape [server]
  (samples (api/text server "GET /metrics")))

(defn- queues-in [scraped]
  (set (keep #(second (re-matches #"queue_jobs\{queue=\"(.*)\"}" %)) (keys scraped))))

(defn- fill! [store]
  (let [mail   (q/queue store "mail")
        events (q/log store "events" {:limit {:count 10}})]
    (dotimes [i 4] (q/put!! mail i))
    (q/dead!! (q/take!! mail) "bounced")
    (q/take!! mail)
    (.close ^Closeable (q/reader events "audit"))
    (dotimes [i 2] (q/append!! events i))))

(def ^:private filled
  {"queue_jobs{queue=\"mail\"}"         3.0, "queue_ready_jobs{queue=\"mail\"}" 2.0
   "queue_dead_letters{queue=\"mail\"}" 1.0, "queue_held_jobs{queue=\"mail\"}"  1.0
   "log_reader_lag{log=\"events\"}"     2.0, "log_entries{log=\"events\"}"      2.0
   "metrics_truncated{kind=\"queues\"}" 0.0})

(deftest queues-and-logs-have-bounded-metrics
  (with-open [cluster (clusters/start 2 (assoc api/patient :replicas 2, :split-at ["m"], :session-ms 120000))]
    (let [store      (doto (qt/node cluster "a") fill!)
          server     (api/serve store :admin-token api/admin)
          limited    (api/with-token server {:read ["_queues/mail"]})
          truncated? #(= 1.0 (% "metrics_truncated{kind=\"queues\"}"))]
      (run! #(q/put!! (q/queue store %) 1) [:x ":x" "a\"\n\\"])
      (let [scraped (scrape server)]
        (is (= filled (select-keys scraped (keys filled))))
        (is (pos? (scraped "queue_oldest_job_age_seconds{queue=\"mail\"}")))
        (is (= #{"mail" ":x" "\\\":x\\\"" "a\\\"\\n\\\\"} (queues-in scraped))))
      (testing "a token sees only what it may read"
        (is (= [#{"mail"} nil] ((juxt queues-in #(% "log_entries{log=\"events\"}")) (scrape limited))))
        (is (not (str/includes? (api/text limited "GET /metrics") "\"events\"")))
        (doseq [reader [server (api/with-token server {:read ["_logs/events"]})]]
          (is (= 0.2 ((scrape reader) "log_used_ratio{log=\"events\"}")))))
      (testing "too many queues"
        (with-redefs [queue-metrics/names-max 2]
          (is (= [2 true] ((juxt (comp count queues-in) truncated?) (scrape server))))))
      (testing "reads that fail or hang"
        (let [release (promise)]
          (doseq [summary [(fn [& _] (throw (ex-info "unreadable" {}))) (fn [& _] @release)]]
            (with-redefs [queue-metrics/budget-ms 200, inspection/summary summary]
              (is (truncated? (scrape server)))))
          (deliver release {})))
      (testing "without a quorum"
        (qt/kill! cluster "b")
        (is (eventually #(nil? (:leader (raft/status store)))))
        (is (= filled (select-keys (scrape server) (keys filled))))))))

(deftest the-size-of-a-store-is-summed-over-its-partitions
  (with-open [cluster (qt/cluster 1 (assoc api/patient :replicas 1, :split-at ["m"]))]
    (let [store (qt/node cluster "a")]
      (run! #(kv/put!! store % (str/join (repeat 10000 "x"))) ["a" "z"])
      (let [{:keys [engine data-bytes], n :keys} (:storage (raft/status store))]
        (is (= 2 n))
        (is (< 20000 data-bytes 21000))
        (is (= [2.0 1.0] (map (samples (raft/metrics store))
                              ["store_keys" (str "store_info{engine=\"" (name engine) "\"}")])))))))

(defn- names [text]
  (set (re-seq #"quorate_[a-z_]+" text)))

(deftest servers-have-every-metric-of-the-alerts-and-the-dashboard
  (#'tls-test/with-certificates
   (fn [_ certificates]
     (let [tls #(update-vals (#'tls-test/files certificates %) str)]
       (clusters/with-nodes ["a" "b"]
         #(kv/open (merge % api/patient {:replicas 1, :zone "east", :tls (tls (:this-server %))
                                        :quota-bytes 1000000000}))
         kv/close
         (fn [{:strs [a b]}]
           (fill! a)
           (let [{:keys [url]} (api/serve a :tls (tls "a"))
                 get!   #(:out (shell/sh "curl" "-sk" "--noproxy" "*" "-m" "60" (str url %)))
                 text   #(str (get! "/key") (get! "/metrics") (raft/metrics b))
                 wanted (mapcat #(names (slurp (io/file "dev/dist" %))) ["alerts.yml" "grafana.json"])
                 ;; A budget would apply to all later tests of this process; `quorate.cluster.memory-test` has one.
                 absent #(remove (conj (names (str/replace (text) #"(?m)^#.*" "")) "quorate_native_memory_budget_bytes")
                                 wanted)]
             (is (< 30 (count wanted)))
             (is (eventually #(empty? (absent))))
             (testing "and the manual lists every metric"
               (is (empty? (remove (names (slurp "docs/reference/metrics.md"))
                                   (map second (re-seq #"# TYPE (\S+)" (text))))))))))))))

(deftest routes-without-a-token-name-no-tls-files
  (#'tls-test/with-certificates
   (fn [_ certificates]
     (let [tls #(#'tls-test/files certificates %)]
       (clusters/with-nodes ["a" "b"] #(kv/open (merge % api/patient {:tls (tls (:this-server %))})) kv/close
         (fn [{:strs [a b]}]
           (let [{:keys [url]} (api/serve a :tls (tls "b"), :admin-token api/admin)]
             (kv/close b)
             (run! #(spit % "damaged") [(:key (tls "a")) (:cert (tls "b"))])
             (doseq [path ["/_node" "/_health"]
                     :let [text #(:out (shell/sh "curl" "-sk" "--noproxy" "*" "-m" "60" (str url path)))]]
               (is (eventually #(every? (partial str/includes? (text)) ["<key file>" "<cert file>"])) (text))
               (is (not (str/includes? (text) (str certificates))))))))))))
