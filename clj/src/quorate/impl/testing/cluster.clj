(ns quorate.impl.testing.cluster
  "A cluster of real nodes in this JVM, with a network between them that tests can cut."
  (:require [clojure.java.io :as io]
            [clojure.string :as str]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.config :as config]
            [quorate.impl.node.closing :as closing]
            [quorate.impl.testing.network :as network]
            [quorate.impl.threads.runner :as runner]
            [quorate.kv :as kv]
            [quorate.raft :as raft])
  (:import (java.io Closeable File Writer)
           (java.lang ProcessHandle)
           (java.net InetAddress ServerSocket)
           (java.nio.file Files)
           (java.nio.file.attribute FileAttribute)
           (java.util.concurrent Callable ExecutionException FutureTask)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const servers-max 9)
(def ^:private ^:const form-ms "How long the nodes may take to become a cluster; on an idle machine it is well below a second." 60000)
(def ^:private ^:const look-ms 5)
(def ^:private ^:const port-tries "Attempts to start a node, since another program may take the port that was free." 10)

(def ^:private defaults
  "Short times, so that tests are quick, and a small log, since its files are written when it is created."
  {:timeout-ms              300
   :heartbeat-ms            50
   :default-command-timeout 10000
   :log-bytes               (* 1024 1024)
   :log-level               :error})

(def ^:private own-keys
  "What the cluster itself decides."
  [:this-server :servers :addresses :listen :log-directory :transport :send-rpc-fn :tls :join?])

(declare close!)

;; `nodes` is an atom of the running nodes, or stores, by server; `gates` of promises by server, for which the state machines wait.
(defrecord Cluster [servers network directory config-of nodes gates]
  Closeable
  (close [cluster] (close! cluster)))

(defn- refuse! [message]
  (throw (errors/error :raft/invalid message)))

