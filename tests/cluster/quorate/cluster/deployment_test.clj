(ns quorate.cluster.deployment-test
  "Bootstraps the shipped deployments and restarts them under load. `make test-deployments` runs the long form."
  (:require [clojure.java.io :as io]
            [clojure.java.shell :as shell]
            [clojure.string :as str]
            [clojure.test :refer [deftest is testing]]
            [quorate.cluster.machines :as machines]
            [quorate.cluster.manifests :as manifests]
            [quorate.cluster.nodes :as nodes]
            [quorate.cluster.process :as process]
            [quorate.impl.version :as version]
            [quorate.ring.config :as config]
            [quorate.ring.json :as json]))

(set! *warn-on-reflection* true)

(def ^:private all? (some? (System/getenv "QUORATE_ALL_DEPLOYMENTS")))

(defn- deployments []
  ;; Kubernetes itself forbids the underscore, but this lets the short form cover names like Compose's.
  {"Kubernetes" (manifests/kubernetes "my_app"), "Compose" (manifests/compose), "systemd" (manifests/systemd)})

(defn- fetch
  ([machine path] (fetch machine manifests/token path))
  ([machine token path]
   (with-open [connection (machines/connect machine)]
     (machines/exchange connection token "GET" path))))

(defn- await! [what running condition]
  (process/await! what 180 (vals @running) #(or (condition) (Thread/sleep 400))))

(defn- bootstrap!
  "Starts all servers before any of their names resolves."
  [cluster running]
  (reset! running (zipmap (map :name cluster) (map machines/launch cluster)))
  (doseq [{:keys [name alive] :as machine} cluster]
    (await! "start" running #(str/includes? (process/out-text (@running name)) "Quorate serves"))
    (is (str/includes? (process/out-text (@running name)) version/current))
    (is (or (nil? alive) (machines/passes? machine :alive)) "alive without a quorum"))
  (is (not (machines/passes? (first cluster) :ready)))
  (run! machines/publish! cluster)
  (doseq [machine cluster]
    (await! "readiness" running #(machines/passes? machine :ready))
    (await! "three voters" running #(str/includes? (:text (fetch machine "/metrics")) "\nquorate_voters 3"))
    (is (= 401 (:status (fetch machine nil "/key")))))
  ;; Only reports that were fetched over HTTPS have this field.
  (await! "peer reports" running
          (fn [] (every? #(% "raft_port") ((json/read (:text (fetch (first cluster) "/_cluster"))) "members")))))

(defn- now-ms ^long [] (quot (System/nanoTime) 1000000))

(defn- write-while
  "Writes new keys on one connection until the server asks to close it or `(continue?)` is false."
  [machine {:keys [writes phase]} continue?]
  (with-open [connection (machines/connect machine)]
    (loop []
      (let [began  (now-ms)
            during @phase
            k      (str (random-uuid))
            answer (machines/exchange connection manifests/token "PUT" (str "/" k))]
        (swap! writes conj (assoc answer :key k, :ms (- (now-ms) began), :server (:name machine), :phase during))
        (Thread/sleep (if all? 10 40))
        ;; Like a pool, it does not reuse a connection that may have been closed as idle during a stall.
        (when (and (not (:close? answer)) (continue?) (< (- (now-ms) began) 300))
          (recur))))))

(defn- writer
  "A client behind a TCP load balancer: new connections avoid the server that is `out`, but open ones stay on it."
  [home spare {:keys [out done] :as traffic}]
  (future
    (while (not @done)
      (if (= (:name home) @out)
        (write-while spare traffic #(and (not @done) (= (:name home) @out)))
        (write-while home traffic #(not @done))))))

(defn- await-writes [cluster running {:keys [writes writers]}]
  (let [before (count @writes)]
    (await! "writes on all servers" running
            (fn []
              (run! deref (filter realized? writers))
              (let [counts (frequencies (map :server (subvec @writes before)))]
                (every? #(<= 10 (counts (:name %) 0)) cluster))))))

(defn- restart! [{:keys [name] :as machine} running {:keys [out phase]}]
  (let [server (@running name)]
    (reset! out name)
    (reset! phase :stopping)
    (.destroy ^Process (:process server))
    (is (= 143 (process/wait-exit server 120)) (process/report server)))
  (reset! phase :starting)
  (swap! running assoc name (machines/launch machine))
  (await! "readiness after the restart" running #(machines/passes? machine :ready))
  (reset! out nil))

(defn- stored-keys [machine]
  (loop [found #{}, from nil]
    (let [page  (json/read (:text (fetch machine (str "/_keys?limit=1000" (some->> from (str "&cursor="))))))
          found (into found (map #(% "key")) (page "keys"))]
      (if (page "next") (recur found (page "next")) found))))

(defn- roll!
  "Restarts the leader, and in the long form the others too. Returns all writes."
  [cluster running]
  (let [traffic {:writes (atom []), :out (atom nil), :phase (atom :warming), :done (atom false)}
        traffic (assoc traffic :writers (mapv #(writer %1 %2 traffic) cluster (rest (cycle cluster))))]
    (try
      (await-writes cluster running traffic)
      (let [leader (await! "a leader" running #((json/read (:text (fetch (first cluster) "/_cluster"))) "leader"))]
        (doseq [machine (take (if all? 3 1) (sort-by #(not= leader (:name %)) cluster))]
          (restart! machine running traffic)
          (await-writes cluster running traffic)))
      (finally (reset! (:done traffic) true)))
    (run! deref (:writers traffic))
    @(:writes traffic)))

(defn- check-backup [folder cluster running job]
  (let [{:keys [exit out err ^java.io.File directory]} (machines/run-job folder cluster job)]
    (is (= [0 1] [exit (count (.list directory))]) (str out err))
    (doseq [machine cluster]
      (await! "the time of the backup" running
              #(re-find #"\nquorate_last_backup_timestamp_seconds [1-9]" (:text (fetch machine "/metrics")))))))

(deftest no-write-fails-in-a-rolling-restart
  (doseq [[platform deployment] (cond-> (deployments) (not all?) (select-keys ["Kubernetes"]))]
    (testing platform
      (nodes/with-folder
        (fn [folder]
          ;; The short form shares its machine with other tests.
          (let [patience (when-not all? {"COMMAND_TIMEOUT_MS" "60000", "ELECTION_TIMEOUT_MS" "2000"})
                cluster  (mapv #(update % :env merge patience) (machines/prepare folder deployment))
                running  (atom {})
                _        (bootstrap! cluster running)
                writes   (roll! cluster running)
                failed   (remove #(= 201 (:status %)) writes)
                longest  (fn [phase] (reduce max 0 (map :ms (filter #(= phase (:phase %)) writes))))]
            (is (empty? failed))
            (is (empty? (remove (stored-keys (first cluster)) (map :key writes))))
            (some->> (:backup deployment) (check-backup folder cluster running))
            (println (str "    " platform ": " (count writes) " writes, " (count failed) " failed; longest "
                          (longest :stopping) " ms while a server stopped, " (longest :starting)
                          " ms while one started and warmed up"))))))))

(deftest every-server-is-secured-and-keeps-its-data-on-a-volume
  (doseq [[platform {:keys [servers] :as deployment}] (deployments)]
    (testing platform
      (doseq [{:keys [env writable]} servers]
        (is (some #(str/starts-with? (env "DATA_DIR") %) writable)))
      (nodes/with-folder
        (fn [folder]
          (doseq [{:keys [env host]} (machines/prepare folder deployment)]
            (is (= [host "https" false manifests/token 2]
                   ((juxt :host :scheme :insecure? :admin-token (comp count :peers)) (config/from-env env))))))))))

(deftest the-placeholder-token-is-rejected
  (let [[_ token] (re-find #"ADMIN_TOKEN=(.*)" (manifests/shipped "quorate.env"))]
    (is (thrown-with-msg? Exception #"ADMIN_TOKEN must" (config/from-env {"ADMIN_TOKEN" token})))))

(deftest the-kubernetes-resources-fit-together
  (let [resources (manifests/resources)
        {:strs [template serviceName podManagementPolicy]} (resources ["StatefulSet" "quorate"])]
    (doseq [[id {:strs [selector]}] resources]
      (is (= (get-in template ["metadata" "labels"]) (get selector "matchLabels" selector)) id))
    (is (= ["None" true] (map (resources ["Service" serviceName]) ["clusterIP" "publishNotReadyAddresses"])))
    (is (not= (get-in template ["metadata" "labels"]) (get-in (manifests/backup-pod) [0 "metadata" "labels"])))
    (is (= "Parallel" podManagementPolicy))
    (is (str/includes? (manifests/shipped "Dockerfile")
                       (str "USER " (get-in template ["spec" "securityContext" "runAsUser"]))))))

(deftest the-kubernetes-certificate-has-the-usual-names
  (nodes/with-folder
    (fn [folder]
      (machines/prepare folder (manifests/kubernetes "shop"))
      (doseq [host ["quorate" "quorate.shop" "quorate.shop.svc" "quorate.shop.svc.cluster.local"
                    "quorate-0.quorate-peers.shop.svc" "quorate-0.quorate-peers.shop.svc.cluster.local"]
              :let [{:keys [exit out err]} (shell/sh "openssl" "verify" "-CAfile" "ca.crt" "-verify_hostname" host
                                                     "tls.crt" :dir (io/file folder "tls"))]]
        (is (= 0 exit) (str host ": " out err))))))

(deftest the-images-are-those-of-this-release
  (doseq [file ["compose.yaml" "kubernetes.yaml" "kubernetes-backup.yaml"]]
    (is (= #{version/current} (set (map second (re-seq #"quorate:(\d\S+)" (manifests/shipped file))))))))
