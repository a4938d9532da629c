(ns quorate.ring.main
  "The ring server: `lein ring server`. Its configuration is in the environment, see `quorate.ring.config`."
  (:require [quorate.ring.logging] ; first: it decides where the log goes
            [clojure.string :as str]
            [quorate.impl.version :as version]
            [quorate.ring.address :as address]
            [quorate.ring.cluster :as cluster]
            [quorate.ring.config :as config]
            [quorate.ring.flags :as flags]
            [quorate.ring.handler :as handler]
            [quorate.ring.kv-store :as kv-store]
            [quorate.ring.metrics :as metrics]
            [quorate.ring.server :as server]
            [quorate.ring.sites :as sites]
            [quorate.ring.store :as store]
            [quorate.ring.text :as text]
            [quorate.ring.trends :as trends])
  (:import (clojure.lang ExceptionInfo)
           (java.io File)
           (java.util.concurrent ArrayBlockingQueue ThreadFactory ThreadPoolExecutor TimeUnit)
           (java.util.concurrent.atomic AtomicLong)))

(set! *warn-on-reflection* true)

(def ^:private answer-threads "Threads for requests that may take a while, such as lists and pages." 16)

(def ^:private join-ms "How long [[start]] waits for a server to join, in milliseconds." 10000)
(def ^:private join-pause-ms 200)

(def ^:private stop-ms
  "How long a stop may take before the process exits anyway, in milliseconds; the data is safe at any moment."
  8000)

(defn- refuse [error & sentence]
  (throw (ex-info (apply str sentence) {:error error})))

(defn- answer-executor
  "The executor for those requests. Its queue has room for one per connection, of which `quorate.http.Connections`
  allows twice the limit for a moment."
  ^ThreadPoolExecutor [connections-max]
  (let [number  (AtomicLong.)
        factory (reify ThreadFactory
                  (newThread [_ task]
                    (doto (Thread. task (str "quorate-answers-" (.incrementAndGet number)))
                      (.setDaemon true))))]
    (doto (ThreadPoolExecutor. (int answer-threads) (int answer-threads) 30 TimeUnit/SECONDS
                               (ArrayBlockingQueue. (* 2 (int connections-max))) ^ThreadFactory factory)
      (.allowCoreThreadTimeOut true))))

