(ns quorate.ring.server
  "Runs a non-blocking handler on Jetty, with limits on clients and certificate reloading."
  (:require [clojure.tools.logging :as log]
            [quorate.ring.certificates :as certificates]
            [quorate.ring.futures :refer [daemon-threads]]
            [quorate.ring.limits :as limits])
  (:import (java.io IOException)
           (java.util.concurrent CompletableFuture Executors ScheduledExecutorService TimeUnit)
           (quorate.http JettyServer Limits)))

(set! *warn-on-reflection* true)

(def defaults "See `quorate.ring.limits/defaults`." limits/defaults)

(def ^:private stop-ms "How long requests may continue when the server stops." 1500)
(def ^:private certificates-ms "How often to check for new certificates." 2000)
(def ^:private sweep-ms "How often to check the connections' deadlines." 200)

(defn- certificate-reloader [^JettyServer jetty tls loaded]
  (let [known (atom loaded)]
    (fn []
      (let [now (certificates/changed tls)]
        (when (not= now @known)
          (try
            (.reload jetty (certificates/own tls))
            (log/info "HTTPS uses the new certificate.")
            (catch Exception thrown
              (log/warn "The new certificate for HTTPS cannot be used; keeping the previous one:"
                        (str (or (ex-message thrown) thrown)))))
          (reset! known now))))))

(defn- listen [^JettyServer jetty address port]
  (try
    (.start jetty address port)
    (catch IOException thrown
      (let [cause (or (ex-cause thrown) thrown)]
        (throw (ex-info (str "Cannot listen on " address ", port " port ": " (or (ex-message cause) cause) ".")
                        {:error :ring/address-in-use} cause))))))

(defn- every [^ScheduledExecutorService scheduler ms f]
  (.scheduleWithFixedDelay scheduler
                           ^Runnable (fn []
                                       ;; Anything thrown would end the schedule.
                                       (try (f)
                                            (catch Throwable thrown
                                              (log/warn thrown "Checking the connections failed."))))
                           (long ms) (long ms) TimeUnit/MILLISECONDS))

(defn start
  "Serves `handler` on `:listen` and `:port` with the limits in `:http`; `:scheme` \"https\" uses the files in `:tls`.
  Returns the server, with its actual `:port`. Throws ex-info `:ring/address-in-use` if it cannot listen.

  This is not a general Ring adapter. The handler is asynchronous and must not block; `respond` never blocks. Requests
  have `:request-method :uri :query-string :headers :remote-addr`, and instead of `:body`:

    :small-body  the body, if it is small and arrived with the headers
    :read-body   `(read-body room?)` returns a future of the body, and gives up once `(room? byte-count)` is false
    :gone?       `(gone?)` tells whether the client has disconnected
    :when-gone   `(when-gone f)` calls `f`, possibly repeatedly, soon after it does"
  [handler {:keys [port scheme tls http] address :listen}]
  (let [{:keys [connections-max header-bytes-max idle-ms header-ms send-ms]} http
        loaded    (when (= "https" scheme) (certificates/changed tls))
        jetty     (JettyServer. handler (Limits. connections-max header-bytes-max idle-ms header-ms send-ms)
                                (when loaded (certificates/own tls)))
        port      (listen jetty address port)
        scheduler (Executors/newSingleThreadScheduledExecutor (daemon-threads "http-limits"))]
    (every scheduler sweep-ms #(.sweep jetty))
    (when loaded
      (every scheduler certificates-ms (certificate-reloader jetty tls loaded)))
    {:jetty jetty, :port port, :scheduler scheduler}))

(defn stop
  "Stops accepting connections, gives running requests a moment to finish, then closes the remaining ones."
  [{:keys [^JettyServer jetty ^ScheduledExecutorService scheduler]}]
  (.shutdownNow scheduler)
  (.stop jetty stop-ms))

(defn ended
  "A future of the Throwable that keeps the server from serving, or of nil once it is being stopped."
  ^CompletableFuture [{:keys [^JettyServer jetty]}]
  (.ended jetty))

(defn join
  "Waits for the value of [[ended]]."
  [server]
  (.get (ended server)))
