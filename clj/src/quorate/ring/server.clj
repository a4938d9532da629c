(ns quorate.ring.server
  "An HTTP/1.1 server with limits on connections, headers, bodies, and the time for each. No thread waits for a client: `quorate.http.Connection` has
  the protocol, and HttpCore's reactor the sockets and TLS."
  (:require [clojure.tools.logging :as log]
            [quorate.ring.certificates :as certificates]
            [quorate.ring.request :as request])
  (:import (java.io IOException)
           (java.net InetSocketAddress)
           (java.util.concurrent CountDownLatch ExecutionException Executors ScheduledExecutorService ThreadFactory TimeUnit)
           (java.util.concurrent.atomic AtomicLong)
           (javax.net.ssl SSLContext SSLEngine)
           (org.apache.hc.core5.function Callback)
           (org.apache.hc.core5.http.ssl TlsCiphers)
           (org.apache.hc.core5.io CloseMode)
           (org.apache.hc.core5.reactor DefaultListeningIOReactor IOEventHandlerFactory IOReactorConfig ProtocolIOSession)
           (org.apache.hc.core5.reactor.ssl SSLBufferMode SSLSessionInitializer)
           (org.apache.hc.core5.util TimeValue Timeout)
           (quorate.http Connections Limits Refused Service)))

(set! *warn-on-reflection* true)

