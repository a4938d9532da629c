(ns quorate.impl.testing.cluster
  "An in-process cluster of real nodes, connected by a network that tests can partition."
  (:require [clojure.java.io :as io]
            [clojure.string :as str]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.config :as config]
            [quorate.impl.config.client :as client-config]
            [quorate.impl.fluree.channels :as channels]
            [quorate.impl.node.closing :as closing]
            [quorate.impl.printing :as printing]
            [quorate.impl.testing.network :as network]
            [quorate.impl.threads.runner :as runner]
            [quorate.kv :as kv]
            [quorate.raft :as raft])
  (:import (java.io Closeable File)
           (java.lang ProcessHandle)
           (java.net InetAddress ServerSocket)
           (java.nio.file Files)
           (java.nio.file.attribute FileAttribute)
           (java.util.concurrent Callable ExecutionException FutureTask)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const servers-max 9)
(def ^:private ^:const bootstrap-ms "Timeout for bootstrapping the cluster." 60000)
(def ^:private ^:const poll-ms 5)
(def ^:private ^:const port-tries "Retries when starting a node, since another process may grab the chosen port." 10)

(def ^:private defaults
  "Short timeouts keep tests fast. The log is small because its files are preallocated."
  {:timeout-ms              300
   :heartbeat-ms            50
   :default-command-timeout 10000
   :log-bytes               (* 1024 1024)
   :log-level               :error})

(def ^:private reserved-keys
  "Configuration keys that the test cluster sets."
  [:this-server :servers :addresses :listen :log-directory :transport :send-rpc-fn :tls :join?])

(declare close!)

;; `nodes` is an atom of running nodes by server. `gates` is an atom of promises that block paused state machines.
;; `clients` is an atom of open clients by network id, and `latest` an atom of the configuration last started.
(defrecord Cluster [servers network directory config-of nodes gates clients latest]
  Closeable
  (close [cluster] (close! cluster)))

(defn- refuse! [message]
  (throw (errors/error :raft/invalid message)))

