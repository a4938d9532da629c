(ns quorate.cluster.variables-test
  "Every variable of the standalone server changes what a running server does."
  (:require [clojure.java.io :as io]
            [clojure.string :as str]
            [clojure.test :refer [deftest is testing]]
            [quorate.cli.support :as support]
            [quorate.cluster.http :as http]
            [quorate.cluster.nodes :as nodes]
            [quorate.cluster.process :as process]
            [quorate.clusters :as clusters :refer [eventually]]
            [quorate.impl.audit :as audit]
            [quorate.impl.config :as node-config]
            [quorate.raft :as raft]
            [quorate.ring.api :as api]
            [quorate.ring.config.environment :as environment]
            [quorate.ring.config.settings :as settings]
            [quorate.ring.main :as main]
            [quorate.ring.raw :as raw])
  (:import (clojure.lang ExceptionInfo)
           (java.io IOException)
           (java.net Socket SocketTimeoutException)))

(set! *warn-on-reflection* true)

;; --- what a server shows

(defn- node [{:keys [running]}] (:kv @(:store running)))
(defn- status [server] (raft/status (node server)))
(defn- metric [server series]
  (some-> (re-find (re-pattern (str "(?m)^" series " (\\S+)$")) (raft/metrics (node server))) second parse-double))

(defn- listens? [^String host port]
  (try (with-open [_ (Socket. host (int (parse-long port)))] true)
       (catch IOException _ false)))

