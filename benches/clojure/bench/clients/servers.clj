(ns bench.clients.servers
  "Runs the server processes of a system on loopback, with its default durability: an fsync on a quorum."
  (:require [clojure.java.io :as io]
            [clojure.java.shell :as shell]
            [clojure.string :as str])
  (:import (java.io File IOException)
           (java.net InetAddress ServerSocket Socket)
           (java.util List)))

(set! *warn-on-reflection* true)

(def heap "The same for every JVM under load." ["-Xms1g" "-Xmx1g" "-XX:+AlwaysPreTouch"])

(def ^:private etcd (or (System/getenv "ETCD") "etcd"))
(def ^:private election-seconds 180)
(def ^:private last-port "Stays below the ephemeral range." (atom (+ 16000 (rand-int 1000))))

(defn etcd-version
  "Throws if etcd is missing."
  []
  (try (re-find #"\d\S+" (:out (shell/sh etcd "--version")))
       (catch IOException _
         (throw (ex-info (str "Cannot run " etcd ". Install etcd, set ETCD to its path, or omit it from --systems.")
                         {})))))

(defn- free? [port]
  (try (.close (ServerSocket. port 1 (InetAddress/getLoopbackAddress)))
       true
       (catch IOException _ false)))

(defn- free-port
  "Quorate's Raft port, 10,000 higher, is free as well."
  []
  (first (filter #(and (free? %) (free? (+ % 10000))) (repeatedly #(swap! last-port inc)))))

(defn- url [port]
  (str "http://127.0.0.1:" port))

(defn- java [& arguments]
  (concat [(io/file (System/getProperty "java.home") "bin" "java") "-cp" (System/getProperty "java.class.path")]
          heap arguments))

(defn- quorate-command [{:keys [dir client peer] :as server} all]
  (apply java (str "-Dquorate.library=" (System/getProperty "quorate.library")) "quorate.cli.Main" "serve"
         "--port" peer "--client-port" client "--data-dir" dir
         (when (next all) ["--cluster" (str/join "," (map (comp url :peer) (remove #{server} all)))])))

(defn- etcd-command [{:keys [id dir client peer]} all]
  [etcd "--name" id "--data-dir" dir "--logger" "zap" "--log-level" "error"
   "--listen-client-urls" (url client) "--advertise-client-urls" (url client)
   "--listen-peer-urls" (url peer) "--initial-advertise-peer-urls" (url peer)
   "--initial-cluster" (str/join "," (map #(str (:id %) "=" (url (:peer %))) all))])

(defn- zookeeper-command [{:keys [id dir client]} all]
  (let [config (doto (io/file dir "zoo.cfg") io/make-parents)]
    (spit (io/file dir "myid") id)
    (spit config (str/join "\n" (into ["tickTime=2000" "initLimit=10" "syncLimit=5" "admin.enableServer=false"
                                       (str "dataDir=" dir) (str "clientPort=" client) "clientPortAddress=127.0.0.1"]
                                      (map #(str "server." (:id %) "=127.0.0.1:" (:peer %) ":" (:election %)))
                                      all)))
    (java "org.apache.zookeeper.server.quorum.QuorumPeerMain" config)))

(defn- quorate-role [{:keys [peer]}]
  (#{:leader :follower} (keyword (second (re-find #":role :(\w+)" (slurp (str (url peer) "/_node")))))))

(defn- etcd-role [{:keys [client]}]
  (condp re-find (slurp (str (url client) "/metrics"))
    #"(?m)^etcd_server_is_leader 1"  :leader
    #"(?m)^etcd_server_has_leader 1" :follower
    nil))

(defn- zookeeper-role [{:keys [client]}]
  (with-open [socket (doto (Socket. "127.0.0.1" (int client)) (.setSoTimeout 5000))]
    (.write (.getOutputStream socket) (.getBytes "srvr"))
    (keyword (second (re-find #"Mode: (\w+)" (slurp socket))))))

(def ^:private systems
  {"quorate" [quorate-command quorate-role]
   "jetcd"   [etcd-command etcd-role]
   "curator" [zookeeper-command zookeeper-role]})

(defn start!
  "Starts the servers for the client `system` below `parent`. Returns each one's `:process` and client `:address`."
  [system ^File parent & {:keys [size environment], :or {size 3, environment {}}}]
  (let [[command role] (systems system)
        all (mapv (fn [id] {:id id, :dir (.getAbsoluteFile (io/file parent (str system id)))
                            :client (free-port), :peer (free-port), :election (free-port)})
                  (range 1 (inc size)))]
    (vec (for [server all
               :let [log     (doto (io/file (str (:dir server) ".log")) io/make-parents)
                     builder (ProcessBuilder. ^List (mapv str (command server all)))]]
           ;; Quorate and etcd would both take settings from the environment.
           (do (doto (.environment builder) .clear (.putAll environment))
               {:process (-> builder (.redirectErrorStream true) (.redirectOutput log) .start)
                :address (str "127.0.0.1:" (:client server))
                :log     log
                :role    #(try (role server) (catch IOException _ :unreachable))})))))

(defn- post-mortem [{:keys [address log ^Process process]}]
  (str address (if (.isAlive process) " is running" (str " exited with status " (.exitValue process))) ":\n"
       (slurp log)))

(defn by-role
  "Waits for one leader with all others following, and returns `{:leader [server], :follower [server ...]}`."
  [servers]
  (let [deadline (+ (System/nanoTime) (* election-seconds 1000000000))]
    (loop []
      (let [roles (group-by #((:role %)) servers)]
        (cond (= [1 (dec (count servers))] (map (comp count roles) [:leader :follower]))
              roles

              (or (< deadline (System/nanoTime)) (not-every? #(.isAlive ^Process (:process %)) servers))
              (throw (ex-info (str/join "\n" (cons (str "The servers are not ready: " (update-vals roles count))
                                                   (map post-mortem servers)))
                              {}))

              :else (do (Thread/sleep 200) (recur)))))))
