(ns quorate.load.http
  "Keep-alive connections over HTTP/1.1 (Apache HttpCore 5, blocking), which need no thread switch per request. A loader
  shares its machine with the servers that it measures, so processor time matters. Against a trivial server, with 64
  connections on two cores, java.net.http's client took 101 µs for each request (41 µs in a single thread), HttpCore
  9 µs, plain sockets 6 µs."
  (:require [clojure.string :as str]
            [quorate.common.connection :as connection]
            [quorate.load.operation]
            [quorate.tools.wire :as wire])
  (:import (java.io Closeable IOException)
           (java.net Socket SocketTimeoutException)
           (java.nio.charset StandardCharsets)
           (org.apache.hc.core5.http ClassicHttpRequest ClassicHttpResponse HttpException)
           (org.apache.hc.core5.http.config Http1Config)
           (org.apache.hc.core5.http.impl DefaultConnectionReuseStrategy)
           (org.apache.hc.core5.http.impl.io DefaultBHttpClientConnection)
           (org.apache.hc.core5.http.io.entity EntityUtils)
           (org.apache.hc.core5.http.message BasicClassicHttpRequest)
           (org.apache.hc.core5.http.protocol HttpCoreContext)
           (org.apache.hc.core5.io CloseMode)
           (org.apache.hc.core5.util Timeout)
           (quorate.load.operation Operation)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private text-bytes-max "Bytes kept of the text of an error response." 300)

(def ^:private slowest-bytes-per-ms "By default a server waits 30 s for 8 MiB." 250)

(def ^:private buffer-bytes
  "Buffer of each connection. A request that fits is sent in one piece, so the server wakes up once for it."
  16384)

(def ^:private config
  (-> (Http1Config/custom)
      (.setBufferSize (int buffer-bytes))
      ;; Shorter bodies are buffered, even those that are not chunked.
      (.setChunkSizeHint (int buffer-bytes))
      (.build)))

(def ^:private ^DefaultConnectionReuseStrategy reuse DefaultConnectionReuseStrategy/INSTANCE)

;; `texts` holds the text of the last error response. For use by one thread.
(deftype Connection [^DefaultBHttpClientConnection wire ^String authority ^String prefix authorization
                     socket ^objects texts]
  Closeable
  (close [_]
    (.close wire CloseMode/IMMEDIATE)))

(defn connect
  "Opens a connection to a node, see `quorate.load.options/node`. Throws IOException if that fails or takes longer than
  `timeout-ms`."
  ^Connection [{:keys [host port authority prefix credentials] :as node} timeout-ms]
  (let [socket (Socket.)]
    (try
      (Connection. (wire/open (connection/connect! socket node credentials timeout-ms timeout-ms) config)
                   (or authority (str host ":" port)) (not-empty prefix) (:authorization credentials) socket
                   (object-array 1))
      (catch Throwable thrown
        (.close socket)
        (throw thrown)))))

(defn close
  "Closes the connection."
  [^Connection connection]
  (.close connection))

(defn text
  "The text of the last error response, on one line."
  [^Connection connection]
  (or (aget ^objects (.-texts connection) 0) ""))

(defn- take-body
  "Reads the whole body; keeps its beginning if the response is an error."
  [^Connection connection ^ClassicHttpResponse response]
  (let [entity (.getEntity response)]
    (if (and entity (<= 400 (.getCode response)))
      (let [octets (EntityUtils/toByteArray entity (int text-bytes-max))
            kept   (String. octets 0 (min (alength octets) (long text-bytes-max)) StandardCharsets/UTF_8)]
        (aset ^objects (.-texts connection) 0 (str/trim (str/replace kept #"\s+" " "))))
      (EntityUtils/consume entity))))

(defn- send-request
  ^long [^Connection connection ^ClassicHttpRequest request ^long timeout-ms]
  (let [^DefaultBHttpClientConnection wire (.-wire connection)
        context (HttpCoreContext/create)]
    (.setHeader request "Host" (.-authority connection))
    (some->> (.-authorization connection) (.setHeader request "Authorization"))
    (when-let [prefix (.-prefix connection)]
      (.setPath request (str prefix (.getPath request))))
    (.setSocketTimeout wire (Timeout/ofMilliseconds timeout-ms))
    (try
      (with-open [response (wire/exchange wire request)]
        (take-body connection response)
        (when-not (.keepAlive reuse request response context)
          (.close connection))
        (.getCode response))
      (catch HttpException thrown
        (throw (IOException. (str "Not an HTTP response: " (ex-message thrown)) thrown))))))

(defn- send-large
  "A body that fills the socket's buffers would block for as long as the server hangs."
  [^Connection connection ^ClassicHttpRequest request ^long timeout-ms]
  (let [upload-ms (quot (.getContentLength (.getEntity request)) (long slowest-bytes-per-ms))
        timer     (connection/watchdog (.-socket connection) (+ timeout-ms upload-ms))]
    (try (send-request connection request timeout-ms)
         (catch IOException thrown
           (throw (if (.isCompletedExceptionally timer) (SocketTimeoutException. "Write timed out") thrown)))
         (finally (.complete timer nil)))))

(defn exchange
  "Sends the operation and reads the response; returns its status. Throws SocketTimeoutException after `timeout-ms`
  without data, or another IOException if the connection broke; then the connection must not be used again."
  ^long [^Connection connection ^Operation op ^long timeout-ms]
  (if (.-write? op)
    (let [request (BasicClassicHttpRequest. "PUT" ^String (.-target op))]
      (.setHeader request "Content-Length" (.-length op))
      (some->> (.-type op) (.setHeader request "Content-Type"))
      (.setEntity request (wire/body (.-octets op) (.-offset op) (.-length op)))
      (if (< (.-length op) (long buffer-bytes))
        (send-request connection request timeout-ms)
        (long (send-large connection request timeout-ms))))
    (send-request connection (BasicClassicHttpRequest. "GET" ^String (.-target op)) timeout-ms)))

(defn status-of
  "The status of a GET of `path`. Throws like [[exchange]]."
  ^long [^Connection connection ^String path ^long timeout-ms]
  (send-request connection (BasicClassicHttpRequest. "GET" path) timeout-ms))