(defn server
  "`server`, if it belongs to the cluster. Throws ex-info `:raft/invalid`."
  ^String [{:keys [servers]} server]
  (or (some #{server} servers)
      (refuse! (str "There is no server " (pr-str server) "; this cluster has " (str/join ", " servers) "."))))

;; ------------------------------------------------------------------------------------------------ starting a node

(defn- free-port ^long []
  (with-open [socket (ServerSocket. 0 1 (InetAddress/getLoopbackAddress))]
    (.getLocalPort socket)))

(defn- gated
  "The state machine `f`, which waits while the server is paused."
  [gates server f]
  (let [pass! (fn [] @(get @gates server))]
    (fn
      ([entry raft-state]      (pass!) (f entry raft-state))
      ([state entry context]   (pass!) (f state entry context)))))

(defn- checked-config [config]
  (let [config (config/from-java config)]
    (when-let [k (some #(when (contains? config %) %) own-keys)]
      (refuse! (str "The test cluster chooses " k " itself; leave it out.")))
    config))

(defn- node-config [{:keys [servers network directory config-of gates]} server port]
  (let [config (merge defaults (checked-config (config-of server)))]
    (cond-> (assoc config
                   :this-server   server
                   :servers       (into {} (map (fn [s] [s (network/address network s)])) servers)
                   :listen        (str "127.0.0.1:" port)
                   :log-directory (io/file directory server))
      (:reducer config)       (update :reducer (partial gated gates server))
      (:state-machine config) (update :state-machine (partial gated gates server)))))

(defn- open-node [{:keys [reducer state-machine] :as config}]
  (if (or reducer state-machine)
    (raft/start config)
    (kv/open (dissoc config :machine))))

(defn- start!
  "Starts the node of `server`, and returns it."
  [{:keys [network nodes gates] :as cluster} server]
  (swap! gates assoc server (doto (promise) (deliver true)))
  (loop [tries port-tries]
    (let [port (free-port)
          node (try
                 (network/up! network server port)
                 (open-node (node-config cluster server port))
                 (catch clojure.lang.ExceptionInfo e
                   (network/down! network server)
                   (when-not (and (= :raft/address-in-use (:error (ex-data e))) (pos? (long tries)))
                     (throw e))))]
      (if node
        (do (swap! nodes assoc server node)
            node)
        (recur (dec (long tries)))))))

(defn- start-all!
  "Starts all nodes at once: those that are there found the cluster, and one that comes later would have to join it."
  [{:keys [servers] :as cluster}]
  ;; Not `future`, whose threads keep a JVM from exiting for a minute.
  (let [started (mapv (fn [server] (FutureTask. ^Callable (bound-fn [] (start! cluster server)))) servers)]
    (run! #(.start (runner/daemon "quorate-test-start" %)) started)
    ;; Waits for all, also when one fails: whoever closes the cluster must find them.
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
            (Thread/sleep (long look-ms))
            (recur))))))

(defn- settled? [{:keys [leader joining leaving]}]
  (and leader (empty? joining) (empty? leaving)))

(defn- formed?
  "True if every node knows a leader, and has all servers as voters, and no partition moves. Before that the cluster cannot spare one."
  [{:keys [servers nodes]}]
  (every? (fn [node]
            (let [{:keys [leader members partitions]} (raft/status node)]
              (and leader
                   (= (count servers) (count members))
                   (every? :voter members)
                   (every? settled? partitions))))
          (vals @nodes)))

(defn- leads?
  "True if `server` leads, and a majority of the members follows it and can reach it."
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
  "Waits for [[leader]], `timeout-ms` at most. Throws ex-info `:raft/unavailable`."
  [cluster timeout-ms]
  (or (until timeout-ms #(leader cluster))
      (throw (errors/error :raft/unavailable (str "No server leads a majority after " timeout-ms " ms: " (pr-str cluster) ".")))))

;; -------------------------------------------------------------------------------------------------------- faults

(defn resume! [{:keys [network gates]} server]
  (deliver (get @gates server) true)
  (network/resume! network server)
  nil)

(defn pause! [{:keys [network gates]} server]
  (network/pause! network server)
  (swap! gates update server #(if (realized? %) (promise) %))
  nil)

(defn- stop!
  "Takes the node of `server` out of the cluster, and ends it with `(end! node)`."
  [{:keys [nodes] :as cluster} server end!]
  (when-let [node (get @nodes server)]
    (swap! nodes dissoc server)
    (resume! cluster server)
    (end! node))
  nil)

(defn kill!
  "Ends the node of `server` as abruptly as possible: first its connections break, so that nothing of its end reaches the others."
  [{:keys [network] :as cluster} server]
  (network/down! network server)
  (stop! cluster server #(closing/close! (:quorate.raft/runtime %) true)))

(defn restart! [{:keys [network] :as cluster} server]
  (stop! cluster server raft/close)
  (network/down! network server)
  (start! cluster server))

;; -------------------------------------------------------------------------------------------------- the whole

(defn- delete-tree! [^File file]
  (run! delete-tree! (.listFiles file))
  (.delete file))

(defn close!
  "Closes the nodes, the network and the directory, whatever of it is left."
  [{:keys [network directory nodes servers] :as cluster}]
  (try
    (doseq [server servers]
      (stop! cluster server raft/close))
    (finally
      (network/close! network)
      (delete-tree! directory)
      (reset! nodes {}))))

(defn- new-directory
  "A temporary directory; its name has the process id, so that one that a killed JVM left can be told from those in use."
  ^File []
  (.toFile (Files/createTempDirectory (str "quorate-test-" (.pid (ProcessHandle/current)) "-") (make-array FileAttribute 0))))

(defn- names [n]
  (when-not (and (int? n) (<= 1 (long n) (long servers-max)))
    (refuse! (str "A test cluster has 1 to " servers-max " servers, not " (pr-str n) ".")))
  (mapv #(str (char (+ (int \a) (long %)))) (range n)))

(defn open
  "Starts `n` nodes, with `(config-of server)`, and waits until they are one cluster. Closes all again if that fails."
  [n config-of]
  (let [servers (names n)
        cluster (->Cluster servers (network/network servers) (new-directory) config-of (atom {}) (atom {}))]
    (try
      (start-all! cluster)
      (when-not (until form-ms #(formed? cluster))
        (throw (errors/error :raft/unavailable (str "The nodes did not become a cluster: " (pr-str cluster) "."))))
      cluster
      (catch Throwable t
        (close! cluster)
        (throw t)))))

(defmethod print-method Cluster [{:keys [servers nodes]} ^Writer out]
  (let [nodes @nodes]
    (.write out (str "#<quorate.test/Cluster "
                     (str/join "; " (map #(if-let [node (nodes %)] (raft/summary node) (str % " down")) servers))
                     ">"))))
