(ns bench.servers
  "Runs the standalone servers of Quorate, etcd or ZooKeeper on loopback, with their default durability: an fsync on a
  quorum."
  (:require [bench.harness :as harness]
            [bench.process :as process]
            [clojure.java.io :as io]
            [clojure.string :as str])
  (:import (java.io File IOException)
           (java.net Socket)))

(set! *warn-on-reflection* true)

(def ^:private etcd (or (System/getenv "ETCD") "etcd"))

(defn etcd-version
  "Nil if etcd is missing."
  []
  (when (or (System/getenv "ETCD") (process/installed? etcd))
    (re-find #"\d\S+" (process/line! (process/start! "etcd" [etcd "--version"])))))

(defn- url [port-key server]
  (str "http://" (:host server "127.0.0.1") ":" (port-key server)))

(defn- quorate-command [{:keys [dir host client http jvm launcher] :as server} all]
  (concat (process/java jvm) ["quorate.cli.Main" "serve" "--port" http "--client-port" client "--data-dir" dir]
          (when launcher ["--host" host])
          (when (next all) ["--cluster" (str/join "," (map #(url :http %) (remove #{server} all)))])))

(defn- etcd-command [{:keys [id dir] :as server} all]
  (when-not (etcd-version)
    (throw (ex-info "etcd is missing. Install it, set ETCD to its path, or leave it out with SYSTEMS." {})))
  [etcd "--name" id "--data-dir" dir "--logger" "zap" "--log-level" "error"
   "--listen-client-urls" (url :client server) "--advertise-client-urls" (url :client server)
   "--listen-peer-urls" (url :peer server) "--initial-advertise-peer-urls" (url :peer server)
   "--initial-cluster" (str/join "," (map #(str (:id %) "=" (url :peer %)) all))])

(defn- zookeeper-command [{:keys [id dir client jvm]} all]
  (let [config (doto (io/file dir "zoo.cfg") io/make-parents)]
    (spit (io/file dir "myid") id)
    (spit config (str/join "\n" (into ["tickTime=2000" "initLimit=10" "syncLimit=5" "admin.enableServer=false"
                                       (str "dataDir=" dir) (str "clientPort=" client) "clientPortAddress=127.0.0.1"]
                                      (map #(str "server." (:id %) "=127.0.0.1:" (:peer %) ":" (:election %)))
                                      all)))
    (conj (process/java jvm) "org.apache.zookeeper.server.quorum.QuorumPeerMain" config)))

(defn- quorate-role [server]
  (#{:leader :follower} (keyword (second (re-find #":role :(\w+)" (slurp (str (url :http server) "/_node")))))))

(defn- etcd-role [server]
  (condp re-find (slurp (str (url :client server) "/metrics"))
    #"(?m)^etcd_server_is_leader 1"  :leader
    #"(?m)^etcd_server_has_leader 1" :follower
    nil))

(defn- zookeeper-role [{:keys [client]}]
  (with-open [socket (doto (Socket. "127.0.0.1" (int client)) (.setSoTimeout 5000))]
    (.write (.getOutputStream socket) (.getBytes "srvr"))
    (keyword (second (re-find #"Mode: (\w+)" (slurp socket))))))

(def ^:private systems
  {:quorate   [quorate-command quorate-role]
   :etcd      [etcd-command etcd-role]
   :zookeeper [zookeeper-command zookeeper-role]})

(defn- reachable [f server]
  (process/check-alive! server)
  (try (f server)
       (catch IOException _ nil)))

(defn await-health
  "Waits until a Quorate server can read and write."
  [server]
  (harness/wait-for (str "the server on port " (:http server))
                    (fn [] (reachable #(slurp (str (url :http %) "/_health")) server))))

(defn by-role
  "Waits for one leader with all others following, and returns `{:leader [server], :follower [server ...]}`."
  [servers]
  (harness/wait-for "one leader with all other servers following"
                    (fn []
                      (let [roles (group-by #(reachable (:role %) %) servers)]
                        (when (= [1 (dec (count servers))] (map (comp count roles) [:leader :follower]))
                          roles)))))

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
  etcd can run on `hosts` from `bench.outages.hosts`."
  [system & {:keys [size environment jvm arguments hosts], :or {size 3, jvm process/heap}}]
  (let [[command role] (systems system)
        parent (harness/temporary-directory)
        all    (mapv #(merge {:id %, :dir (io/file parent (str %)), :jvm jvm, :http (harness/free-http-port)
                              :host "127.0.0.1"}
                             (zipmap [:client :peer :election] (repeatedly harness/free-port))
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
