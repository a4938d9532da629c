(ns quorate.cli.joining
  "`quorate add`. Servers join by themselves, so it prints the command that starts one."
  (:require [clojure.string :as str]
            [quorate.cli.requests :as requests]
            [quorate.common.address :as address]
            [quorate.common.connection :as connection]
            [quorate.tools.answers :refer [say stop]]
            [quorate.tools.terminal :as terminal]))

(set! *warn-on-reflection* true)

(defn- standalone
  "The endpoint at `url`, unless it has a path prefix, which CLUSTER does not accept."
  [url]
  (let [endpoint (some-> url connection/endpoint)]
    (when (empty? (:prefix endpoint))
      endpoint)))

(defn- default-place [server [{:keys [host port]} :as members]]
  (or (first (filter #(= server (:name %)) members))
      (standalone (address/url-of-name "http" server))
      (if (address/loopback? host)
        {:host host, :port (first (remove (set (map :port members)) (iterate inc port)))}
        {:host server, :port port})))

(defn- guessed-flags
  "Embedded nodes do not report their flags."
  [server {:keys [tls? host]}]
  (cond tls? ["--https" "--tls-cert" (str server ".pem") "--tls-key" (str server ".key") "--tls-ca" "ca.pem"]
        (not (address/loopback? host)) ["--insecure"]))

(defn- with-files
  "`flags` with the TLS files that the user named."
  [flags options]
  (map #(get (select-keys options ["--tls-cert" "--tls-key" "--tls-ca"]) %1 %2) (cons nil flags) flags))

(defn- with-client-port
  "`flags` of the server `model`, adapted to a new one at `host` and `port`. Members that share a host are assumed to
  keep the same distance between their HTTP and client ports."
  [flags model members host port]
  (let [shared? (some #(= (address/node-name host 0) (address/node-name (:host %) 0)) members)]
    (map (fn [flag value]
           (case flag
             "--client-port"   (if (and shared? model)
                                 (str (+ (long (parse-long value)) (- (long port) (long (:port model)))))
                                 value)
             "--client-listen" (if (#{"0.0.0.0" "::"} value) value host)
             value))
         (cons nil flags) flags)))

(defn- given-place [url]
  (or (when (re-find #"://|:\d+$" url) (standalone url))
      (stop 2 (pr-str url) " is not the address of a new server; write it like d.example:3000.")))

(defn add-member [{:keys [options credentials] :as context} [server url]]
  (when-not (re-matches #"(?!--)[A-Za-z0-9._:\[\]-]{1,200}" server)
    (stop 2 "A server's name has 1 to 200 characters: letters A to Z, digits and . _ - : [ ]."))
  (let [{:keys [members replicas split-at join-flags operations-only?], own :name} (requests/data context "/_cluster")
        members (keep #(some-> (standalone (:url %)) (assoc :name (:name %))) members)
        others  (remove #(= server (:name %)) members)]
    (cond (or operations-only? (empty? members))
          (stop 1 "This cluster is embedded in an application; start another instance of it with :join? true.")

          (some-> split-at (str/includes? "%3Chidden%3E"))
          (stop 1 "A new server needs the split keys, which this token may not read; use an admin token.")

          (empty? others) (stop 1 server " is the only server to join; choose another name."))
    (let [{:keys [host port]} (if url (given-place url) (default-place server members))
          flags   (-> (or join-flags (guessed-flags server (first members)))
                      (with-files options)
                      (with-client-port (first (filter #(= own (:name %)) members)) members host port))
          command (terminal/shell-command
                   (concat ["quorate" "serve" "--name" server "--join" "true"
                            "--cluster" (str/join "," (map #(str (:name %) "=" (:url %)) others))]
                           (when replicas ["--replicas" replicas])
                           (when (seq split-at) ["--split-at" split-at])
                           ["--host" host "--port" port]
                           flags))]
      (when (and (every? (comp address/loopback? :host) others) (not (address/loopback? host)))
        (stop 1 "The members have loopback addresses, which " host " cannot reach; restart them with --host first."))
      (apply say context {:command command}
             (cond-> [(str "Run this on " host ", with an empty data directory:") (str "  " command)]
               (some #{"--tls-cert"} flags)
               (conj (str "The TLS files must exist there, and the certificate must name " host "."))

               (:authorization @credentials)
               (conj "If the other servers have an ADMIN_TOKEN, set it there too."))))))