(defn server
  "Returns `server`, or throws ex-info `:raft/invalid` if it is not in the cluster."
  ^String [{:keys [servers]} server]
  (or (some #{server} servers)
      (refuse! (str "There is no server " (pr-str server) "; this cluster has " (str/join ", " servers) "."))))

;; ------------------------------------------------------------------------------------------------ starting a node

(defn- free-port ^long []
  (with-open [socket (ServerSocket. 0 1 (InetAddress/getLoopbackAddress))]
    (.getLocalPort socket)))

(defn- gated
  "Wraps the state machine `f` so that it blocks while the server is paused."
  [gates server f]
  (let [pass! (fn [] @(get @gates server))]
    (fn
      ([entry raft-state]      (pass!) (f entry raft-state))
      ([state entry context]   (pass!) (f state entry context)))))

(defn- checked-config [config]
  (let [config (config/from-java config)]
    (when-let [k (some #(when (contains? config %) %) reserved-keys)]
      (refuse! (str "The test cluster chooses " k " itself; remove it.")))
    config))

(defn- node-config [{:keys [servers network directory gates]} server config port]
  (let [config (merge defaults config)]
    (cond-> (assoc config
                   :this-server   server
                   :servers       (into {} (map (fn [s] [s (network/address network s)])) servers)
                   :listen        (str "127.0.0.1:" port)
                   :clients       (merge {:listen "127.0.0.1:0"} (:clients config))
                   :log-directory (io/file directory server))
      (:reducer config)       (update :reducer (partial gated gates server))
      (:state-machine config) (update :state-machine (partial gated gates server)))))

(defn- open-node [{:keys [reducer state-machine] :as config}]
  (if (or reducer state-machine)
    (raft/start config)
    (kv/open (dissoc config :machine))))

(defn- prepare!
  "Returns the user's configuration of `server`. Also loads core.async if the node will use it: the caller may hold the
  require lock, which a thread that it waits for could never get."
  [{:keys [config-of]} server]
  (let [config (checked-config (config-of server))]
    (when (or (:reducer config) (:state-machine config))
      (channels/available?))
    config))

(defn- start!
  "Starts the node of `server`, and returns it."
  [{:keys [network nodes gates] :as cluster} server config]
  (reset! (:latest cluster) config)
  (swap! gates assoc server (doto (promise) (deliver true)))
  (loop [tries port-tries]
    (let [port (free-port)
          node (try
                 (network/up! network server port)
                 (open-node (node-config cluster server config port))
                 (catch clojure.lang.ExceptionInfo e
                   (network/down! network server)
                   (when-not (and (= :raft/address-in-use (:error (ex-data e))) (pos? (long tries)))
                     (throw e))))]
      (if node
        (do (swap! nodes assoc server node)
            node)
        (recur (dec (long tries)))))))

(defn- start-all!
  "Starts all nodes concurrently, so that all take part in the bootstrap instead of joining later."
  [{:keys [servers] :as cluster}]
  ;; Not `future`, whose threads keep a JVM from exiting for a minute.
  (let [started (mapv (fn [server config] (FutureTask. ^Callable (bound-fn [] (start! cluster server config))))
                      servers
                      (mapv #(prepare! cluster %) servers))]
    (run! #(.start (runner/daemon "quorate-test-start" %)) started)
    ;; Wait for every node even if one fails, so that close can find them all.
    (run! #(try @% (catch Exception _)) started)
    (try
      (run! deref started)
      (catch ExecutionException e
        (throw (ex-cause e))))))

;; ------------------------------------------------------------------------------------------------------- waiting

(defn- until
  "Calls `f` until it returns a true value, for `timeout-ms`. Returns that value, or nil."
  [timeout-ms f]
  (let [end (+ (System/nanoTime) (* 1000000 (long timeout-ms)))]
    (loop []
      (or (f)
          (when (< (System/nanoTime) end)
            (Thread/sleep (long poll-ms))
            (recur))))))

(defn- settled? [{:keys [leader joining leaving]}]
  (and leader (empty? joining) (empty? leaving)))

(defn- formed?
  "True once every node sees a leader, all servers as voters and the first machine version, and no partition is moving.
  Only then can the cluster tolerate a failure."
  [{:keys [servers nodes]}]
  (let [statuses (map raft/status (vals @nodes))
        lowest   (apply min (map #(:supported-machine-version % 0) statuses))]
    (every? (fn [{:keys [leader members partitions machine-version] :or {machine-version 0}}]
              (and leader
                   (= (count servers) (count members))
                   (every? :voter members)
                   (= lowest machine-version)
                   (every? settled? partitions)))
            statuses)))

(defn- leads?
  "True if `server` is the leader and is connected to a majority that follows it."
  [{:keys [network nodes]} server]
  (let [nodes @nodes
        {:keys [role term members]} (some-> (nodes server) raft/status)
        voters (into #{} (comp (filter :voter) (map :name)) members)
        follows? (fn [[other node]]
                   (and (contains? voters other)
                        (network/connected? network server other)
                        (= [server term] ((juxt :leader :term) (raft/status node)))))]
    (and (= :leader role)
         (> (* 2 (count (filter follows? nodes))) (count voters)))))

(defn leader
  "The server that leads a majority, or nil."
  [{:keys [servers] :as cluster}]
  (some #(when (leads? cluster %) %) servers))

(defn until-leader
  "Waits up to `timeout-ms` for a [[leader]]. Throws ex-info `:raft/unavailable`."
  [cluster timeout-ms]
  (or (until timeout-ms #(leader cluster))
      (throw (errors/error :raft/unavailable
                           (str "No server leads a majority after " timeout-ms " ms: " (pr-str cluster) ".")))))

;; ------------------------------------------------------------------------------------------------------- clients

(defn- client-port [{:keys [nodes]} server]
  (some->> (get @nodes server) raft/status :clients :listen (re-find #"\d+$") parse-long))

(defn client-addresses
  "The addresses at which the client `id` reaches `servers`."
  [{:keys [network] :as cluster} id servers]
  (when (:closed? @(:state network))
    (refuse! "This test cluster is closed."))
  (mapv (fn [to] (network/client-address! network id (server cluster to) #(client-port cluster to))) servers))

(defn- client-defaults [{:keys [session-ms reducer state-machine] :as member}]
  (assoc (select-keys (merge defaults member)
                      [:default-command-timeout :transaction-consistency :log-level :pause-ms :readers :writers])
         :connect-timeout-ms bootstrap-ms
         :session-ms         (when session-ms (min (long session-ms) client-config/session-ms-max))
         :machine            (when-not (or reducer state-machine) :kv)))

(defn client!
  "See [[quorate.test/client]]."
  [{:keys [servers network clients latest] :as cluster} opts]
  (let [id      (gensym "client")
        opts    (config/from-java (or opts {}))
        config  (merge (cond-> (client-defaults @latest) (:group opts) (dissoc :machine)) opts)
        connect (if (:machine config) kv/connect raft/connect)
        forget! (fn []
                  (swap! clients dissoc id)
                  (network/remove-client! network id))]
    (try
      (let [client (connect (update config :servers #(client-addresses cluster id (or % servers))))]
        (swap! clients assoc id client)
        (swap! (:at-close (:quorate.raft/runtime client)) conj forget!)
        (assoc client ::id id))
      (catch Throwable t
        (forget!)
        (throw t)))))

(defn endpoint
  "The network's id for `x`, a client or a server's name."
  [cluster x]
  (or (::id x) (server cluster x)))

;; -------------------------------------------------------------------------------------------------------- faults

(defn resume! [{:keys [network gates]} server]
  (some-> (get @gates server) (deliver true))
  (network/resume! network server)
  nil)

(defn pause! [{:keys [network gates]} server]
  (network/pause! network server)
  (when (contains? @gates server)
    (swap! gates update server #(if (realized? %) (promise) %)))
  nil)

(defn- stop!
  "Unregisters the node of `server` and stops it with `(end! node)`."
  [{:keys [nodes] :as cluster} server end!]
  (when-let [node (get @nodes server)]
    (swap! nodes dissoc server)
    (resume! cluster server)
    (end! node))
  nil)

(defn kill!
  "Simulates a crash. Connections are cut first, so that peers see nothing of the shutdown."
  [{:keys [network] :as cluster} server]
  (network/down! network server)
  (some-> (get @(:clients cluster) server) :quorate.raft/runtime (closing/close! true))
  (stop! cluster server #(closing/close! (:quorate.raft/runtime %) true)))

(defn restart! [{:keys [network] :as cluster} server]
  (stop! cluster server raft/close)
  (network/down! network server)
  (start! cluster server (prepare! cluster server)))

;; -------------------------------------------------------------------------------------------------- lifecycle

(defn- delete-tree! [^File file]
  (run! delete-tree! (.listFiles file))
  (.delete file))

(defn close!
  "Closes the clients, the nodes and the network, and deletes the directory. Idempotent."
  [{:keys [network directory nodes servers] :as cluster}]
  (try
    (run! raft/close (vals @(:clients cluster)))
    (doseq [server servers]
      (stop! cluster server raft/close))
    (finally
      (network/close! network)
      (delete-tree! directory)
      (reset! nodes {}))))

(defn- new-directory
  "Creates a temporary directory. Its name includes the process id, to identify leftovers from a killed JVM."
  ^File []
  (.toFile (Files/createTempDirectory (str "quorate-test-" (.pid (ProcessHandle/current)) "-")
                                      (make-array FileAttribute 0))))

(defn- names [n]
  (when-not (and (int? n) (<= 1 (long n) (long servers-max)))
    (refuse! (str "A test cluster has 1 to " servers-max " servers, not " (pr-str n) ".")))
  (mapv #(str (char (+ (int \a) (long %)))) (range n)))

(defn- obstacles
  "What the first server that names any is waiting for, as sentences."
  [{:keys [nodes]}]
  (some (fn [{:keys [machine-version-blockers waiting-for]}]
          (not-empty (apply str (some->> waiting-for (str " "))
                            (for [{:keys [server reason]} machine-version-blockers] (str " " server ": " reason)))))
        (map raft/status (vals @nodes))))

(defn open
  "Starts `n` nodes configured by `(config-of server)` and waits for them to form a cluster. Cleans up on failure."
  [n config-of]
  (let [servers (names n)
        cluster (->Cluster servers (network/network servers) (new-directory) config-of
                           (atom {}) (atom {}) (atom {}) (atom nil))]
    (try
      (start-all! cluster)
      (when-not (until bootstrap-ms #(formed? cluster))
        (throw (errors/error :raft/unavailable
                             (str "The nodes did not form a cluster: " (pr-str cluster) "." (obstacles cluster)))))
      cluster
      (catch Throwable t
        (close! cluster)
        (throw t)))))

(defn- summary [{:keys [servers nodes]}]
  (let [nodes @nodes]
    (str/join "; " (map #(if-let [node (nodes %)] (raft/summary node) (str % " down")) servers))))

(printing/print-as! Cluster #(str "quorate.test/Cluster " (summary %)))
