(ns quorate.ring.main
  "The ring server: `lein ring server`. Its configuration is in the environment, see `quorate.ring.config`."
  (:require [quorate.ring.logging] ; first: it decides where the log goes
            [clojure.string :as str]
            [quorate.ring.address :as address]
            [quorate.ring.app :as app]
            [quorate.ring.cluster :as cluster]
            [quorate.ring.config :as config]
            [quorate.ring.flags :as flags]
            [quorate.ring.kv-store :as kv-store]
            [quorate.ring.server :as server]
            [quorate.ring.text :as text]
            [quorate.spi :as spi])
  (:import (clojure.lang ExceptionInfo)
           (java.io File)))

(set! *warn-on-reflection* true)

(def ^:private join-ms "How long [[start]] waits for a server to join, in milliseconds." 10000)
(def ^:private join-pause-ms 200)

(def ^:private stop-ms
  "How long a stop may take before the process exits anyway, in milliseconds; the data is safe at any moment."
  8000)

(defn- refuse [error & sentence]
  (throw (ex-info (apply str sentence) {:error error})))

(defn- has-data?
  "Whether the data directory has a member's identity or a pending restore, see the engine's `datadir.rs`."
  [{:keys [^String data-dir]}]
  (boolean (some #(.exists (File. data-dir ^String %)) ["node" "recovery"])))

(defn- await-peer
  "Waits until a listed server answers: an empty server needs its name and raft port. Keeps the reason in `waiting`."
  [client {:keys [peers keep-trying? read-replica?]} waiting]
  (let [deadline (+ (System/nanoTime) (* 1000000 (long join-ms)))
        silence  (str (if read-replica? "READ_REPLICA" "JOIN") " is true, but none of "
                      (str/join ", " (map :url peers)) " answered")]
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

(defn- open-named [config server]
  (let [config (assoc config :name server)]
    (doto (kv-store/open (assoc config :servers (cluster/servers config)))
      (-> :kv (spi/register! (:url config) (fn []))))))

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
        api      (app/start (assoc config
                                   :waiting-for #(deref waiting)
                                   :anybody?    (or (:insecure? config) (address/loopback? (:listen config))))
                            client #(deref opened))]
    (try
      (let [http (server/start (:handler api) config)]
        (try
          (reset! opened (open-store client config waiting))
          {:http http, :store opened, :drain-api (:drain api), :stop-api (:stop api)}
          (catch Throwable thrown
            (server/stop http)
            (throw thrown))))
      (catch Throwable thrown
        ((:stop api))
        (throw thrown)))))

(defn stop
  "Stops what `start` returned: HTTP first, then the node."
  [{:keys [http store drain-api stop-api]}]
  (drain-api)
  (server/stop http)
  (stop-api)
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
        _       (println (str "Quorate " spi/version " is starting."))
        running (start (assoc config :keep-trying? true))]
    (.addShutdownHook (Runtime/getRuntime) (Thread. ^Runnable #(stop-in-time running) "quorate-shutdown"))
    (println (str "Quorate serves " (:url config) " (raft on port " (:raft-port config)
                  (some->> (:client-address config) (str ", clients on ")) ", data in " (:data-dir config) ")."))
    (flush)
    running))

(defn- supervise
  "Waits until the server is stopped. If it can no longer serve, exits with status 1 so that a supervisor restarts it."
  [{:keys [http]}]
  ;; A thread that dies of such an error may leave requests hanging for good.
  (Thread/setDefaultUncaughtExceptionHandler
   (reify Thread$UncaughtExceptionHandler
     (uncaughtException [_ _ thrown]
       (try (.printStackTrace thrown)
            (finally (when (or (instance? OutOfMemoryError thrown) (instance? LinkageError thrown))
                       (.complete (server/ended http) thrown)))))))
  (when-let [failure (server/join http)]
    (give-up (str "The server can no longer serve requests and must be restarted: " failure))))

(defn- run
  "Runs the server until the process is stopped. `(env)` returns its variables, or throws."
  [env]
  (text/write-utf-8!)
  (let [running (try (start-with (env))
                     (catch Throwable thrown
                       (give-up (if (:error (ex-data thrown))
                                  (ex-message thrown)
                                  (str "The server could not start: " thrown)))))]
    (supervise running)))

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
