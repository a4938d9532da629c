(ns quorate.clusters
  "Nodes for tests, on loopback and in a temporary directory. They are closed and deleted at the end."
  (:require [clojure.java.io :as io]
            [clojure.test :refer [is]]
            [quorate.impl.node.closing :as closing]
            [quorate.raft :as raft])
  (:import (java.io File)
           (java.lang.management ManagementFactory)
           (java.net InetAddress ServerSocket)
           (java.nio.file Files)
           (java.nio.file.attribute FileAttribute)))

(set! *warn-on-reflection* true)

(defn free-addresses
  "`n` loopback addresses with free ports."
  [n]
  (let [sockets (vec (repeatedly n #(ServerSocket. 0 1 (InetAddress/getLoopbackAddress))))]
    (try
      (mapv (fn [^ServerSocket s] (str "127.0.0.1:" (.getLocalPort s))) sockets)
      (finally
        (run! (fn [^ServerSocket s] (.close s)) sockets)))))

(defn java-command
  "The command for a JVM with the options of this one, such as the library and a quick start, and with `arguments`."
  ^java.util.List [& arguments]
  (-> [(str (System/getProperty "java.home") "/bin/java")]
      (into (filter #(re-find #"^-(Dquorate|XX:)" %)) (.getInputArguments (ManagementFactory/getRuntimeMXBean)))
      (into arguments)))

(defn delete-tree [^File file]
  (run! delete-tree (.listFiles file))
  (.delete file))

(defn with-directory
  "Calls `f` with a new directory, and deletes it afterwards."
  [f]
  (let [directory (.toFile (Files/createTempDirectory "quorate-test-" (make-array FileAttribute 0)))]
    (try (f directory)
         (finally (delete-tree directory)))))

(defn eventually
  "Calls `f` until it returns a true value, for `seconds` at most. Returns its last value, or throws its last exception."
  ([f] (eventually 60 f))
  ([seconds f]
   (let [end (+ (System/nanoTime) (* 1000000000 (long seconds)))]
     (loop []
       (let [found (try (f) (catch Exception e e))]
         (if (or (and found (not (instance? Exception found))) (> (System/nanoTime) end))
           (if (instance? Exception found) (throw found) found)
           (do (Thread/sleep 20)
               (recur))))))))

(defn formed?
  "Whether each of `nodes` knows a leader and has exactly all of them as voters. Before that a node may still be joining, and the
  cluster cannot lose another one."
  [nodes]
  (every? (fn [node]
            (let [{:keys [members leader role]} (raft/status node)]
              (and leader
                   (contains? #{:leader :follower} role)
                   (= (count nodes) (count members))
                   (every? :voter members))))
          nodes))

(def log-bytes "With the default, each node begins by writing 48 MiB of zeros." (* 8 1024 1024))

(defn under-test
  "What a test should use for `member`, one of `_members`. `quorate.connect.suites` substitutes a client."
  ^java.io.Closeable [member _members]
  member)

(defn client? [store]
  (:client? (:quorate.raft/runtime store)))

(defn lose!
  "Closes `node` without a handover, so that the others need an election."
  [node]
  (#'closing/hand-over! (:quorate.raft/runtime node) true)
  (raft/close node))

(defn with-nodes
  "Starts a node for each of `names` with `(start config)`, waits until they form a cluster, and calls `(f nodes)` with a map by name.
  Calls `close` on every node at the end, even if it is closed already."
  [names start close f]
  (with-directory
   (fn [directory]
     (let [servers (zipmap names (free-addresses (count names)))
           nodes   (atom {})]
       (try
         (doseq [server names]
           (swap! nodes assoc server
                  (start {:this-server server, :servers servers, :log-directory (io/file directory server), :log-level :error
                          :log-bytes log-bytes})))
         (is (eventually #(formed? (vals @nodes))) (pr-str (map raft/status (vals @nodes))))
         (f (update-vals @nodes #(under-test % (vals @nodes))))
         (finally
           (run! close (vals @nodes))))))))
