(ns quorate.ring.config
  "The ring server's configuration, from the environment variables in `quorate.ring.settings`.

  Every error is an ex-info with `:error :ring/config` and a message of one sentence for users."
  (:require [clojure.java.io :as io]
            [clojure.string :as str]
            [quorate.common.address :as address]
            [quorate.common.files :as files]
            [quorate.common.text :refer [lower]]
            [quorate.ring.limits :as limits]
            [quorate.ring.settings :as settings]
            [quorate.ring.sites :as sites]
            [quorate.ring.split-keys :as split-keys])
  (:import (java.net URI URISyntaxException)))

(set! *warn-on-reflection* true)

(def default-port "The HTTP port when PORT is not set." 3000)

(def default-command-timeout-ms "How long a request may wait for the cluster, in milliseconds." 4000)

(def variables
  "All variables."
  (into #{} (map first) settings/all))

(defn- refuse [& sentence]
  (throw (ex-info (apply str sentence) {:error :ring/config})))

(defn- refuse-value
  "Like [[refuse]], for an error that would go away without `variable`. The sentence begins with its name."
  [variable & sentence]
  (throw (ex-info (apply str variable sentence) {:error :ring/config, :variable variable})))

(defn- setting
  "The variable's value without surrounding space; nil when it is unset or blank."
  [env variable]
  (let [value (some-> (get env variable) str/trim)]
    (when-not (str/blank? value) value)))

(defn- file
  "The variable as the name of a file or directory; nil when it is not set."
  [env variable problem]
  (when-let [path (some-> (setting env variable) files/expand-home)]
    (when-let [why (or (problem path) (files/unexpanded path))]
      (refuse variable " " why "."))
    path))

(defn- whole-number
  "The variable as a whole number from `low` to `high`; `default` when it is not set."
  [env variable default low high]
  (if-let [text (setting env variable)]
    (let [number (when (re-matches #"[0-9]{1,12}" text) (parse-long text))]
      (if (and number (<= (long low) (long number) (long high)))
        number
        (refuse-value variable " is \"" text "\"; it must be an integer from " low " to " high ".")))
    default))

(defn- truth [env variable]
  (let [text (setting env variable)]
    (case (some-> text lower)
      ("true" "yes" "1")      true
      (nil "false" "no" "0")  false
      (refuse-value variable " is \"" text "\"; it must be true or false."))))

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

(def ^:private server-name "Valid names. They appear in CLUSTER, in paths and in the log." #"[A-Za-z0-9._:\[\]-]{1,200}")

(defn- wsl-machine?
  "True if NAME was set by the Windows Subsystem for Linux, which sets it to the name of the machine."
  [env given]
  (and (get env "WSL_DISTRO_NAME")
       (let [machine (io/file "/proc/sys/kernel/hostname")]
         (and (.exists machine) (= (lower given) (lower (str/trim (slurp machine))))))))

(defn- given-name
  "NAME; nil when none is given."
  [env]
  (when-let [given (setting env "NAME")]
    (cond (wsl-machine? env given)          nil
          (re-matches server-name given)    given
          :else                             (refuse-value "NAME" " is \"" given "\"; it must have 1 to 200 characters: letters A to Z, digits and . _ - : [ ]."))))

(defn- peer
  "One entry of CLUSTER: a URL, or NAME=URL."
  [scheme entry]
  (let [[_ stated text] (re-matches #"(?:([^=/]*)=)?(.*)" entry)
        _    (when (and stated (not (re-matches server-name stated)))
               (refuse "CLUSTER has the entry \"" entry "\", whose name is not valid; write it like b=http://localhost:4000."))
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
  [env scheme]
  (let [found (->> (str/split (or (setting env "CLUSTER") "") #"[,\r\n]")
                   (map str/trim)
                   (remove str/blank?)
                   (mapv (partial peer scheme)))]
    (run! #(check-distinct % found) [:name #(str scheme "://" (:place %))])
    found))

(defn- identify
  "This server's `:host` and `:port`, its `:given` name, and its `:own` entry among `entries`, if any. The entry is
  found by name or by address, and supplies whichever is not set."
  [env entries]
  (let [given (given-name env)
        entry (fn [k value] (first (filter #(= value (k %)) entries)))
        named (entry :name given)
        host  (or (setting env "HOST") (:host named) "127.0.0.1")
        port  (whole-number env "PORT" (:port named default-port) 1 65535)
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

(defn- check-address [variable host]
  (when-not (re-matches #"[A-Za-z0-9._:\[\]-]+" host)
    (refuse-value variable " is \"" host "\", which is not a host name or address.")))

(defn- check-host [host]
  (when (contains? #{"0.0.0.0" "::" "*"} (address/without-brackets host))
    (refuse "HOST is " host ", which other servers cannot connect to; set it to the address that they list in CLUSTER, and LISTEN to " host "."))
  (check-address "HOST" host))

(defn- check-trust
  "Refuses other machines unless their requests are encrypted, or INSECURE is set."
  [trusted? hosts]
  (when-let [[far] (and (not trusted?) (seq (remove address/loopback? hosts)))]
    (refuse far " is not on this machine, and HTTP is unencrypted and has no passwords (TLS_CERT, TLS_KEY and TLS_CA encrypt raft only); set HTTPS=true, or INSECURE=true if you trust the network.")))

(defn- tls
  "The files of TLS_CERT, TLS_KEY and TLS_CA, as `quorate.raft/start` takes them; nil when none is given."
  [env]
  (let [variables {:cert "TLS_CERT", :key "TLS_KEY", :ca "TLS_CA"}
        files     (into {} (keep (fn [[k variable]] (when-let [path (file env variable files/unusable)] [k path]))) variables)]
    (when (seq files)
      (doseq [[k variable] variables]
        (cond (nil? (files k))                    (refuse variable " is not set; set TLS_CERT, TLS_KEY and TLS_CA together.")
              (not (.isFile (io/file (files k)))) (refuse variable " is \"" (files k) "\", which is not a file.")))
      files)))

(defn- admin-token [env]
  (when-let [token (setting env "ADMIN_TOKEN")]
    (when-not (re-matches #"\S{16,}" token)
      (refuse "ADMIN_TOKEN must have at least 16 characters, and no space."))
    token))

(defn- allowed-hosts [env]
  (let [entries (vec (re-seq #"[^,\s]+" (or (setting env "ALLOWED_HOSTS") "")))]
    (when-let [bad (first (remove #(or (= "*" %) (sites/host-name %)) entries))]
      (refuse-value "ALLOWED_HOSTS" " has the entry \"" bad "\"; write it like kv.example or kv.example:8443."))
    entries))

(def ^:private http-limits limits/ranges)

(defn- limits [env]
  (into {}
        (map (fn [[limit variable low high]] [limit (whole-number env variable (limit limits/defaults) low high)]))
        http-limits))

(defn- replace-after-ms [env]
  (whole-number env "REPLACE_AFTER_MS" nil 1000 999999999))

(defn- layout
  "The partitions, as `quorate.kv/open` takes them; nil without any."
  [env]
  (let [split-at (some-> (setting env "SPLIT_AT") split-keys/parse)
        replicas (whole-number env "REPLICAS" (when split-at 3) 1 64)]
    (when replicas
      {:replicas replicas, :raw-split-at split-at, :replace-after-ms (replace-after-ms env)})))

(defn- client-address
  "The `host:port` to bind for clients; nil without CLIENT_PORT. `taken` maps the server's other ports to their uses."
  [env listen taken remote-allowed?]
  (let [port  (whole-number env "CLIENT_PORT" nil 1 65535)
        given (setting env "CLIENT_LISTEN")
        host  (or given (if (address/loopback? listen) listen "127.0.0.1"))]
    (when (re-matches #"([^:]*|\[.*\]):\d*" host)
      (refuse-value "CLIENT_LISTEN" " is \"" host "\"; give only the host, and set the port with CLIENT_PORT."))
    (check-address "CLIENT_LISTEN" host)
    (cond (nil? port)
          (when given (refuse-value "CLIENT_LISTEN" " has no effect without CLIENT_PORT; set that too, or remove it."))

          (taken port)
          (refuse-value "CLIENT_PORT" " is " port ", which is this server's " (taken port) " port; choose a separate port.")

          (not (or remote-allowed? (address/loopback? host)))
          (refuse "CLIENT_LISTEN is " host ", but unencrypted clients are restricted to loopback; set TLS_CERT, "
                  "TLS_KEY and TLS_CA, or INSECURE=true if you trust the network.")

          :else (address/raft-address host port))))

(defn- read-replica-ttl [env replica?]
  (when-let [ttl-ms (whole-number env "READ_REPLICA_TTL_MS" nil 1000 999999999)]
    (if replica?
      ttl-ms
      (refuse "READ_REPLICA_TTL_MS is a setting of the read replica itself; set READ_REPLICA=true, or remove it."))))

(defn- storage [env]
  (when-let [text (setting env "STORAGE")]
    (or (#{:sled :fjall} (keyword (lower text)))
        (refuse-value "STORAGE" " is \"" text "\"; it must be sled or fjall."))))

(defn- tuning
  "Only the options that are set: a default for `:storage` would convert an existing store."
  [env]
  (let [timeout   (whole-number env "ELECTION_TIMEOUT_MS" nil 10 600000)
        heartbeat (whole-number env "HEARTBEAT_MS" nil 5 300000)]
    (when (< (long (or timeout 500)) (* 2 (long (or heartbeat 100))))
      (throw (ex-info (str "ELECTION_TIMEOUT_MS (" (or timeout 500) ") must be at least twice HEARTBEAT_MS ("
                           (or heartbeat 100) "), or one lost heartbeat triggers an election.")
                      ;; With both set, both are meant for this server.
                      {:error :ring/config, :variable (when-not timeout "HEARTBEAT_MS")})))
    (into {} (filter val) {:timeout-ms timeout, :heartbeat-ms heartbeat, :storage (storage env)
                           :replace-after-ms (replace-after-ms env)
                           :split-bytes (whole-number env "SPLIT_BYTES" nil 1024 999999999999)})))

(defn- former-name
  "The name under which older releases stored the data of this address: they treated all loopback addresses as localhost. nil if it is
  the same name."
  [host port]
  (when (and (address/loopback? host) (not= (address/node-name host port) (address/node-name "localhost" port)))
    (address/node-name "localhost" port)))

(defn from-env
  "The configuration that the variables in the map `env` (String → String) describe:

    :name :former-name :url :scheme :host :listen :port :raft-port :data-dir :join? :insecure? :command-timeout-ms
    :shutdown-delay-ms
    :tuning {:timeout-ms :heartbeat-ms :storage :replace-after-ms :split-bytes}, those that are set
    :tls    {:cert :key :ca}, files, or nil
    :read-replica? :read-replica-ttl-ms  as `quorate.kv/open` takes them
    :client-address  host:port, or nil
    :admin-token  a text, or nil
    :allowed-hosts  the entries of ALLOWED_HOSTS
    :layout {:replicas :raw-split-at :replace-after-ms}, or nil without partitions
    :http   limits for clients, see `quorate.ring.limits/defaults`
    :peers  [{:name :url :host :raft-port} ...], in the order of CLUSTER

  Throws an ex-info with a message of one sentence if a variable is wrong."
  [env]
  (let [https?    (truth env "HTTPS")
        scheme    (if https? "https" "http")
        entries   (listed env scheme)
        {:keys [host port given own]} (identify env entries)
        _         (check-host host)
        listen    (or (setting env "LISTEN") host)
        _         (check-address "LISTEN" listen)
        _         (when (and (setting env "LISTEN") (re-matches #"([^:]*|\[.*\]):\d*" listen))
                    (refuse-value "LISTEN" " is \"" listen "\"; give only the host, and set the port with PORT."))
        own-name  (or given (address/node-name host port))
        tls       (tls env)
        _         (when (and https? (nil? tls))
                    (refuse "HTTPS is true; set TLS_CERT, TLS_KEY and TLS_CA, too."))
        url       (address/url scheme host port)
        raft-port (or (whole-number env "RAFT_PORT" nil 1 65535) (raft-port-of "This server" port))
        found     (peers entries own raft-port)
        replica?  (truth env "READ_REPLICA")
        join?     (or (truth env "JOIN") replica?)
        insecure? (truth env "INSECURE")]
    (check-trust (or https? insecure?) (list* host listen (map :host found)))
    (when (and join? (empty? found))
      (refuse (if replica? "READ_REPLICA" "JOIN") " is true, but CLUSTER lists no server to join."))
    {:name               own-name
     :former-name        (when-not given (former-name host port))
     :url                url
     :scheme             scheme
     :host               (address/without-brackets host)
     :listen             (address/without-brackets listen)
     :port               port
     :raft-port          raft-port
     :client-address     (client-address env listen (hash-map port "HTTP", raft-port "Raft") (or tls insecure?))
     :read-replica?      replica?
     :read-replica-ttl-ms (read-replica-ttl env replica?)
     ;; The engine opens the directory, not the JVM, so the path only has to be decoded correctly.
     :data-dir           (or (file env "DATA_DIR" files/unread) (str "data/" port))
     :join?              join?
     :insecure?          insecure?
     :tls                tls
     :admin-token        (admin-token env)
     :assume-no-tokens?  (truth env "ASSUME_NO_TOKENS")
     :allowed-hosts      (allowed-hosts env)
     :layout             (layout env)
     :http               (limits env)
     :command-timeout-ms (whole-number env "COMMAND_TIMEOUT_MS" default-command-timeout-ms 50 600000)
     :shutdown-delay-ms  (whole-number env "SHUTDOWN_DELAY_MS" 0 0 600000)
     :tuning             (tuning env)
     :peers              found}))
