(ns quorate.ring.warnings-test
  "A server reports what would otherwise fail silently: logs that are never trimmed, and refused host names."
  (:require [clojure.string :as str]
            [clojure.test :refer [deftest is testing]]
            [clojure.tools.logging :as logging]
            [quorate.cli.support :as cli]
            [quorate.clusters :refer [eventually]]
            [quorate.impl.log-queue :as log-queue]
            [quorate.queues :as q]
            [quorate.queues.old-data :as old-data]
            [quorate.ring :as ring]
            [quorate.ring.access.known-tokens :as known-tokens]
            [quorate.ring.api :as api]
            [quorate.ring.api.unconfigured-logs :as unconfigured-logs]
            [quorate.ring.monitoring.queue-metrics :as queue-metrics]
            [quorate.test :as qt]))

(set! *warn-on-reflection* true)

(defn- old-log! [store log-name]
  (old-data/log! store log-name {:entries 3, :consumed 3})
  (q/log store log-name))

(deftest the-status-prints-the-commands-that-start-trimming-old-logs
  (with-redefs [queue-metrics/budget-ms 25000, unconfigured-logs/wait-ms 25000]
    (api/with-server [store {:keys [url] :as http}]
      (let [logs     (mapv #(old-log! store %) [:events "audit"])
            _        (q/append!! (q/log store "new") 0)
            flagged  (fn [] (set (map second (re-seq #"(?m)^quorate_log_unconfigured\{log=\"(.*)\"} 1$"
                                                     (api/text http "GET /metrics")))))
            commands (re-seq #"(?m)^  quorate (logs configure .*)" (cli/output url "status"))]
        (is (= #{":events" "audit"} (flagged)))
        (is (= #{"logs configure :events --keys edn" "logs configure audit"} (set (map second commands))))
        (is (re-find #"never trimmed" (cli/output url "logs" "show" "audit")))
        (is (= [3 3] (map (comp :count deref) logs)) "reporting trims nothing")
        (doseq [[_ command] commands]
          (apply cli/output url (str/split command #" ")))
        (is (eventually #(= [0 0] (map (comp :count deref) logs))))
        (is (= #{} (flagged)))
        (is (not (re-find #"trimmed" (cli/output url "status"))))
        (testing "a token sees only the names that it may read"
          (run! #(old-log! store %) ["mine" "theirs"])
          (let [admin (api/with-token http {:admin true})]
            (is (= {:count 2, :logs [{:name "mine", :edn "\"mine\""}]}
                   (:unconfigured_logs (api/data (api/with-token admin {:read ["_logs/mine"]}) "GET /_cluster"))))))))))

(deftest the-command-line-merges-or-replaces-the-options-of-a-log
  (api/with-server [store {:keys [url]}]
    (let [configure (fn [& flags]
                      (apply cli/output url "logs" "configure" "events" flags)
                      (q/options (q/log store "events")))]
      (is (= {:keep {:ms 2592000000, :count 5}} (configure "--keep-ms" 2592000000 "--keep-count" 5) (configure)))
      (is (= {:keep {:ms 2592000000, :count 5}, :limit {:bytes 9}} (configure "--limit-bytes" 9)))
      (is (= {:limit {:count 7}} (configure "--limit-count" 7 "--replace")))
      (is (re-find #"^2 --keep-count must be" (cli/failure url "logs" "configure" "events" "--keep-count" 0))))))

(deftest the-health-check-reveals-a-refused-host
  (with-open [cluster (qt/cluster 1 api/patient)]
    (let [logged  (atom [])
          handler #(ring/handler (qt/node cluster "a") (assoc % :insecure? true))
          ask     (fn [handle host uri query]
                    (let [{:keys [status body]} (handle {:request-method :get, :uri uri, :query-string query
                                                         :headers {"host" host}})]
                      (str status " " (slurp body))))
          ;; A check fails if the machine is too busy for its deadline.
          answers (fn [pattern & request] (eventually #(re-find pattern (apply ask request))))
          open    (handler {:allowed-hosts ["kv.example"]})]
      (with-redefs [logging/log* (fn [_ level _ message] (when (= :warn level) (swap! logged conj (str message))))]
        (is (answers #"^200 ok\nwarning: .*\"quorate.svc\".*ALLOWED_HOSTS" open "quorate.svc" "/_health" "probe=1"))
        (is (answers #"^403 " open "quorate.svc" "/metrics" nil))
        (is (answers #"^503 .*ALLOWED_HOSTS" open "quorate.svc" "/_health" "check_host=true"))
        (log-queue/flush! log-queue/shared 60000)
        (is (= 1 (count (filter #(re-find #"quorate.svc.*ALLOWED_HOSTS" %) @logged)))))
      (testing "on an idle server, whose copy of the tokens has expired"
        (with-redefs [known-tokens/current (constantly :unknown)]
          (is (answers #"^200 ok\nwarning: " open "quorate.svc" "/_health" nil))))
      (is (answers #"^400 check_host" open "kv.example" "/_health" "check_host=yes"))
      (testing "but not a host that is served"
        (is (answers #"^200 ok\n\z" open "kv.example" "/_health" "check_host=true"))
        (is (answers #"^200 ok\n\z" (handler {:admin-token api/admin}) "quorate.svc" "/_health" "check_host=true")))
      (testing "nor any host once the cluster has a token"
        (api/with-token (api/serve (qt/node cluster "a")) {:admin true})
        (is (answers #"^200 ok\n\z" open "quorate.svc" "/_health" "check_host=true"))
        (with-redefs [known-tokens/current (constantly :unknown)]
          (is (answers #"^200 ok\n\z" open "quorate.svc" "/_health" "check_host=true")))))))
