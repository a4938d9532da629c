(ns quorate.ring.http.server
  "Runs a non-blocking handler on Jetty, with limits on clients and certificate reloading."
  (:require [clojure.string :as str]
            [clojure.tools.logging :as log]
            [quorate.common.address :as address]
            [quorate.common.certificates :as certificates]
            [quorate.impl.futures :refer [daemon-threads]]
            [quorate.ring.http.certificate :as certificate]
            [quorate.ring.limits :as limits])
  (:import (java.io IOException)
           (java.nio.channels UnresolvedAddressException)
           (java.util.concurrent CompletableFuture Executors ScheduledExecutorService TimeUnit)
           (quorate.http JettyServer Limits)))

(set! *warn-on-reflection* true)

(def defaults "See `quorate.ring.limits/defaults`." limits/defaults)

(def response-budget-bytes
  "How many bytes of large responses a server holds for slow readers. More would soon exhaust the heap."
  (quot (.maxMemory (Runtime/getRuntime)) 2))

(def ^:private stop-ms "How long requests may continue when the server stops." 1500)
(def ^:private certificates-ms "How often to check for new certificates." 2000)
(def ^:private sweep-ms "How often to check the connections' deadlines." 200)
(def ^:private ^:const day-ms (* 24 60 60 1000))

(defn- expiry-logger
  "Logs each warning once a day."
  [served]
  (let [logged (atom nil)]
    (fn []
      (let [now            (System/currentTimeMillis)
            warning        (certificate/expiry-warning @served now)
            [before after] (reset-vals! logged [warning (quot now day-ms)])]
        (when (and warning (not= before after))
          (log/warn warning))))))

(defn- listen [^JettyServer jetty address port]
  (try
    (.start jetty address port)
    (catch IOException thrown
      (let [cause (or (ex-cause thrown) thrown)
            why   (if (instance? UnresolvedAddressException cause)
                    "the name does not resolve; correct it, or set LISTEN (:listen) to an address such as 0.0.0.0"
                    (or (ex-message cause) cause))]
        (throw (ex-info (str "Cannot listen on " address ", port " port ": " why ".")
                        {:error :ring/address-in-use} cause))))))

(defn- every [^ScheduledExecutorService scheduler ms f]
  (.scheduleWithFixedDelay scheduler
                           ^Runnable (fn []
                                       ;; Anything thrown would end the schedule.
                                       (try (f)
                                            (catch Throwable thrown
                                              (log/warn thrown "Checking the connections failed."))))
                           (long ms) (long ms) TimeUnit/MILLISECONDS))

(defn- warn-of-underscores
  "The JDK rejects such a name in the SNI extension. Quorate's own clients do not send it, but most others do."
  [host {:keys [chain]}]
  (when-let [names (seq (filter #(str/includes? (str %) "_") (cons host (certificates/host-names (first chain)))))]
    (log/warn (str "HTTPS clients such as curl and browsers cannot connect to " (str/join ", " (distinct names))
                   ", because the JDK rejects host names with underscores; use names without them."))))

(defn start
  "Serves `handler` on `:listen` and `:port` with the limits in `:http`; `:scheme` \"https\" uses the files in `:tls`.
  Returns the server, with its actual `:port` and, for HTTPS, a reference to its `:certificate` (see
  `quorate.ring.http.expiry`). Throws ex-info `:ring/address-in-use` if it cannot listen.

  This is not a general Ring adapter. The handler is asynchronous and must not block; `respond` never blocks. Requests
  have `:request-method :uri :query-string :headers :remote-addr`, and instead of `:body`:

    :small-body  the body, if it is small and arrived with the headers
    :read-body   `(read-body room?)` returns a future of the body, and gives up once `(room? byte-count)` is false;
                 it fails with a SocketTimeoutException, whose message is for the client, if the upload stalls
    :gone?       `(gone?)` tells whether the client has disconnected
    :long-poll!  `(long-poll!)` counts the connection as a long poll, or returns false if there are too many
    :when-gone   `(when-gone f)` calls `f`, possibly repeatedly, soon after it does"
  [handler {:keys [host url port scheme tls http] address :listen}]
  (let [{:keys [connections-max header-bytes-max idle-ms header-ms send-ms]} http
        served    (when (= "https" scheme) (atom (certificate/load! tls (:host (address/parse-url url) host))))
        jetty     (JettyServer. handler (Limits. connections-max header-bytes-max idle-ms header-ms send-ms)
                                (long response-budget-bytes) (some-> served deref :context))
        port      (listen jetty address port)
        scheduler (Executors/newSingleThreadScheduledExecutor (daemon-threads "http-limits"))]
    (every scheduler sweep-ms #(.sweep jetty))
    (when served
      (warn-of-underscores host @served)
      (every scheduler certificates-ms (fn [] (certificate/check! tls served #(.reload jetty %))))
      (every scheduler certificates-ms (doto (expiry-logger served) (apply []))))
    {:jetty jetty, :port port, :scheduler scheduler, :certificate served}))

(defn stop
  "Stops accepting connections, gives running requests `grace-ms` to finish, then closes the remaining ones."
  ([server] (stop server stop-ms))
  ([{:keys [^JettyServer jetty ^ScheduledExecutorService scheduler]} grace-ms]
   (.shutdownNow scheduler)
   (.stop jetty (long grace-ms))))

(defn ended
  "A future of the Throwable that keeps the server from serving, or of nil once it is being stopped."
  ^CompletableFuture [{:keys [^JettyServer jetty]}]
  (.ended jetty))

(defn join
  "Waits for the value of [[ended]]."
  [server]
  (.get (ended server)))
