(ns quorate.common.connection
  "Addresses of HTTP servers, sockets to them, and the reasons why those fail. Their *credentials* are a map
  of `:authorization`, a header, `:trust`, an SSLContext, and `:tls-advice`; all are optional without TLS."
  (:require [clojure.string :as str]
            [quorate.common.address :as address]
            [quorate.common.certificates :as certificates]
            [quorate.common.text :refer [lower]]
            [quorate.impl.futures :as futures])
  (:import (java.net InetSocketAddress Socket SocketTimeoutException UnknownHostException)
           (java.security.cert CertificateException CertificateExpiredException CertificateNotYetValidException)
           (java.util.concurrent CompletableFuture)
           (javax.net.ssl SSLException)))

(set! *warn-on-reflection* true)

(defn endpoint
  "Parses a URL, whose scheme defaults to http, into `{:url :tls? :host :port :authority :prefix}`; nil if invalid."
  [text]
  (when-let [{:keys [scheme host port path]}
             (when (re-matches #"[!-~]+" text)
               (address/parse-url (if (str/includes? text "://")
                                    (str/replace text #"^\w+" lower)
                                    (str "http://" text))))]
    (let [authority (if (= port ({"http" 80, "https" 443} scheme)) host (str host ":" port))]
      {:url  (str scheme "://" authority path), :tls? (= "https" scheme), :authority authority, :prefix path
       :host (address/without-brackets host), :port port})))

(defn socket-address
  "Resolves a host name."
  ^InetSocketAddress [^String host port]
  (InetSocketAddress. host (int port)))

(defn connect!
  "Connects `socket` to an [[endpoint]]. Returns it, or for HTTPS a verified socket on top of it. Throws IOException."
  ^Socket [^Socket socket {:keys [host port tls?]} {:keys [trust]} connect-ms read-ms]
  (doto socket
    (.setTcpNoDelay true)
    (.setSoTimeout (int read-ms))
    (.connect (socket-address host port) (int connect-ms)))
  (if tls? (certificates/handshake trust socket host) socket))

(defn watchdog
  "Closes `socket` after `ms`, unless the result is completed first. A socket's own timeout does not cover writes."
  ^CompletableFuture [^Socket socket ms]
  (doto (futures/fail-after (CompletableFuture.) ms)
    (futures/otherwise (fn [_] (.close socket)))))

(defn reason
  "Why a request failed with `thrown`, as a phrase. The `:tls-advice` of its `credentials` follows a failure of TLS."
  [thrown credentials]
  (let [causes  (take 16 (take-while some? (iterate ex-cause thrown)))
        caused? (fn [kind] (some #(instance? kind %) causes))
        message (or (ex-message thrown) (str thrown))]
    (str (cond (caused? UnknownHostException)            "its name does not resolve"
               (caused? SocketTimeoutException)          "it timed out"
               (caused? CertificateExpiredException)     "its certificate has expired"
               (caused? CertificateNotYetValidException) "its certificate is not valid yet"

               (re-find #"HTTPS hostname|No subject alternative|No name matching" message)
               "its certificate does not name this host"

               (caused? CertificateException) (str "its certificate is not trusted: " (ex-message (last causes)))
               (caused? SSLException)         (str "TLS failed, so it may be serving plain HTTP: " message)
               :else                          message)
         (when (instance? SSLException thrown) (:tls-advice credentials)))))
