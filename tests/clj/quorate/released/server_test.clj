(ns quorate.released.server-test
  "The HTTP requests, command lines and metrics of the last release still work, on real servers."
  (:require [clojure.string :as str]
            [clojure.test :refer [deftest is]]
            [quorate.cli :as cli]
            [quorate.clusters :as clusters]
            [quorate.common.certificates :as certificates]
            [quorate.kv :as kv]
            [quorate.queues :as queues]
            [quorate.raft :as raft]
            [quorate.released.fixtures :as fixtures :refer [documented with-server]]
            [quorate.ring :as ring]
            [quorate.ring.config.flags :as flags]
            [quorate.ring.json :as json])
  (:import (java.io StringWriter)
           (java.lang AutoCloseable)
           (java.net URI)
           (java.net.http HttpClient HttpRequest HttpRequest$BodyPublishers HttpResponse HttpResponse$BodyHandlers)
           (java.time Duration)))

(set! *warn-on-reflection* true)

(def ^:private one-partition {"REPLICAS" "1"})

(defn- expand
  "Replaces each `{name}` in `text` with its entry in `values`."
  [values text]
  (str/replace text #"\{([a-z]+)\}" (fn [[whole k]] (str (values k whole)))))

;; --- HTTP

(defn- send! ^HttpResponse [^HttpClient client method url headers body]
  (let [request (-> (HttpRequest/newBuilder (URI/create url))
                    (.timeout (Duration/ofSeconds 60))
                    (.method method (if body
                                      (HttpRequest$BodyPublishers/ofString body)
                                      (HttpRequest$BodyPublishers/noBody))))]
    (doseq [[k v] headers]
      (.header request k v))
    (.send client (.build request) (HttpResponse$BodyHandlers/ofString))))

(defn- exchange!
  "Checks one response. Returns `values` with its Location and its JSON fields, for the requests that follow."
  [client url values [method path headers status wanted body :as exchange]]
  (let [response (send! client method (str url (expand values path)) (update-vals headers #(expand values %))
                        (or body (when (= "PUT" method) "value")))
        header   #(.orElse (.firstValue (.headers response) %) nil)
        fields   (when (str/starts-with? (str (header "Content-Type")) "application/json")
                   (json/read (.body response)))]
    (is (= [status []] [(.statusCode response) (remove header wanted)]) (str exchange " " (.body response)))
    (cond-> values
      (map? fields)       (merge fields)
      (header "Location") (assoc "location" (header "Location")))))

(deftest requests-get-the-released-responses
  (doseq [[k variables] {:http nil, :http-with-partitions one-partition}
          exchanges     (documented k)]
    (with-server variables #(reduce (partial exchange! (HttpClient/newHttpClient) %) {} exchanges))))

(deftest openapi-lists-the-released-routes
  (let [{:strs [paths components]} (with-server nil #(json/read (slurp (str % "/_openapi.json"))))]
    (doseq [[schema fields] (documented :schemas)]
      (is (= [] (remove (get-in components ["schemas" schema "properties"] {}) fields)) schema))
    (doseq [[method path parameters] (documented :routes)
            :let [operation (get-in paths [path (str/lower-case method)])
                  listed    (set (map #(get % "name") (get operation "parameters")))]]
      (is (and operation (every? listed parameters)) (str method " " path " " parameters)))))

;; --- the command line

(defn- run-cli
  "The exit status and the output of a command line."
  [words]
  (let [out (StringWriter.)]
    (binding [*out* out, *err* out]
      [(deref (future (cli/run words)) 60000 :timeout) (str out)])))

(deftest command-lines-exit-as-released
  (doseq [commands (documented :commands)]
    (clusters/with-directory
     (fn [directory]
       (fixtures/unpack fixtures/latest directory)
       (with-server one-partition
         (fn [url]
           (doseq [[line expected] commands
                   :let [words           (map #(expand {"dir" directory} %) (str/split line #" "))
                         [status output] (run-cli (concat ["--server" url] words))]]
             (is (= expected status) (str line ": " output)))))))))

(deftest commands-take-their-released-flags
  (doseq [[command flags] (documented :command-flags), flag flags
          ;; The unknown flag keeps the command from running, and is reported only if it is the first.
          :let [[status output] (run-cli (concat (str/split command #" ") [flag "1" "--no-such-flag"]))]]
    (is (and (= 2 status) (str/includes? output "--no-such-flag")) (str command " " flag ": " output))))

(deftest serve-takes-variables-as-flags-and-from-a-file
  (doseq [command ["serve" "load"]]
    (is (= 0 (first (run-cli ["help" command]))) command))
  (clusters/with-directory
   (fn [directory]
     (doseq [variable (documented :variables)
             :let [option (-> variable (str/replace #"^QUORATE_" "") str/lower-case (str/replace "_" "-"))
                   file   (doto (str directory "/config.edn") (spit {(keyword option) 1}))]]
       (is (= {variable "1"} (flags/variables [(str "--" option) "1"]) (flags/variables ["--config" file])))))))

;; --- metrics

(defn- cluster-metrics
  "Some metrics need peers, partitions or a log with a limit."
  []
  (clusters/with-nodes ["a" "b"] #(kv/open (assoc % :replicas 2, :default-command-timeout 30000)) kv/close
    (fn [stores]
      (queues/append!! (queues/log (stores "a") :events {:limit {:count 10}}) 1)
      (str/join (map raft/metrics (vals stores))))))

(defn- shared-sync-metrics
  "One metric appears only once several partitions share the journal of their node."
  []
  (clusters/with-directory
   (fn [directory]
     (with-open [^AutoCloseable store (kv/open (fixtures/config directory "a" {:replicas 1, :split-at (range 1 8)}))]
       (clusters/eventually (fn []
                              (run! deref (mapv #(kv/put! store % 1) (take 64 (cycle (range 8)))))
                              (str/includes? (raft/metrics store) "quorate_groups_syncs_total")))
       (raft/metrics store)))))

(defn- user-transport-metrics []
  (clusters/with-directory
   (fn [directory]
     (let [config (fixtures/config directory "a" {:reducer   fixtures/sum, :initial-state 0, :machine-version 1
                                                  :transport :user, :send-rpc-fn (constantly nil)})]
       (with-open [^AutoCloseable node (raft/start config)]
         (raft/submit!! node 1)
         (raft/metrics node))))))

(defn- tls-and-client-metrics []
  (clusters/with-directory
   (fn [directory]
     (let [tls                (fixtures/certificate! directory)
           [address for-raft] (clusters/free-addresses 2)]
       (with-open [store  (kv/open (fixtures/config directory "a" {:servers {"a" for-raft}, :tls tls
                                                                   :clients {:listen address}}))
                   client (kv/connect {:servers [address], :tls (select-keys tls [:ca]), :connect-timeout-ms 60000})
                   server (ring/serve store {:port 0, :tls tls})]
         (queues/put!! (queues/queue store :mail) 1)
         (queues/append!! (queues/log store :events) 1)
         (let [https  (-> (HttpClient/newBuilder) (.sslContext (certificates/trusting (:ca tls))) .build)
               scrape #(.body (send! https "GET" (str (:url server) "/metrics") {} nil))]
           ;; A slow scrape leaves out queues and logs, and the disk is sampled in the background.
           (str (raft/metrics client)
                (clusters/eventually #(let [text (scrape)]
                                        (when (every? (partial str/includes? text)
                                                      ["quorate_queue_jobs" "quorate_log_entries" "quorate_disk_"])
                                          text))))))))))

(defn- compaction-metrics
  "One metric exists only during a compaction."
  []
  (clusters/with-directory
   (fn [directory]
     (with-open [store (kv/open (fixtures/config directory "a" nil))]
       (kv/txn!! store {:then (vec (for [i (range 20000)] [:put i i]))})
       (clusters/eventually (fn []
                              (let [compaction (kv/compact! store)
                                    samples    (repeatedly #(when-not (future-done? compaction) (raft/metrics store)))
                                    found      (some #(when (str/includes? % "compaction_progress") %)
                                                     (take-while some? samples))]
                                @compaction
                                found)))))))

(defn- optional-metrics
  "Those of the features that are off by default."
  []
  (with-server {"QUORATE_ZONE" "east", "QUORATE_QUOTA_BYTES" "1GiB", "QUORATE_HISTORY_RETENTION_MS" "600000"}
    (fn [url]
      (clusters/eventually #(let [text (slurp (str url "/metrics"))]
                              (when (every? (partial str/includes? text) ["quorate_history_" "quorate_survives_"])
                                text))))))

(defn- metric-types
  "The names and types of all metrics."
  []
  (let [text (str (with-server nil #(slurp (str % "/metrics"))) (cluster-metrics) (shared-sync-metrics)
                  (user-transport-metrics) (tls-and-client-metrics) (compaction-metrics) (optional-metrics))]
    (set (map rest (re-seq #"(?m)^# TYPE (\S+) (\S+)$" text)))))

(deftest metrics-keep-their-names-and-types
  (let [types (metric-types)]
    (is (= [] (remove types (documented :metrics))))))
