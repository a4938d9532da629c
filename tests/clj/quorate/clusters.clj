(ns quorate.clusters
  "Fixtures for all JVM tests: ports, waits, directories and nodes. Several JVMs can use them at once."
  (:require [clojure.java.io :as io]
            [clojure.test :refer [is]]
            [quorate.impl.node.closing :as closing]
            [quorate.raft :as raft]
            [quorate.test :as qt])
  (:import (java.io File)
           (java.lang.management ManagementFactory)
           (java.net BindException InetSocketAddress ServerSocket Socket)
           (java.nio.file Files)
           (java.nio.file.attribute FileAttribute)))

(set! *warn-on-reflection* true)

;; --------------------------------------------------------------------------------------------------------- ports

(def ^:private block-size 200)

(def ^:private blocks
  "Below the ephemeral range, so that no outgoing connection takes a port before its server binds it."
  (range 15200 20000 block-size))

(def ^:private raft-offset "An HTTP server's Raft port is this much higher than its own." 10000)

(defn- loopback ^InetSocketAddress [port]
  (InetSocketAddress. "127.0.0.1" (int port)))

(defn- reserve
  "Reserves a block by listening on its first port until the process ends. Returns nil if another process has it."
  [block]
  (let [socket (ServerSocket.)]
    (try (doto socket (.bind (loopback block)))
         (catch BindException _ (.close socket)))))

(defonce ^:private reservation
  (delay (or (some reserve (shuffle blocks))
             (throw (ex-info "Other processes have reserved all test ports. Run fewer tests at once." {})))))

(defonce ^:private ports-taken (atom 0))

(defn- free?
  "Binds without listening: a child process that starts just now could otherwise keep the port occupied."
  [port]
  (with-open [socket (doto (Socket.) (.setReuseAddress true))]
    (try (.bind socket (loopback port))
         true
         (catch BindException _ false))))