(defn- refused [pattern] #(re-find pattern (str (:refusal %))))

(defn- engine-has
  "For what only a failure would show. The engine's own tests cover the effect."
  [path value]
  #(= value (get-in (:engine %) path)))

(defn- closed? [^Socket socket]
  (try (.readAllBytes (.getInputStream socket))
       true
       (catch SocketTimeoutException _ false)
       (catch IOException _ true)))

(defn- closes-after [text]
  (fn [server] (with-open [socket (raw/connect server)] (raw/send! socket text) (closed? socket))))

(defn- closes-a-surplus-connection?
  "Jetty opens connections on several threads, so the first to connect need not be the oldest."
  [server]
  (let [sockets (vec (repeatedly 12 #(doto (raw/connect server) (.setSoTimeout 1))))]
    (try (eventually #(some closed? sockets))
         (finally (run! #(.close ^Socket %) sockets)))))

(defn- drops-a-slow-reader? [server]
  (api/call server "PUT /large" :body (.repeat "v" 8000000))
  (with-open [socket (raw/connect server)]
    (raw/send! socket (raw/head "GET /large"))
    (eventually #(try (raw/send! socket "\r\n") false (catch IOException _ true)))))

(defn- serves-while-stopping? [{:keys [running] :as server}]
  (let [stopping (future (main/stop running))]
    (try (and (eventually #(= 503 (api/status server "GET /_ready"))) (= 201 (api/status server "PUT /k" :body "v")))
         (finally (future-cancel stopping)))))

(defn- audits-a-write? [server]
  (let [lines (atom [])]
    (with-redefs [audit/shared (audit/audit-log)]
      (audit/write-with! (fn [_ line] (swap! lines conj line)))
      (api/call server "PUT /k" :body "v")
      (audit/flush! 60000)
      (some #(str/includes? % "putKey") @lines))))

(defn- accepts-host? [server]
  (with-open [socket (raw/connect server)]
    (raw/send! socket (str/replace (raw/head "GET /_keys") "localhost" "kv.example"))
    (= 200 (raw/status (raw/receive socket)))))

(defn- with-data [server n] (api/call server (str "PUT /" (random-uuid)) :body (.repeat "v" n)) server)

;; --- the table

(def ^:private patient
  "Nothing but the variable under test ends a connection."
  (zipmap ["HTTP_IDLE_MS" "HTTP_HEADER_MS" "HTTP_BODY_MS" "HTTP_SEND_MS"] (repeat "600000")))

(defn- rows
  "For each variable: a `:value`, other variables to set `:with` it, and whether a server `:shows?` its effect. It must
  not show that without the variable, which is checked unless that would only wait: `:waits?`. That server also gets
  the variables in `:off`. `:alone?` servers may have no quorum if they have a CLUSTER."
  [{:keys [folder port peer nobody tls other-tls]}]
  (let [secure   {"TLS_CERT" (:cert tls), "TLS_KEY" (:key tls), "TLS_CA" (:ca tls)}
        deserted {"CLUSTER" nobody}]
    {"NAME"          {:value "named", :shows? #(= "named" (:name (status %)))}
     "HOST"          {:value "127.0.0.2", :shows? #(str/starts-with? (:name (status %)) "127.0.0.2:")}
     "PORT"          {:value port, :shows? (fn [_] (listens? "127.0.0.1" port))}
     "LISTEN"        {:value "127.0.0.2", :with {"PORT" port}, :shows? (fn [_] (listens? "127.0.0.2" port))}
     "RAFT_PORT"     {:value port, :shows? (fn [_] (listens? "127.0.0.1" port))}
     "CLIENT_PORT"   {:value port, :shows? (fn [_] (listens? "127.0.0.1" port))}
     "CLIENT_LISTEN" {:value "127.0.0.2", :with {"CLIENT_PORT" port}, :shows? (fn [_] (listens? "127.0.0.2" port))}
     "DATA_DIR"      {:value (str folder "/chosen"), :shows? (fn [_] (seq (.list (io/file folder "chosen"))))}
     "CLUSTER"       {:value nobody, :alone? true
                      :shows? #(and (= 503 (api/status % "GET /_health")) (nil? (:leader (status %))))}
     "JOIN"          {:value "true", :with deserted, :alone? true, :shows? (refused #"none of .* answered")}
     "READ_REPLICA"  {:value "true", :with {"CLUSTER" peer}, :off deserted, :alone? true
                      :shows? #(and (:running %) (some (every-pred :read-replica (comp not :voter))
                                                       (:members (status %))))}
     "QUORATE_ZONE"  {:value "north", :shows? #(= "north" (:zone (status %)))}

     "QUORATE_CLIENT_ADVERTISE" {:value  "db.example:7", :with {"CLIENT_PORT" port}
                                 :shows? (engine-has [:clients :advertise] "db.example:7")}
     "READ_REPLICA_TTL_MS"      {:value  "4321", :with {"CLUSTER" peer, "READ_REPLICA" "true"}
                                 :shows? (engine-has [:read-replica-ttl-ms] 4321)}

     "TLS_CERT"             {:value (:cert other-tls), :with secure, :shows? (refused #"(?i)key")}
     "TLS_KEY"              {:value (:key other-tls), :with secure, :shows? (refused #"(?i)key")}
     "TLS_CA"               {:value  (:ca other-tls), :with secure
                             :shows? #(some (comp #{(:ca other-tls)} :file) (:certificates (status %)))}
     "HTTPS"                {:value  "true", :with secure
                             :shows? #(= 0 (first (support/run (str/replace (:url %) "http:" "https:")
                                                               "health" "--ca" (:ca tls) "--timeout" "5")))}
     "INSECURE"             {:value "true", :with {"LISTEN" "0.0.0.0", "ADMIN_TOKEN" api/admin}, :shows? :running}
     "ADMIN_TOKEN"          {:value api/admin, :shows? #(= 401 (api/status % "GET /k"))}
     "ALLOWED_HOSTS"        {:value "kv.example", :shows? accepts-host?}
     "QUORATE_AUDIT_WRITES" {:value "true", :shows? audits-a-write?}
     "ASSUME_NO_TOKENS"     {:value  "true", :with (assoc deserted "COMMAND_TIMEOUT_MS" "500"), :alone? true
                             :shows? #(= 404 (api/status % "GET /k?consistency=local"))}

     "SPLIT_AT"         {:value "m", :shows? #(= 2 (count (:partitions (status %))))}
     "REPLICAS"         {:value "1", :shows? #(= 1 (count (:partitions (status %))))}
     "SPLIT_BYTES"      {:value "4321", :with {"REPLICAS" "1"}, :shows? (engine-has [:split-bytes] 4321)}
     "REPLACE_AFTER_MS" {:value "4321", :with {"REPLICAS" "1"}, :shows? (engine-has [:replace-after-ms] 4321)}

     "ELECTION_TIMEOUT_MS" {:value "4321", :shows? (engine-has [:election-timeout-ms] 4321)}
     "HEARTBEAT_MS"        {:value "43", :shows? (engine-has [:heartbeat-ms] 43)}
     "COMMAND_TIMEOUT_MS"  {:value  "54", :with deserted, :alone? true
                            :shows? #(str/includes? (api/text % "GET /_health") "within 54 ms")}
     "SHUTDOWN_DELAY_MS"   {:value "600000", :waits? true, :shows? serves-while-stopping?}

     "STORAGE"                      {:value "fjall", :shows? #(= :fjall (:engine (:storage (status %))))}
     "QUORATE_HISTORY_RETENTION_MS" {:value  "60000", :with {"ADMIN_TOKEN" api/admin}
                                     :shows? #(-> (api/with-token (assoc % :token api/admin) {:read ["k"]})
                                                  (api/status "GET /_history?prefix=k&at=1")
                                                  (not= 403))}
     "QUORATE_DISK_RESERVE_BYTES"   {:value "3MiB", :shows? #(= 3145728.0 (metric % "quorate_disk_reserve_bytes"))}
     "QUORATE_COMPACTION_RESERVE"   {:value  "true", :with {"QUORATE_DISK_RESERVE_BYTES" "0"}
                                     :shows? #(some-> (metric (with-data % 1000) "quorate_disk_reserve_bytes") pos?)}
     "QUORATE_QUOTA_BYTES"          {:value "1KiB", :shows? #(= 507 (api/status (with-data % 2000) "PUT /k" :body "v"))}

     "HTTP_HEADER_BYTES" {:value "1024", :shows? #(= 414 (api/status % (str "GET /" (.repeat "k" 2000))))}
     "HTTP_BODY_BYTES"   {:value "10", :shows? #(= 413 (api/status % "PUT /k" :body "eleven byte"))}
     "HTTP_CONNECTIONS"  {:value "8", :waits? true, :shows? closes-a-surplus-connection?}
     "HTTP_IDLE_MS"      {:value "100", :waits? true, :shows? (closes-after "")}
     "HTTP_HEADER_MS"    {:value "100", :waits? true, :shows? (closes-after "GET /k HT")}
     "HTTP_BODY_MS"      {:value "100", :waits? true, :shows? (closes-after (raw/head "PUT /k" "Content-Length: 9"))}
     "HTTP_SEND_MS"      {:value "100", :waits? true, :shows? drops-a-slow-reader?}}))

(def ^:private process-rows
  "Those that affect a whole process. `:shows?` gets a server of `quorate.cluster.process`."
  {"QUORATE_LOG"
   {:value "debug", :shows? #(re-find #"(?m)^\S+ \S+ FINE quorate\.engine\." (process/err-text %))}

   "QUORATE_NATIVE_MEMORY_BYTES"
   {:value  "100MiB"
    :shows? #(re-find #"(?m)^quorate_native_memory_budget_bytes 104857600$" (:text (http/ask % "GET" "/metrics")))}})

(deftest every-documented-variable-has-a-row
  (let [manual     (str (slurp "docs/configuration.md") (slurp "docs/reference/settings.md"))
        documented (for [variable (re-seq #"\bQUORATE_[A-Z]+(?:_[A-Z]+)*\b" manual)
                         :when    (not= "QUORATE_REWRITE" variable)]
                     (or (environment/prefixed (subs variable (count "QUORATE_"))) variable))]
    (is (= (into (set (keys settings/all)) documented) (set (concat (keys (rows {})) (keys process-rows))))
        "Add a row that shows what the variable changes.")))

;; --- running it

(defn- config-of [env] (:config (environment/configuration env {})))

(defn- with-server
  "Calls `f` with the `:url`, the `:running` server and the configuration that its `:engine` got, or with the `:refusal`
  to start."
  [folder env alone? f]
  (let [env        (merge patient {"PORT" (str (first (clusters/server-ports 1))), "COMMAND_TIMEOUT_MS" "60000"
                                   "DATA_DIR" (str folder "/" (random-uuid))}
                          env)
        engine     (promise)
        for-engine node-config/for-engine
        server     (try (with-redefs [node-config/for-engine #(doto (apply for-engine %&) engine)
                                      main/join-ms           (if (= "true" (env "JOIN")) 1 60000)]
                          {:running (main/start (config-of env)), :url (str "http://127.0.0.1:" (env "PORT"))
                           :engine  @engine})
                        (catch ExceptionInfo e {:refusal (ex-message e)}))]
    (try (when (and (:running server) (not (and alone? (env "CLUSTER"))))
           (is (eventually #(let [{:keys [leader partitions]} (status server)]
                              (and leader (every? :leader partitions))))))
         (f server)
         (finally (some-> (:running server) (assoc :delay-ms 0, :drain-ms 100) main/stop)))))

(defn- flag? [variable] (= :flag (:type (settings/all variable))))

(deftest every-variable-changes-a-server
  (clusters/with-directory
   (fn [folder]
     (with-server folder nil false
       (fn [peer]
         (let [[port nobody] (clusters/server-ports 2)
               certificate   #(support/certificate! (doto (io/file folder %) .mkdir))]
           (doseq [[variable {:keys [value with off shows? waits? alone?]}]
                   (rows {:folder folder, :port (str port), :peer (:url peer), :nobody (str "http://127.0.0.1:" nobody)
                          :tls (certificate "one"), :other-tls (certificate "other")})]
             (testing variable
               (when-not waits?
                 (with-server folder (merge with off (when (flag? variable) {variable "false"})) alone?
                   #(is (not (shows? %)) "it shows without the variable")))
               (with-server folder (assoc with variable value) alone?
                 #(is (eventually (fn [] (shows? %))) (:refusal %)))))))))))

(deftest some-variables-change-the-process
  (nodes/with-folder
    (fn [folder]
      (let [[one other]    (map #(nodes/variables folder [] %) (clusters/server-ports 2))
            [with without] (nodes/start (merge one (update-vals process-rows :value)) other)]
        (is (= 201 (:status (http/ask with "PUT" "/k" :body "classified"))))
        (doseq [[variable {:keys [shows?]}] process-rows]
          (is (and (eventually #(shows? with)) (not (shows? without))) variable))
        (is (not (str/includes? (process/err-text with) "classified")) "no level logs values")))))

(deftest every-spelling-of-a-boolean-means-the-same
  (clusters/with-directory
   (fn [folder]
     (let [all (rows {:peer "http://127.0.0.1:1", :nobody "http://127.0.0.1:1", :tls (support/certificate! folder)})]
       (doseq [variable (filter flag? (keys settings/all))
               written  (cons variable (when (environment/prefixed variable) [(str "QUORATE_" variable)]))
               :let     [outcome #(try (environment/configuration (assoc (:with (all variable)) %1 %2) {})
                                       (catch ExceptionInfo e {:refusal (ex-message e)}))]]
         (testing written
           (is (not= (outcome variable "true") (outcome variable "false")))
           (doseq [[meaning spellings] {"true"  ["true" "TRUE" "True" "yes" "YES" "1" " true\r"]
                                        "false" ["false" "FALSE" "False" "no" "NO" "0" " false\r"]}
                   spelling            spellings]
             (is (= (outcome variable meaning) (outcome written spelling)) spelling))
           (doseq [other ["on" "off" "y" "enabled" "\"true\""]
                   :let  [{:keys [refusal warnings]} (outcome written other)]]
             (is (re-find #"must be true or false" (str refusal (first warnings))) other))))))))