(def defaults
  "Limits of a server, times in milliseconds:

    :connections-max   open connections (1024)
    :header-bytes-max  bytes of the request line and headers, which limits the key too (16384)
    :body-bytes-max    bytes of the body of a PUT (8388608, the engine's largest command, which includes the key and framing)
    :idle-ms           time without traffic after which a connection is closed (30000)
    :header-ms         time from the first byte of a request to the end of its headers (10000)
    :body-ms           time from the end of the headers to the end of the body (30000)
    :send-ms           time to send the response (60000)"
  {:connections-max 1024, :header-bytes-max 16384, :body-bytes-max (* 8 1024 1024)
   :idle-ms 30000, :header-ms 10000, :body-ms 30000, :send-ms 60000})

(def ^:private io-threads
  "Threads that read requests and call the handler, which must not block. On few processors a second one only takes turns with the first."
  (if (< (.availableProcessors (Runtime/getRuntime)) 4) 1 2))

(def ^:private waiting-max "Connections that the system holds until they are accepted." 1024)
(def ^:private stop-ms "How long requests may go on when the server stops, in milliseconds." 1500)
(def ^:private certificates-ms "How often to look for new certificates, in milliseconds." 2000)
(def ^:private look-ms "How often connections are checked, in milliseconds." 200)

(def ^:private body-grace-ms
  "The handler rejects a slow body with an error; if the connection is still open this much later, it is closed."
  2000)

(defn- threads
  "A factory of daemon threads `quorate-NAME-1` and so on."
  ^ThreadFactory [thread-name]
  (let [number (AtomicLong.)]
    (reify ThreadFactory
      (newThread [_ task]
        (doto (Thread. task (str "quorate-" thread-name "-" (.incrementAndGet number)))
          (.setDaemon true))))))

(defn- service
  "What the connections need. The handler is an asynchronous one of ring's, with some differences. The body is not in `:body`: `(:read-body request)` is a function
  that reads it, and asks the client for it if that waits for `100 Continue`. It takes a function `taken?`, which decides for each piece of n bytes whether to keep
  it, and returns a CompletableFuture of the bytes, or of those kept so far when `taken?` returns false. `:small-body` has the bytes already if they are few and
  came with the headers. `((:when-gone request) f)`, before the answer, has `f` called, perhaps twice, when the client closes its side; it must not block.
  And `respond` never blocks, so any thread may call it."
  ^Service [handler scheme]
  (Service. handler
            (fn [path]
              (if-let [sentence (request/bad-path path)]
                (throw (Refused. 400 sentence))
                path))
            #(log/warn % "A request failed, or a connection ended, by a defect of this server.")
            scheme))

(defn- limits ^Limits [{:keys [connections-max header-bytes-max idle-ms header-ms body-ms send-ms]}]
  (Limits. connections-max header-bytes-max idle-ms header-ms (+ (long body-ms) (long body-grace-ms)) send-ms))

;; --- HTTPS

(def ^:private strong-ciphers
  (reify SSLSessionInitializer
    (initialize [_ _ engine]
      (.setEnabledCipherSuites ^SSLEngine engine (TlsCiphers/excludeH2Blacklisted (.getEnabledCipherSuites ^SSLEngine engine))))))

(defn- take-new-certificates
  "A function that looks whether the files of `tls` were replaced, and puts the new ones into `context`, for new connections."
  [tls context]
  (let [known (atom (certificates/changed tls))]
    (fn []
      (let [now (certificates/changed tls)]
        (when (not= now @known)
          (try
            (reset! context (certificates/own tls))
            (log/info "HTTPS uses the new certificate.")
            (catch Exception thrown
              (log/warn "The new certificate for HTTPS cannot be used, so the former one stays:" (str (or (ex-message thrown) thrown)))))
          (reset! known now))))))

;; --- the reactor

(defn- sessions
  "Makes the handlers of new connections; with TLS if there is a `context`."
  ^IOEventHandlerFactory [^Connections connections context {:keys [header-ms]}]
  (reify IOEventHandlerFactory
    (createHandler [_ session _]
      (when context
        (.startTls ^ProtocolIOSession session ^SSLContext @context nil SSLBufferMode/DYNAMIC strong-ciphers nil (Timeout/ofMilliseconds (long header-ms))))
      (.add connections session))))

(defn- reactor ^DefaultListeningIOReactor [factory {:keys [idle-ms]}]
  (DefaultListeningIOReactor.
   factory
   (-> (IOReactorConfig/custom)
       (.setIoThreadCount io-threads)
       (.setSelectInterval (TimeValue/ofMilliseconds look-ms))
       (.setSoTimeout (Timeout/ofMilliseconds (long idle-ms)))
       (.setSoReuseAddress true)
       (.setTcpNoDelay true)
       (.setBacklogSize waiting-max)
       (.build))
   (threads "http") (threads "accept") nil
   (reify Callback (execute [_ thrown] (log/warn thrown "The HTTP server had an error.")))
   nil nil))

(defn- listen
  "Binds the reactor to the address."
  [^DefaultListeningIOReactor reactor listen port]
  (try
    (.start reactor)
    (.get (.listen reactor (InetSocketAddress. ^String listen (int port))))
    (catch ExecutionException thrown
      (.close reactor CloseMode/IMMEDIATE)
      (let [cause (ex-cause thrown)]
        (when-not (instance? IOException cause) (throw cause))
        ;; HttpCore puts details before the system's words.
        (throw (ex-info (str "Cannot listen on " listen ", port " port ": " (re-find #"[^:]+$" (str (ex-message cause))) ".")
                        {:error :ring/address-in-use} cause))))))

(defn- every
  "Calls `f` every `ms` on `scheduler`."
  [^ScheduledExecutorService scheduler ms f]
  (.scheduleWithFixedDelay scheduler
                           ^Runnable (fn []
                                       (try (f)
                                            (catch Exception thrown
                                              ;; An exception would end the schedule.
                                              (log/warn thrown "Checking the connections failed."))))
                           (long ms) (long ms) TimeUnit/MILLISECONDS))

(defn start
  "Serves the asynchronous `handler`, see [[service]], on `:listen` and `:port`, with the limits in `:http`, a map like [[defaults]]; with `:scheme` \"https\" by
  the certificate of `:tls`. Returns the server, for [[stop]] and [[join]]. Throws an ex-info with `:error :ring/address-in-use` and a message of one sentence if it
  cannot listen there."
  [handler {:keys [port scheme tls http] address :listen}]
  (let [context     (when (= "https" scheme) (atom (certificates/own tls)))
        connections (Connections. (service handler (or scheme "http")) (limits http))
        reactor     (doto (reactor (sessions connections context http) http)
                      (listen address port))
        scheduler   (Executors/newSingleThreadScheduledExecutor (threads "patience"))]
    (every scheduler look-ms #(.look connections))
    (when context
      (every scheduler certificates-ms (take-new-certificates tls context)))
    {:connections connections, :reactor reactor, :scheduler scheduler, :stopped (CountDownLatch. 1)}))

(defn stop
  "Stops accepting connections, gives running requests a moment to finish, then closes the remaining ones."
  [{:keys [^Connections connections ^DefaultListeningIOReactor reactor ^ScheduledExecutorService scheduler ^CountDownLatch stopped]}]
  (run! #(.close ^org.apache.hc.core5.reactor.ListenerEndpoint %) (.getEndpoints reactor))
  (.stop connections stop-ms)
  (.close reactor CloseMode/IMMEDIATE)
  (.shutdownNow scheduler)
  (.countDown stopped))

(defn join
  "Waits until the server is stopped."
  [{:keys [^CountDownLatch stopped]}]
  (.await stopped))
