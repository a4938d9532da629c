(ns quorate.ring.main
  "The ring server: `lein ring server`. Its configuration is in the environment, see `quorate.ring.config`."
  (:require [quorate.ring.standalone.logging :as logging] ; first: it decides where the log goes
            [clojure.string :as str]
            [quorate.common.address :as address]
            [quorate.ring.app :as app]
            [quorate.ring.cluster :as cluster]
            [quorate.ring.cluster.bootstrap :as bootstrap]
            [quorate.ring.cluster.peers :as peers]
            [quorate.ring.config.environment :as environment]
            [quorate.ring.config.flags :as flags]
            [quorate.ring.http.response :as response]
            [quorate.ring.http.server :as server]
            [quorate.ring.kv-store :as kv-store]
            [quorate.ring.standalone.ballast :as ballast]
            [quorate.ring.standalone.memory :as memory]
            [quorate.common.text :as text]
            [quorate.spi :as spi])
  (:import (clojure.lang ExceptionInfo)
           (java.security Security)))

(set! *warn-on-reflection* true)

(def ^:private join-ms "How long [[start]] waits for a server to join, in milliseconds." 10000)
(def ^:private start-ms "How long a signal waits for a server that is still starting." 2000)
(def ^:private join-pause-ms 200)
(def ^:private join-request-ms 2000)
(def ^:private drain-ms-max 10000)

(def ^:private stop-ms
  "How long closing the node may take before the process exits anyway, in milliseconds; the data is safe at any moment."
  8000)

(defn- refuse [error & sentence]
  (throw (ex-info (apply str sentence) {:error error})))