(defn- has-data?
  "Whether the data directory has a member's identity or a pending restore, see the engine's `datadir.rs`."
  [{:keys [^String data-dir]}]
  (boolean (some #(.exists (File. data-dir ^String %)) ["node" "recovery"])))

(defn- await-peer
  "Waits until a listed server answers: an empty server needs its name and raft port. Keeps the reason in `waiting`."
  [client {:keys [peers keep-trying?]} waiting]
  (let [deadline (+ (System/nanoTime) (* 1000000 (long join-ms)))
        silence  (str "JOIN is true, but none of " (str/join ", " (map :url peers)) " answered")]
    (loop []
      (if-let [peer (cluster/reachable client peers)]
        (do (reset! waiting nil)
            (println (str "Joining the cluster of " (:url peer) ".")))
        (do (when (and (not keep-trying?) (< deadline (System/nanoTime)))
              (refuse :ring/nobody-to-join silence "."))
            (when-not @waiting
              (reset! waiting (str silence "; still trying. Start one of them, or check CLUSTER and the certificates."))
              (println @waiting))
            (Thread/sleep (long join-pause-ms))
            (recur))))))

(defn- disk
  "The space on the disk of the data directory; nil if the system does not tell it."
  [{:keys [^String data-dir]}]
  (let [directory (File. data-dir)
        total     (.getTotalSpace directory)]
    (when (pos? total)
      {:free-bytes (.getUsableSpace directory), :total-bytes total})))

(defn- ring-handler [config client opened waiting registry trends]
  (let [status #(some-> @opened store/status (assoc :disk (disk config)))]
    (handler/handler
     (merge (kv-store/access-options #(deref opened) config)
            {:store-now          #(deref opened)
             :members            #(cluster/members client config (status))
             :report             #(cluster/own-report config (status))
             :registry           registry
             :trends             trends
             :sites              (sites/allowed config)
             :waiting-for        #(deref waiting)
             :anybody?           (or (:insecure? config) (address/loopback? (:listen config)))
             :command-timeout-ms (:command-timeout-ms config)
             :body-bytes-max     (:body-bytes-max (:http config))
             :body-ms            (:body-ms (:http config))
             :executor           (answer-executor (:connections-max (:http config)))}))))

(defn- open-named [config server]
  (let [config (assoc config :name server)]
    (kv-store/open (assoc config :servers (cluster/servers config)))))

(defn- owner-named-in
  "The name of the server that owns a data directory, parsed from the engine's error message (`DataDir::open_on`); nil for other errors."
  [message]
  (second (re-find #"belongs to the node \"(.+?)\", not to" (str message))))

(defn- open-store [client config waiting]
  (when (and (:join? config) (not (has-data? config)))
    (await-peer client config waiting))
  (let [config (assoc (cluster/learn client config) :had-data? (has-data? config))]
    (try
      (open-named config (:name config))
      (catch ExceptionInfo thrown
        (let [owner (owner-named-in (ex-message thrown))]
          (cond (nil? owner)                     (throw thrown)
                (= owner (:former-name config))  (open-named config owner)
                :else (refuse :ring/config "The data in " (:data-dir config) " belongs to the server " owner ", but this server is " (:name config)
                              "; if you moved the server, start it with NAME=" owner ".")))))))

(defn start
  "Starts a server with the configuration of `quorate.ring.config/from-env`: first HTTP, so that a port in use is detected
  before any data is touched, then the node. Returns `{:http :store}` for `stop`. On failure it stops everything and throws an
  ex-info with a message of one sentence. With JOIN and an empty directory, a listed server must answer within ten
  seconds, unless `:keep-trying?` is set."
  [config]
  (let [client   (cluster/client config)
        opened   (atom nil)
        waiting  (atom nil)
        registry (metrics/registry)
        samples  (trends/start registry #(deref opened))]
    (try
      (let [http (server/start (ring-handler config client opened waiting registry (:trends samples)) config)]
        (try
          (reset! opened (open-store client config waiting))
          {:http http, :store opened, :stop-trends (:stop samples)}
          (catch Throwable thrown
            (server/stop http)
            (throw thrown))))
      (catch Throwable thrown
        ((:stop samples))
        (throw thrown)))))

(defn stop
  "Stops what `start` returned: HTTP first, then the node."
  [{:keys [http store stop-trends]}]
  (stop-trends)
  (server/stop http)
  (kv-store/close @store))

(defn- stop-in-time
  "`stop` for the shutdown hook: waits for `stop-ms` at most."
  [running]
  (let [stopping (doto (Thread. ^Runnable #(stop running) "quorate-stop")
                   (.setDaemon true)
                   (.start))]
    (.join stopping (long stop-ms))))

(defn- give-up
  "Prints the sentence to stderr and exits with status 1."
  [sentence]
  (binding [*out* *err*]
    (println sentence)
    (flush))
  (System/exit 1))

(defn- check-arguments [arguments]
  (when-not (or (empty? arguments) (= ["server"] arguments) (= ["server-headless"] arguments))
    (refuse :ring/usage "The server takes no argument except \"server\"; set PORT, CLUSTER, JOIN and all other options as environment variables.")))

(defn- start-with
  "Starts the server that the variables in `env` describe, and stops it when the process ends."
  [env]
  (let [config  (config/from-env env)
        _       (println (str "Quorate " version/current " is starting."))
        running (start (assoc config :keep-trying? true))]
    (.addShutdownHook (Runtime/getRuntime) (Thread. ^Runnable #(stop-in-time running) "quorate-shutdown"))
    (doto (Thread. ^Runnable handler/load-late "quorate-loading")
      (.setDaemon true)
      (.start))
    (println (str "Quorate serves " (:url config) " (raft on port " (:raft-port config) ", data in " (:data-dir config) ")."))
    (flush)
    running))

(defn- run
  "Runs the server until the process is stopped. `(env)` returns its variables, or throws."
  [env]
  (text/write-utf-8!)
  (let [running (try (start-with (env))
                     (catch Throwable thrown
                       (give-up (if (:error (ex-data thrown))
                                  (ex-message thrown)
                                  (str "The server could not start: " thrown)))))]
    (server/join (:http running))))

(defn -main
  "Runs the server that the environment describes until the process is stopped."
  [& arguments]
  (run (fn []
         (check-arguments (vec arguments))
         (System/getenv))))

(defn serve
  "Like [[-main]], with flags that replace variables: `--data-dir` stands for DATA_DIR. `--config` names an EDN file with them."
  [arguments]
  (run #(merge (into {} (System/getenv)) (flags/variables arguments))))
