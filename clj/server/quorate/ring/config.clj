(ns quorate.ring.config
  "The ring server's configuration, from the environment variables in `quorate.ring.config.settings`.

  Every error is an ex-info with `:error :ring/config` and a message of one sentence for users."
  (:require [clojure.java.io :as io]
            [clojure.string :as str]
            [quorate.common.address :as address]
            [quorate.common.text :refer [lower]]
            [quorate.ring.access.sites :as sites]
            [quorate.ring.config.settings :as settings :refer [refuse refuse-value]]
            [quorate.ring.limits :as limits])
  (:import (java.net URI URISyntaxException)))

(set! *warn-on-reflection* true)

(def variables
  "All variables."
  (set (keys settings/all)))

(defn- raft-port-of [what port]
  (let [raft-port (+ (long port) (long address/raft-port-offset))]
    (if (<= raft-port 65535)
      raft-port
      (refuse what " has port " port ", so its raft port would be " port " + " address/raft-port-offset
              ", above 65535; use an HTTP port up to " (- 65535 (long address/raft-port-offset)) "."))))

(defn- bad-url [text why]
  (refuse "CLUSTER has the entry \"" text "\", " why "; write it like http://localhost:4000."))

(defn- check-scheme [text scheme found]
  (when-not (= scheme found)
    (if (= ["https" "http"] [scheme found])
      (refuse "CLUSTER has the entry \"" text "\", but HTTPS is true; write it like https://localhost:4000.")
      (bad-url text (str "which is not an http URL" (when (= "https" found) ", and HTTPS is not set"))))))

(defn- parse-url ^URI [^String text]
  (try (URI. text)
       (catch URISyntaxException _ (bad-url text "which is not a URL"))))