(defn- await-peer
  "Waits until a listed server answers: an empty server needs its name and raft port. Keeps the reason in `waiting`."
  [client {:keys [peers keep-trying? read-replica?]} waiting]
  (let [deadline (+ (System/nanoTime) (* 1000000 (long join-ms)))
        urls     (map :url peers)]
    (loop []
      (let [answers (map #(assoc @%2 :url %1) urls (mapv #(peers/ask client % join-request-ms) urls))]
        (if-let [{:keys [url]} (first (filter :report answers))]
          (do (reset! waiting nil)
              (println (str "Joining the cluster of " url ".")))
          (let [silence (str (if read-replica? "READ_REPLICA" "JOIN") " is true, but none of "
                             (str/join ", " (map #(str (:url %) " (" (:failure %) ")") answers)) " answered")
                message (str silence "; still trying. Start one of them, or check CLUSTER and the certificates.")]
            (when (and (not keep-trying?) (< deadline (System/nanoTime)))
              (refuse :ring/nobody-to-join silence "."))
            (when (not= message @waiting)
              (println (reset! waiting message)))
            (Thread/sleep (long join-pause-ms))
            (recur)))))))

(defn- open-named [config server]
  (let [config (assoc config :name server)]
    (doto (kv-store/open (assoc config :servers (cluster/servers config)))
      (-> :kv (spi/register! (:url config) (fn []))))))

(defn- open-store [config]
  (try
    (open-named config (:name config))
    (catch ExceptionInfo thrown
      (let [owner (:owner (ex-data thrown))]
        (cond (nil? owner)                     (throw thrown)
              (= owner (:former-name config))  (open-named config owner)
              :else (refuse :ring/config "The data in " (:data-dir config) " belongs to the server " owner
                            ", but this server is " (:name config)
                            "; if you moved or upgraded the server, start it with NAME=" owner ". Under systemd, set "
                            "that in /etc/quorate/quorate.env."))))))

(defn- start-node
  "Opens the store into the atom `:store` of `server`, see [[bootstrap/keep-asking!]]."
  [{:keys [client store] :as server} config waiting]
  (when (and (:join? config) (not (bootstrap/has-data? config)))
    (await-peer client config waiting))
  (let [config (cluster/learn client (assoc config :had-data? (bootstrap/has-data? config)))]
    (reset! store (open-store config))
    (bootstrap/keep-asking! (assoc server :open open-store) config)))

(defn- wrap-readiness
  "Fails `/_ready` and `/_health` once the server is `stopping`, so that load balancers leave while it still serves."
  [handler stopping]
  (fn [request respond raise]
    (if (and @stopping (contains? #{"/_ready" "/_health"} (:uri request)))
      (respond (response/as-asked (response/unavailable "This server is stopping; use another server.")
                                  (:headers request)))
      (handler request respond raise))))

(defn start
  "Starts a server with the configuration of `quorate.ring.config/from-env`: first HTTP, so that a port in use is
  detected before any data is touched, then the node. Returns `{:http :store}` for `stop`. On failure it stops
  everything and throws an ex-info with a message of one sentence. With JOIN and an empty directory, a listed server
  must answer within ten seconds, unless `:keep-trying?` is set."
  [config]
  (bootstrap/check-reachable config)
  (let [config   (cluster/identified config)
        client   (cluster/client config)
        opened   (atom nil)
        waiting  (atom nil)
        stopping (atom false)
        api      (app/start (assoc config
                                   :waiting-for #(deref waiting)
                                   :join-flags  (flags/for-joining config)
                                   :anybody?    (or (:insecure? config) (address/loopback? (:listen config))))
                            client #(deref opened))]
    (try
      (let [http (server/start (wrap-readiness (:handler api) stopping) config)]
        (try
          (start-node {:client client, :store opened, :stopping stopping, :fail #(.complete (server/ended http) %)}
                      (assoc config :certificate (:certificate http)) waiting)
          {:http http, :store opened, :drain-api (:drain api), :stop-api (:stop api), :stopping stopping
           :delay-ms (:shutdown-delay-ms config 0)
           :drain-ms (min (long drain-ms-max) (+ 1000 (long (:command-timeout-ms config))))}
          (catch Throwable thrown
            (server/stop http)
            (throw thrown))))
      (catch Throwable thrown
        ((:stop api))
        (throw thrown)))))

(defn stop
  "Stops what `start` returned: fails readiness, drains HTTP, then closes the node, which hands over its leadership."
  [{:keys [http store drain-api stop-api stopping delay-ms drain-ms]}]
  (reset! stopping true)
  (when (pos? (long delay-ms))
    (Thread/sleep (long delay-ms)))
  (drain-api)
  (server/stop http drain-ms)
  (stop-api)
  (locking store
    (kv-store/close @store)))

(defn- stop-in-time
  "`stop` for the shutdown hook: waits for a bounded time."
  [{:keys [delay-ms drain-ms] :as running}]
  (logging/print-in-time *out* "Quorate is stopping.")
  (let [stopping (doto (Thread. ^Runnable #(stop running) "quorate-stop")
                   (.setDaemon true)
                   (.start))]
    (.join stopping (+ (long delay-ms) (long drain-ms) (long stop-ms)))
    (logging/print-in-time *out* (if (.isAlive stopping)
                                   "Quorate did not stop in time; exiting anyway."
                                   "Quorate has stopped."))))

(defn- give-up
  "Prints the sentence to stderr and exits with status 1."
  [sentence]
  (logging/print-in-time *err* sentence)
  (System/exit 1))

(defn- check-arguments [arguments]
  (when-not (or (empty? arguments) (= ["server"] arguments) (= ["server-headless"] arguments))
    (refuse :ring/usage "The server takes no argument except \"server\"; set PORT, CLUSTER, JOIN and all other options "
            "as environment variables.")))

(defn- shorten-dns-cache!
  "Containers get their names late and change their addresses. The JDK would cache either for 10 to 30 s."
  []
  (Security/setProperty "networkaddress.cache.negative.ttl" "1")
  (when-not (Security/getProperty "networkaddress.cache.ttl")
    (Security/setProperty "networkaddress.cache.ttl" "5")))

(defn- start-with
  "Starts the server that the environment and the `given` variables describe, and stops it when the process ends."
  [given]
  (let [{:keys [config warnings]} (memory/within-limit (environment/configuration (System/getenv) given))
        _       (println (str "Quorate " spi/version " is starting."))
        _       (run! println (concat warnings (some-> (ballast/release! (:data-dir config)) vector)))
        started (promise)
        ;; The server answers requests before `start` returns, so a signal may come that early.
        _       (.addShutdownHook (Runtime/getRuntime)
                                  (Thread. ^Runnable #(some-> (deref started start-ms nil) stop-in-time)
                                           "quorate-shutdown"))
        running (try @(deliver started (start (assoc config :keep-trying? true)))
                     (finally (deliver started nil)))]
    (println (str "Quorate serves " (:url config) " (raft on port " (:raft-port config)
                  (some->> (:client-address config) (str ", clients on ")) ", data in " (:data-dir config) ")."))
    (flush)
    (ballast/keep! (:data-dir config))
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
    (give-up (if (= :ring/config (:error (ex-data failure)))
               (ex-message failure)
               (str "The server can no longer serve requests and must be restarted: " failure)))))

(defn- run
  "Runs the server until the process is stopped. `(given)` returns the variables of its flags, or throws."
  [given]
  (text/write-utf-8!)
  (logging/keep-audit-log)
  (logging/keep-log-during-shutdown)
  (shorten-dns-cache!)
  (let [running (try (start-with (given))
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
         {})))

(defn serve
  "Like [[-main]], with flags that replace variables: `--data-dir` stands for DATA_DIR. `--config` names an EDN file
  with them."
  [arguments]
  (run #(flags/variables arguments)))
