(ns quorate.common.address
  "Hosts, ports and URLs of servers. Pure. Loopback addresses are distinct: 127.0.0.1 (the same as localhost), 127.0.0.2
  and ::1."
  (:require [clojure.string :as str]
            [quorate.common.text :refer [lower]])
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
  "The URL of the server at `host` and `port`; `scheme` is http or https. Certificates distinguish 127.0.0.1 from
  localhost, so HTTPS keeps the host as given."
  [scheme host port]
  (str scheme "://" (if (= "https" scheme) (host-port (lower (without-brackets host)) port) (node-name host port))))

(defn raft-address
  "The raft address of the server at `host`."
  [host raft-port]
  (let [host (bare-host host)]
    (host-port (if (= "localhost" host) "127.0.0.1" host) raft-port)))

(defn port-of
  "The port of `host:port`; nil for anything else."
  [address]
  (some-> (re-find #":(\d{1,5})$" (str address)) second parse-long))

(defn host-and-port
  "The host and the port of `uri`, each nil if absent. `URI.getHost` rejects names with underscores, as Compose has."
  [^URI uri]
  (let [[_ host port] (re-matches #"(?:.*@)?(\[.+\]|[\w.-]+)(?::(\d{0,18}))?" (str (.getRawAuthority uri)))]
    [host (some-> port parse-long)]))

(defn default-port
  "The port of a URL that has none."
  [scheme]
  (if (= "https" scheme) 443 80))

(defn parse-url
  "`{:scheme :host :port :path}` of an HTTP or HTTPS URL that a path can be appended to; otherwise nil."
  [url]
  (when (and (string? url) (re-matches #"https?://[^?#@]{1,2000}" url))
    (when-let [^URI uri (try (URI. url) (catch URISyntaxException _ nil))]
      (let [[host port] (host-and-port uri)
            port        (or port (default-port (.getScheme uri)))]
        (when (and host (<= 1 port 65535))
          {:scheme (.getScheme uri), :host host, :port port, :path (str/replace (.getRawPath uri) #"/+$" "")})))))

(defn base-url
  "`url` without trailing slashes if [[parse-url]] accepts it; otherwise nil."
  [url]
  (when (parse-url url)
    (str/replace url #"/+$" "")))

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