(def ^:private server-name
  "Valid names. They appear in CLUSTER, in paths and in the log."
  #"[A-Za-z0-9._:\[\]-]{1,200}")

(defn- wsl-machine?
  "True if NAME was set by the Windows Subsystem for Linux, which sets it to the name of the machine."
  [env given]
  (and (get env "WSL_DISTRO_NAME")
       (let [machine (io/file "/proc/sys/kernel/hostname")]
         (and (.exists machine) (= (lower given) (lower (str/trim (slurp machine))))))))

(defn- given-name
  "NAME; nil when none is given."
  [env given]
  (when given
    (cond (wsl-machine? env given)          nil
          (re-matches server-name given)    given
          :else                             (refuse-value "NAME" " is \"" given
                                                          (str "\"; it must have 1 to 200 characters: letters A to Z, "
                                                               "digits and . _ - : [ ].")))))

(defn- peer
  "One entry of CLUSTER: a URL, or NAME=URL."
  [scheme entry]
  (let [[_ stated text] (re-matches #"(?:([^=/]*)=)?(.*)" entry)
        _    (when (and stated (not (re-matches server-name stated)))
               (refuse "CLUSTER has the entry \"" entry
                       "\", whose name is not valid; write it like b=http://localhost:4000."))
        uri  (parse-url text)
        [host port] (address/host-and-port uri)
        port (or port (address/default-port scheme))]
    (check-scheme text scheme (some-> (.getScheme uri) lower))
    (cond
      (nil? host)                                            (bad-url text "which has no host")
      (not (<= 1 port 65535))                                (bad-url text "whose port is not from 1 to 65535")
      (or (str/includes? text "@") (.getQuery uri) (.getFragment uri)
          (not (contains? #{"" "/"} (.getPath uri))))        (bad-url text "which has more than a host and a port"))
    {:name      (or stated (address/node-name host port))
     :named?    (some? stated)
     :entry     entry
     :url       (str scheme "://" (lower host) ":" port)
     :place     (address/node-name host port)
     :host      host
     :port      port}))

(defn- check-distinct [k found]
  (when-let [[twice] (seq (keep (fn [[x n]] (when (< 1 (long n)) x)) (frequencies (map k found))))]
    (refuse "CLUSTER lists " twice " twice.")))

(defn- listed
  "The entries of CLUSTER."
  [cluster scheme]
  (let [found (->> (str/split (or cluster "") #"[,\r\n]")
                   (map str/trim)
                   (remove str/blank?)
                   (mapv (partial peer scheme)))]
    (run! #(check-distinct % found) [:name #(str scheme "://" (:place %))])
    found))

(defn- identify
  "This server's `:host` and `:port`, its `:given` name, and its `:own` entry among `entries`, if any. The entry is
  found by name or by address, and supplies whichever is not set."
  [given {:keys [host port]} entries]
  (let [entry (fn [k value] (first (filter #(= value (k %)) entries)))
        named (entry :name given)
        host  (or host (:host named) "127.0.0.1")
        port  (or port (:port named) (:port settings/defaults))
        place (address/node-name host port)
        own   (or named (entry :place place) (when-not given (entry :name place)))]
    (cond (and own (not= place (:place own)))
          (refuse "CLUSTER lists this server as " (:entry own) ", but HOST and PORT put it at " place
                  "; correct the entry, or omit HOST and PORT.")

          (and own given (not named))
          (refuse "CLUSTER lists this server's address as " (:entry own) ", but NAME is " given "; correct NAME or "
                  "the address, or write the entry as " given "=" (:url own) "."))
    {:host host, :port port, :own own, :given (or given (when (:named? own) (:name own)))}))

(defn- peers
  "The other servers. A list that includes this server is shared by all, and so is RAFT_PORT if they have one PORT."
  [entries own raft-port]
  (vec (for [{:keys [url port] :as entry} (remove #{own} entries)]
         (assoc (select-keys entry [:name :url :host])
                :raft-port (if (= port (:port own))
                             raft-port
                             (raft-port-of (str "The server " url " in CLUSTER") port))))))

(defn- check-host [host]
  (when (contains? #{"0.0.0.0" "::" "*"} (address/without-brackets host))
    (refuse "HOST is " host ", which other servers cannot connect to; set it to the address that they list in CLUSTER, "
            "and LISTEN to " host "."))
  (settings/check-address "HOST" host))

(defn- check-trust
  "Refuses other machines unless their requests are encrypted, or INSECURE is set."
  [trusted? hosts]
  (when-let [[far] (and (not trusted?) (seq (remove address/loopback? hosts)))]
    (refuse far " is not on this machine, and HTTP is unencrypted and has no passwords (TLS_CERT, TLS_KEY and TLS_CA "
            "encrypt raft only); set HTTPS=true, or INSECURE=true if you trust the network.")))

(defn- tls
  "The files of TLS_CERT, TLS_KEY and TLS_CA, as `quorate.raft/start` takes them; nil when none is given."
  [{:keys [tls-cert tls-key tls-ca]}]
  (let [variables {:cert "TLS_CERT", :key "TLS_KEY", :ca "TLS_CA"}
        files     (into {} (filter val) {:cert tls-cert, :key tls-key, :ca tls-ca})]
    (when (seq files)
      (doseq [[k variable] variables]
        (cond (nil? (files k))                    (refuse variable
                                                          " is not set; set TLS_CERT, TLS_KEY and TLS_CA together.")
              (not (.isFile (io/file (files k)))) (refuse variable " is \"" (files k) "\", which is not a file.")))
      files)))

(defn- check-admin-token [token]
  (when (and token (not (re-matches #"\S{16,}" token)))
    (refuse "ADMIN_TOKEN must have at least 16 characters, and no space.")))

(defn- allowed-hosts [text]
  (let [entries (vec (re-seq #"[^,\s]+" (or text "")))]
    (when-let [bad (first (remove #(or (= "*" %) (sites/host-name %)) entries))]
      (refuse-value "ALLOWED_HOSTS" " has the entry \"" bad "\"; write it like kv.example or kv.example:8443."))
    entries))

(defn- layout
  "The partitions, as `quorate.kv/open` takes them; nil without any."
  [{:keys [split-at replicas replace-after-ms]}]
  (when (or split-at replicas)
    {:replicas (or replicas (:replicas settings/defaults)), :raw-split-at split-at
     :replace-after-ms replace-after-ms}))

(defn- client-address
  "The `host:port` to bind for clients; nil without CLIENT_PORT. `taken` maps the server's other ports to their uses."
  [{port :client-port, given :client-listen} listen taken remote-allowed?]
  (let [host (or given (if (address/loopback? listen) listen "127.0.0.1"))]
    (cond (nil? port)
          (when given (refuse-value "CLIENT_LISTEN" " has no effect without CLIENT_PORT; set that too, or remove it."))

          (taken port)
          (refuse-value "CLIENT_PORT" " is " port ", which is this server's " (taken port)
                        " port; choose a separate port.")

          (not (or remote-allowed? (address/loopback? host)))
          (refuse "CLIENT_LISTEN is " host ", but unencrypted clients are restricted to loopback; set TLS_CERT, "
                  "TLS_KEY and TLS_CA, or INSECURE=true if you trust the network.")

          :else (address/raft-address host port))))

(defn- check-read-replica [{:keys [read-replica? read-replica-ttl-ms]}]
  (when (and read-replica-ttl-ms (not read-replica?))
    (refuse "READ_REPLICA_TTL_MS is a setting of the read replica itself; set READ_REPLICA=true, or remove it.")))

(defn- check-times [values]
  (let [{:keys [timeout-ms heartbeat-ms]} (merge settings/defaults values)]
    (when (< (long timeout-ms) (* 2 (long heartbeat-ms)))
      (throw (ex-info (str "ELECTION_TIMEOUT_MS (" timeout-ms ") must be at least twice HEARTBEAT_MS (" heartbeat-ms
                           "), or one lost heartbeat triggers an election.")
                      ;; With both set, both are meant for this server.
                      {:error :ring/config, :variable (when-not (:timeout-ms values) "HEARTBEAT_MS")})))))

(defn- former-name
  "The name under which older releases stored the data of this address: they treated all loopback addresses as
  localhost. nil if it is the same name."
  [host port]
  (when (and (address/loopback? host) (not= (address/node-name host port) (address/node-name "localhost" port)))
    (address/node-name "localhost" port)))

(defn from-env
  "The configuration that the variables in the map `env` (String → String) describe:

    :name :former-name :url :scheme :host :listen :port :raft-port :data-dir :join? :insecure? :command-timeout-ms
    :shutdown-delay-ms :assume-no-tokens? :read-replica? :read-replica-ttl-ms
    :tuning  the node's other settings, as `quorate.kv/open` takes them. Only those that are set: a default for
             `:storage` would convert an existing store
    :tls    {:cert :key :ca}, files, or nil
    :client-address  host:port, or nil
    :client-advertise  host:port, only if it is set
    :admin-token  a text, or nil
    :allowed-hosts  the entries of ALLOWED_HOSTS
    :layout {:replicas :raw-split-at :replace-after-ms}, or nil without partitions
    :http   limits for clients, see `quorate.ring.limits/defaults`
    :peers  [{:name :url :host :raft-port} ...], in the order of CLUSTER

  Throws an ex-info with a message of one sentence if a variable is wrong."
  [env]
  (let [{:keys [https? insecure? read-replica?] :as values} (settings/values env)
        scheme    (if https? "https" "http")
        entries   (listed (:cluster values) scheme)
        {:keys [host port given own]} (identify (given-name env (:name values)) values entries)
        _         (check-host host)
        listen    (:listen values host)
        tls       (tls values)
        _         (when (and https? (nil? tls))
                    (refuse "HTTPS is true; set TLS_CERT, TLS_KEY and TLS_CA, too."))
        raft-port (or (:raft-port values) (raft-port-of "This server" port))
        found     (peers entries own raft-port)
        join?     (boolean (or (:join? values) read-replica?))]
    (check-trust (or https? insecure?) (list* host listen (map :host found)))
    (when (and join? (empty? found))
      (refuse (if read-replica? "READ_REPLICA" "JOIN") " is true, but CLUSTER lists no server to join."))
    (check-read-replica values)
    (check-admin-token (:admin-token values))
    (check-times values)
    (merge (select-keys (merge settings/defaults values)
                        [:insecure? :admin-token :assume-no-tokens? :command-timeout-ms :shutdown-delay-ms
                         :read-replica?])
           {:name                (or given (address/node-name host port))
            :former-name         (when-not given (former-name host port))
            :url                 (address/url scheme host port)
            :scheme              scheme
            :host                (address/without-brackets host)
            :listen              (address/without-brackets listen)
            :port                port
            :raft-port           raft-port
            :client-address      (client-address values listen (hash-map port "HTTP", raft-port "Raft")
                                                 (or tls insecure?))
            :read-replica-ttl-ms (:read-replica-ttl-ms values)
            :data-dir            (:data-dir values (str "data/" port))
            :join?               join?
            :tls                 tls
            :allowed-hosts       (allowed-hosts (:allowed-hosts values))
            :layout              (layout values)
            :http                (merge limits/defaults (settings/applying-in values :http))
            :tuning              (dissoc (settings/applying-in values :node :store) :join? :replicas)
            :peers               found}
           (when-let [advertised (:client-advertise values)]
             (when-not (:client-port values)
               (refuse "QUORATE_CLIENT_ADVERTISE has no effect without CLIENT_PORT; set that too, or remove it."))
             {:client-advertise advertised}))))
