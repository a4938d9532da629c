(ns quorate.ring.address
  "Hosts, ports and URLs of servers. Pure. Loopback addresses are distinct: 127.0.0.1 (the same as localhost), 127.0.0.2
  and ::1."
  (:require [clojure.string :as str]
            [quorate.ring.text :refer [lower]])
  (:import (java.net URI URISyntaxException)))

(set! *warn-on-reflection* true)

(def raft-port-offset
  "A node listens for its peers on its HTTP port plus this, unless RAFT_PORT says otherwise."
  10000)

(defn without-brackets
  "The host without the brackets that an IPv6 address has in URLs."
  [host]
  (str/replace host #"^\[|\]$" ""))

(defn- bare-host
  "The host in canonical form: without brackets, ::1 for all its spellings, localhost for 127.0.0.1."
  [host]
  (let [host (without-brackets host)]
    (cond (re-matches #"(?:0{0,4}:){2,7}0{0,3}1" host)              "::1"
          (contains? #{"localhost" "127.0.0.1"} (lower host))       "localhost"
          :else                                                     host)))

(defn loopback?
  "True if the host is a loopback address."
  [host]
  (let [host (bare-host host)]
    (or (contains? #{"localhost" "::1"} host)
        (boolean (re-matches #"127\.\d{1,3}\.\d{1,3}\.\d{1,3}" host)))))

(defn host-port
  "`host:port`, as in a URL."
  [host port]
  (if (str/includes? host ":") (str "[" host "]:" port) (str host ":" port)))

(defn node-name
  "The default name of the server at `host` and `port`."
  [host port]
  (host-port (lower (bare-host host)) port))

(defn url
  "The URL of the server at `host` and `port`; `scheme` is http or https."
  [scheme host port]
  (str scheme "://" (node-name host port)))

(defn raft-address
  "The raft address of the server at `host`."
  [host raft-port]
  (let [host (bare-host host)]
    (host-port (if (= "localhost" host) "127.0.0.1" host) raft-port)))

(defn port-of
  "The port of `host:port`; nil for anything else."
  [address]
  (some-> (re-find #":(\d{1,5})$" (str address)) second parse-long))

(defn base-url
  "`url` without trailing slashes if it is an HTTP or HTTPS URL that a path can be appended to; otherwise nil."
  [url]
  (when (and (string? url) (re-matches #"https?://[^?#@]{1,2000}" url))
    (when-let [^URI uri (try (URI. url) (catch URISyntaxException _ nil))]
      (when (and (.getHost uri) (<= (.getPort uri) 65535))
        (str/replace url #"/+$" "")))))

(defn url-of-raft
  "The URL of the server with the raft `address`, assuming that it has no RAFT_PORT of its own; nil if there is no such
  HTTP port."
  [scheme address]
  (when-let [[_ host port] (re-matches #"(.+):(\d{1,5})" (str address))]
    (let [port (- (long (parse-long port)) (long raft-port-offset))]
      (when (pos? port)
        (url scheme host port)))))

(defn url-of-name
  "The URL of a server whose name is `host:port`; nil for other names."
  [scheme server]
  (when (re-matches #"(\[[^\]]+\]|[^:\[\]]+):\d{1,5}" server)
    (str scheme "://" server)))
