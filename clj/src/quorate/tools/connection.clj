(ns quorate.tools.connection
  "Server addresses, credentials and sockets, for all commands and the loader."
  (:require [clojure.string :as str]
            [quorate.common.address :as address]
            [quorate.common.certificates :as certificates]
            [quorate.common.header-text :as header-text]
            [quorate.common.text :refer [lower]]
            [quorate.ring.peers :as peers]
            [quorate.tools.answers :refer [stop]])
  (:import (clojure.lang ExceptionInfo)
           (java.io FileInputStream IOException)
           (java.net InetSocketAddress Socket)
           (java.util.concurrent CompletableFuture TimeUnit)
           (java.util.function Function)
           (javax.net.ssl SSLContext SSLException)))

(set! *warn-on-reflection* true)

(defn variable
  "The value of an environment variable, unless it is blank."
  [^String variable-name]
  (some-> (System/getenv variable-name) str/trim not-empty))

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

(defn servers
  "The URLs in the value of `--server`, which may be nil."
  [given]
  (vec (distinct (for [text (str/split (or given (variable "QUORATE_SERVER") "localhost:3000") #"," -1)]
                   (or (:url (endpoint (str/trim text)))
                       (stop 2 (pr-str text) " is not a server URL; write it like http://localhost:3000."))))))

(defn- checked-token [source token]
  (cond (not (re-matches #"[^\x00-\x20\x7f]+" token))
        (stop 2 source " must contain only the token, as printed by quorate token.")

        (str/includes? token "\uFFFD")
        (stop 2 source " cannot be decoded; write the token in UTF-8, and for a variable also set LC_ALL=C.UTF-8.")

        :else token))

(defn- file-token [^String file]
  (try
    (with-open [in (FileInputStream. file)]
      (checked-token file (-> (String. (.readNBytes in 16384) "UTF-8") (str/replace #"^\uFEFF" "") str/trim)))
    (catch IOException e
      (stop 2 "The token file cannot be read: " (ex-message e) "; check --token-file or QUORATE_TOKEN_FILE."))))

(defn- trust [ca]
  (try (if ca (certificates/trusting ca) (SSLContext/getDefault))
       (catch ExceptionInfo e (stop 2 (ex-message e) " Check --ca or QUORATE_CA."))))

(defn credentials
  "`{:authorization :trust}` for the servers at `urls`. The files `token-file` and `ca` override the environment."
  [urls token-file ca]
  {:authorization (some->> (or (some-> token-file file-token)
                               (some->> (variable "QUORATE_TOKEN") (checked-token "QUORATE_TOKEN"))
                               (some-> (variable "QUORATE_TOKEN_FILE") file-token))
                           header-text/encode
                           (str "Bearer "))
   :trust         (when (some #(str/starts-with? % "https:") urls)
                    (trust (or ca (variable "QUORATE_CA"))))})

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
  (doto (.orTimeout (CompletableFuture.) (long ms) TimeUnit/MILLISECONDS)
    (.exceptionally (reify Function (apply [_ _] (.close socket))))))

(defn reason
  "Why a connection failed, as a phrase."
  [thrown]
  (str (peers/reason thrown)
       (when (instance? SSLException thrown) " (check the URL, and --ca or QUORATE_CA)")))
