(ns bench.servers
  "Runs the standalone servers of Quorate, etcd, NATS or Valkey on loopback. Each syncs a write before it acknowledges
  it."
  (:require [bench.harness :as harness]
            [bench.launcher :as launcher]
            [bench.process :as process]
            [clojure.java.io :as io]
            [clojure.string :as str])
  (:import (java.io File IOException)
           (java.net Socket)))

(set! *warn-on-reflection* true)

(def ^:private programs
  "The variable that names a system's program, and its name on the PATH."
  {:etcd ["ETCD" "etcd"], :nats ["NATS_SERVER" "nats-server"], :valkey ["VALKEY_SERVER" "valkey-server"]})

(defn- installed [system]
  (let [[variable name] (programs system)]
    (or (System/getenv variable) (when (process/installed? name) name))))

(defn- program [system]
  (let [[variable name] (programs system)]
    (or (installed system)
        (throw (ex-info (str name " is missing. Install it, set " variable ", or leave it out with SYSTEMS.") {})))))

(defn version
  "The version of a system other than Quorate; nil if it is missing."
  [system]
  (when-let [path (installed system)]
    (re-find #"\d[\d.]+" (process/line! (process/start! (name system) [path "--version"])))))

(defn- url [port-key server]
  (str "http://" (:host server "127.0.0.1") ":" (port-key server)))

(defn- quorate-command [{:keys [dir host client http jvm build launcher] :as server} all]
  (concat (launcher/command (or build (launcher/this-build)) jvm)
          ["serve" "--port" http "--client-port" client "--data-dir" dir]
          (when launcher ["--host" host])
          (when (next all) ["--cluster" (str/join "," (map #(url :http %) (remove #{server} all)))])))

(defn- etcd-command [{:keys [id dir] :as server} all]
  [(program :etcd) "--name" id "--data-dir" dir "--logger" "zap" "--log-level" "error"
   "--listen-client-urls" (url :client server) "--advertise-client-urls" (url :client server)
   "--listen-peer-urls" (url :peer server) "--initial-advertise-peer-urls" (url :peer server)
   "--initial-cluster" (str/join "," (map #(str (:id %) "=" (url :peer %)) all))])

(defn- nats-command [{:keys [id dir client peer http]} all]
  (let [config (doto (io/file dir "nats.conf") io/make-parents)]
    (spit config (str "server_name: s" id "\nlisten: \"127.0.0.1:" client "\"\nhttp: \"127.0.0.1:" http "\"\n"
                      ;; By default, NATS syncs every two minutes.
                      "jetstream {store_dir: " (pr-str (str dir)) ", sync_interval: always}\n"
                      "cluster {name: bench, listen: \"127.0.0.1:" peer "\", routes: ["
                      (str/join "," (map #(str "\"nats://127.0.0.1:" (:peer %) "\"") all)) "]}\n"))
    [(program :nats) "--config" config]))

(defn- valkey-command [{:keys [^File dir client] :as server} [primary]]
  (.mkdirs dir)
  (concat [(program :valkey) "--bind" "127.0.0.1" "--port" client "--dir" dir "--save" ""
           "--appendonly" "yes" "--appendfsync" "always" "--repl-diskless-sync-delay" 0]
          (when-not (= server primary) ["--replicaof" "127.0.0.1" (:client primary)])))

(defn- quorate-role [server]
  (#{:leader :follower} (keyword (second (re-find #":role :(\w+)" (slurp (str (url :http server) "/_node")))))))

(defn- etcd-role [server]
  (condp re-find (slurp (str (url :client server) "/metrics"))
    #"(?m)^etcd_server_is_leader 1"  :leader
    #"(?m)^etcd_server_has_leader 1" :follower
    nil))

(defn- nats-role
  "The role in JetStream's metadata group. Each stream has a leader of its own."
  [{:keys [id] :as server}]
  (when-let [[_ leader] (re-find #"\"leader\":\s*\"s(\d+)\"" (slurp (str (url :http server) "/jsz")))]
    (if (= leader (str id)) :leader :follower)))

(defn- valkey-role [{:keys [client]}]
  (with-open [socket (doto (Socket. "127.0.0.1" (int client)) (.setSoTimeout 5000))]
    (.write (.getOutputStream socket) (.getBytes "INFO replication\r\nQUIT\r\n"))
    (condp re-find (slurp socket)
      #"role:master"           :leader
      #"master_link_status:up" :follower
      nil)))

(def ^:private systems
  {:quorate [quorate-command quorate-role]
   :etcd    [etcd-command etcd-role]
   :nats    [nats-command nats-role]
   :valkey  [valkey-command valkey-role]})

(defn- reachable [f server]
  (process/check-alive! server)
  (try (f server)
       (catch IOException _ nil)))

(defn await-health
  "Waits until a Quorate server can read and write."
  [server]
  (harness/wait-for (str "the server on port " (:http server))
                    (fn [] (reachable #(slurp (str (url :http %) "/_health")) server))))

(defn metric
  "The value of a Quorate server's metric without labels; nil if it has none, or does not answer."
  [server name]
  (some->> (reachable #(slurp (str (url :http %) "/metrics")) server)
           (re-find (re-pattern (str "(?m)^" name " (\\S+)")))
           second
           parse-double))

(defn by-role
  "Waits for one leader with all others following, and returns `{:leader [server], :follower [server ...]}`."
  [servers]
  (harness/wait-for "one leader with all other servers following"
                    (fn []
                      (let [roles (group-by #(reachable (:role %) %) servers)]
                        (if (= [1 (dec (count servers))] (map (comp count roles) [:leader :follower]))
                          roles
                          ;; Answering takes CPU time from a JVM that is still starting.
                          (Thread/sleep 200))))))

(defn leader [servers]
  (first (:leader (by-role servers))))

(defn launch!
  "Starts the process of a server; also again, once it has ended."
  [{:keys [name command environment] :as server}]
  ;; Quorate and etcd would both take settings from the caller's environment.
  (merge server (process/start! name command :server? true, :isolated? true, :environment environment)))

(defn start!
  "Starts `size` servers of `system`, with additional `arguments`, and waits for their leader. Returns the processes,
  each with its `:dir`, its `:client` port and that `:address`, and for Quorate its `:http` port. Servers of Quorate and
  etcd can run on `hosts` from `bench.outages.hosts`. `build` is another Quorate, as in `bench.launcher`."
  [system & {:keys [size environment jvm build arguments hosts], :or {size 3, jvm process/heap}}]
  (let [[command role] (systems system)
        parent (harness/temporary-directory)
        all    (mapv #(merge {:id %, :dir (io/file parent (str %)), :jvm jvm, :http (harness/free-http-port)
                              :host "127.0.0.1", :build build}
                             (zipmap [:client :peer] (repeatedly harness/free-port))
                             (get hosts (dec %)))
                     (range 1 (inc size)))
        start! (fn [{:keys [id host client launcher] :as server}]
                 (launch! (assoc server :name (str (name system) " " id), :address (str host ":" client), :role role
                                 :command (concat launcher (command server all) arguments), :environment environment)))]
    (doto (mapv start! all) by-role)))

(defn check-storage!
  "Throws unless there is a fjall store below `dir` exactly if `system` is fjall."
  [system dir]
  (when-not (= (= "fjall" system) (boolean (some #(re-matches #"fjall-\d+" (.getName ^File %)) (file-seq dir))))
    (throw (ex-info (str "The store in " dir " is not " system ". Check QUORATE_LIBRARY and QUORATE_CLASSPATH.") {}))))