(defn- take-port
  "The next port of this process's block that is `usable?`. Ports are reused only after all others have been."
  [usable?]
  (let [block (.getLocalPort ^ServerSocket @reservation)
        size  (dec block-size)]
    (or (first (filter usable? (repeatedly size #(+ block 1 (mod (swap! ports-taken inc) size)))))
        (throw (ex-info (str "The " size " ports above " block " are all in use. Does a test leak servers?") {})))))

(defn free-ports
  "`n` free ports that no other test process will use."
  [n]
  (vec (repeatedly n #(take-port free?))))

(defn free-addresses
  "`n` loopback addresses with [[free-ports]]."
  [n]
  (mapv #(str "127.0.0.1:" %) (free-ports n)))

(defn server-ports
  "`n` values for an HTTP server's PORT. Its Raft port is the one in this process's block, which reserves both."
  [n]
  (vec (repeatedly n (fn [] (- (take-port #(and (free? %) (free? (- % raft-offset)))) raft-offset)))))

;; --------------------------------------------------------------------------------------------------------- waits

(defrecord Miss [seen])

(defn poll
  "The function behind [[eventually]]. `what` describes the condition in the error."
  [what seconds f]
  (let [end (+ (System/nanoTime) (* 1000000000 (long seconds)))]
    (loop [pause-ms 2]
      (let [found (try (or (f) (->Miss nil))
                       (catch InterruptedException e (throw e))
                       (catch Exception e (->Miss e)))]
        (cond
          (not (instance? Miss found)) found
          (< (System/nanoTime) end)    (do (Thread/sleep pause-ms)
                                           (recur (min 50 (* 2 pause-ms))))
          :else
          (let [{:keys [seen]} found
                cause          (when (instance? Exception seen) seen)]
            (throw (ex-info (binding [*print-length* 40, *print-level* 8]
                              (str "Timed out after " seconds " s waiting for " what ". Last seen: "
                                   (or cause (pr-str seen))))
                            {::timeout true}
                            cause))))))))

(defn- with-arguments
  "If the form `f` is `#(function arguments...)`, rewrites it to report the arguments' values, as `is` does."
  [env f]
  (let [[head params call & more] (when (seq? f) f)
        function                  (when (and ('#{fn fn*} head) (= [] params) (seq? call) (not more)) (first call))
        resolved                  (when (symbol? function) (resolve env function))]
    (if (and (var? resolved) (not (:macro (meta resolved))))
      (let [names (mapv (fn [_] (gensym)) (rest call))]
        `(fn [] (let [~@(interleave names (rest call))]
                  (or (~function ~@names) (->Miss (list '~function ~@names))))))
      f)))

(defmacro eventually
  "Calls `f` until it returns a true value, and returns that. After `seconds` (60), throws an exception that shows the
  condition and its last arguments or exception."
  ([f] `(eventually 60 ~f))
  ([seconds f] `(poll ~(pr-str f) ~seconds ~(with-arguments &env f))))

(defn in-time?
  "Like [[eventually]], but returns false after `seconds`. Only for checkers that record a failure and continue."
  [seconds f]
  (try (boolean (eventually seconds f))
       (catch clojure.lang.ExceptionInfo e
         (if (and (::timeout (ex-data e)) (not (ex-cause e))) false (throw e)))))

;; -------------------------------------------------------------------------------------------------------- errors

(defmacro failure
  "The data and `:message` of the ex-info that `body` throws, or nil."
  [& body]
  `(try ~@body nil (catch clojure.lang.ExceptionInfo e# (assoc (ex-data e#) :message (ex-message e#)))))

(defmacro error-of
  "The `:error` of the ex-info that `body` throws, or nil."
  [& body]
  `(:error (failure ~@body)))

;; ------------------------------------------------------------------------------------- processes and directories

(defn java-command
  "The command for a JVM with the options of this one, such as the library and a quick start, and with `arguments`."
  ^java.util.List [& arguments]
  (-> [(str (System/getProperty "java.home") "/bin/java")]
      (into (filter #(re-find #"^-(Dquorate|XX:|Xlog:|-enable-native-access)" %))
            (.getInputArguments (ManagementFactory/getRuntimeMXBean)))
      (into arguments)))

(defn delete-tree [path]
  (let [file (io/file path)]
    (when-not (Files/isSymbolicLink (.toPath file))
      (run! delete-tree (.listFiles file)))
    (.delete file)))

(defn new-directory ^File []
  (.toFile (Files/createTempDirectory "quorate-test-" (make-array FileAttribute 0))))

(defn with-directory
  "Calls `f` with a new directory, and deletes it afterwards."
  [f]
  (let [directory (new-directory)]
    (try (f directory)
         (finally (delete-tree directory)))))

;; --------------------------------------------------------------------------------------------------------- nodes

(def election-ms
  "Outlasts the stalls of a busy machine, unlike the 300 ms of `quorate.test`. Bootstrapping and failover each take up
  to twice as long, so only clusters that many tests share should use more."
  1000)

(defn start
  "A `quorate.test/cluster` with [[election-ms]], unless `config` has its own `:timeout-ms`."
  (^java.io.Closeable [n] (start n {}))
  (^java.io.Closeable [n config]
   (qt/cluster n (fn [server] (merge {:timeout-ms election-ms} (if (fn? config) (config server) config))))))

(defn formed?
  "Whether each of `nodes` knows a leader and has exactly all of them as voters. Before that a node may still be
  joining, and the cluster cannot lose another one."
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
  "Starts a node for each of `names` with `(open config)`, waits until they form a cluster, and calls `(f nodes)` with
  a map by name. Calls `close` on every node at the end, even if it is closed already."
  [names open close f]
  (with-directory
   (fn [directory]
     (let [servers (zipmap names (free-addresses (count names)))
           nodes   (atom {})]
       (try
         (doseq [server names]
           (swap! nodes assoc server
                  (open {:this-server server, :servers servers, :log-directory (io/file directory server)
                         :log-level :error, :log-bytes log-bytes, :timeout-ms election-ms})))
         (is (eventually #(formed? (vals @nodes))) (pr-str (map raft/status (vals @nodes))))
         (f (update-vals @nodes #(under-test % (vals @nodes))))
         (finally
           (run! close (vals @nodes))))))))
