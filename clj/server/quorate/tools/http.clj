(ns quorate.tools.http
  "One request to one server, on its own connection. The JDK's clients do not fit: HttpURLConnection repeats requests
  by itself, and java.net.http starts slowly and rejects host names with underscores."
  (:require [clojure.string :as str]
            [quorate.common.certificates :as certificates]
            [quorate.common.connection :as connection]
            [quorate.common.header-text :as header-text]
            [quorate.tools.wire :as wire])
  (:import (java.io ByteArrayInputStream IOException InputStream)
           (java.net InetSocketAddress Proxy Proxy$Type ProxySelector Socket URI URISyntaxException URLEncoder)
           (java.nio.charset StandardCharsets)
           (org.apache.hc.core5.http ClassicHttpResponse HttpException)
           (org.apache.hc.core5.http.config Http1Config)
           (org.apache.hc.core5.http.message BasicClassicHttpRequest)))

(set! *warn-on-reflection* true)

(def ^:private ^:const connect-ms 3000)
(def ^:private ^:const redirects-max 20)

(defn escaped
  "Percent-encodes `s`."
  [^String s]
  (str/replace (URLEncoder/encode s StandardCharsets/UTF_8) "+" "%20"))

(defn target
  "`path` with those of the query `parameters` that are not nil."
  [path parameters]
  (str path (some->> (seq (for [[k v] parameters :when (some? v)] (str (name k) "=" (escaped (str v)))))
                     (str/join "&")
                     (str "?"))))

(defn- request [{:keys [authority prefix]} ^String method path {:keys [headers ^bytes body type credentials]}]
  (let [request (doto (BasicClassicHttpRequest. method "/") (.setPath (str prefix path)))]
    (doseq [[k v] (merge {"Host"           authority
                          "Authorization"  (:authorization credentials)
                          "Content-Type"   (when body (or type "application/octet-stream"))
                          "Content-Length" (when (not= "GET" method) (count body))}
                         headers)
            :when v]
      (.setHeader request k v))
    (when body
      (.setEntity request (wire/body body 0 (alength body))))
    request))

(defn- exchange ^ClassicHttpResponse [socket request]
  (-> (wire/open socket (-> (Http1Config/custom) (.setMaxLineLength 65536) (.setMaxHeaderCount 200) .build))
      (wire/exchange request)))

(defn- answer [^ClassicHttpResponse response {:keys [read-body]}]
  (let [header #(some-> (.getFirstHeader response %) .getValue header-text/decode)
        entity (.getEntity response)
        stream (if entity (.getContent entity) (InputStream/nullInputStream))]
    {:status   (.getCode response)
     :header   header
     :type     (some->> (header "Content-Type") (re-find #"[^; ]+"))
     :revision (some->> (header "ETag") (re-find #"\d+") parse-long)
     :body     (if (and read-body (= 200 (.getCode response)))
                 (read-body stream (max 0 (.getContentLength entity)))
                 (ByteArrayInputStream. (.readAllBytes ^InputStream stream)))}))

(defn- forward-proxy
  "The `:host` and `:port` of the HTTP proxy that the JVM's settings select for an endpoint, or nil."
  [{:keys [url]}]
  (let [^Proxy selected (first (some-> (ProxySelector/getDefault) (.select (URI. url))))]
    (when (= Proxy$Type/HTTP (some-> selected .type))
      (let [^InetSocketAddress address (.address selected)]
        {:host (.getHostString address), :port (.getPort address)}))))

(defn- tunnel!
  "Starts TLS with an endpoint through the proxy to which `socket` is connected."
  [socket {:keys [authority host port]} {:keys [trust]}]
  (let [place  (cond-> authority (= 443 port) (str ":443"))
        status (.getCode (exchange socket (request {:authority place} "CONNECT" place
                                                   {:headers {"Content-Length" nil}})))]
    (when-not (= 200 status)
      (throw (IOException. (str "CONNECT was rejected with status " status))))
    (certificates/handshake trust socket host)))

(defn- ask-once
  "Like [[ask]] for a `connection/endpoint`, without following redirects."
  [{:keys [tls? url] :as endpoint} method path {:keys [credentials wait-ms] :as options}]
  (with-open [socket (Socket.)]
    (let [via      (forward-proxy endpoint)
          ;; A proxy needs the whole URL.
          endpoint (cond-> endpoint (and via (not tls?)) (assoc :prefix url))
          sent?    (volatile! false)
          timer    (connection/watchdog socket wait-ms)]
      (try
        (let [channel  (cond-> (connection/connect! socket (or via endpoint) credentials connect-ms wait-ms)
                         (and via tls?) (tunnel! endpoint credentials))
              _        (vreset! sent? true)
              response (exchange channel (request endpoint method path options))]
          (.complete timer nil)
          (answer response options))
        (catch IOException e
          {:error   (str (if (.isCompletedExceptionally timer) "it timed out" (connection/reason e credentials))
                         (when via (str " (through the proxy " (:host via) ":" (:port via) ")")))
           :unsent? (not @sent?)})
        (catch HttpException _
          {:error "the response is not HTTP; check the URL's scheme and port"})
        (finally
          (.complete timer nil))))))

(defn- redirection
  "The `[endpoint path]` at which to repeat a request, or nil. Only 307 and 308 promise that a write may be repeated."
  [{:keys [url tls?]} method path {:keys [status header]}]
  (when-let [^String location (when (contains? (case method
                                                 "GET"    #{301 302 303 307 308}
                                                 "DELETE" #{301 302 307 308}
                                                 #{307 308})
                                               status)
                                (some-> (header "Location") (str/replace #"[^\x00-\x7f]+" header-text/escape-url)))]
    (when-let [^URI uri (try (.resolve (URI. (str url path)) (URI. location)) (catch URISyntaxException _ nil))]
      (let [endpoint (connection/endpoint (str (.getScheme uri) "://" (.getRawAuthority uri)))]
        (when (= tls? (:tls? endpoint))
          [endpoint (str (or (not-empty (.getRawPath uri)) "/") (some->> (.getRawQuery uri) (str "?")))])))))

(defn ask
  "Sends a request to `server`, a URL, and waits up to `:wait-ms` for each response. Other `options`: `:credentials`,
  `:headers`, `:body`, bytes, its `:type`, and `:read-body`, a function of the stream and length of a 200 response.
  Follows redirects, without the token once they leave the origin.

  Returns `{:status :header :type :revision :body}`, or `{:error why}`, with `:unsent?` if nothing was sent."
  [server method path options]
  (loop [endpoint (connection/endpoint server), path path, options options, redirects 0]
    (let [answer (ask-once endpoint method path options)]
      (if-let [[to path] (when (< redirects redirects-max) (redirection endpoint method path answer))]
        (recur to path
               (cond-> options (not= (:authority endpoint) (:authority to)) (update :credentials dissoc :authorization))
               (inc redirects))
        answer))))

(defn content
  "The body of an answer."
  ^bytes [{:keys [^ByteArrayInputStream body]}]
  (.readAllBytes (doto body .reset)))

(defn text
  "The body of an answer as text."
  ^String [answer]
  (String. (content answer) StandardCharsets/UTF_8))
