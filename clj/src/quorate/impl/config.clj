(ns quorate.impl.config
  "Checks the configuration map that a user passes to `start`, adds the defaults, and converts it to the engine's own
  configuration."
  (:require [clojure.java.io :as io]
            [clojure.tools.logging :as log]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.reader :as reader]
            [quorate.impl.codec.writer :as writer]
            [quorate.impl.config.conventions :as conventions]
            [quorate.impl.config.from-java :as from-java]
            [quorate.impl.config.rules :as rules]
            [quorate.impl.config.settings :as settings :refer [server-name? text?]]
            [quorate.impl.config.suggest :as suggest]
            [quorate.impl.log-queue :as log-queue]
            [quorate.impl.optional :refer [deferred]])
  (:import (java.util List Map)))

(set! *warn-on-reflection* true)

(deferred clients-for-engine 'quorate.impl.config.client-port/for-engine)
(deferred check-layout! 'quorate.impl.config.layout/check!)
(deferred layout-for-engine 'quorate.impl.config.layout/for-engine)

(defn refuse!
  "Throws ex-info `:raft/config` for the key `k`."
  [k message]
  (throw (errors/error :raft/config message {:key k})))

;; ---------------------------------------------------------------------------------------------------- the keys

(def ^:private rows (settings/rows :node :store))

(def ^:private layout-keys (mapv :key (settings/rows :store)))

(def known
  "All known keys: what the value must be, in words and as a predicate."
  (rules/by-key rows))

(def ^:private without-need
  "Keys of fluree/raft that are accepted and change nothing, with the reason."
  {:entries-max      "the engine chooses the size of its batches"
   :entry-cache-size "the engine's cache has a fixed limit"
   :catch-up-rounds  "a server that is added catches up before it votes, however long it takes"})

(def ^:private all-defaults (settings/defaults rows))

(def defaults
  "The defaults that [[checked]] adds. The others apply where a key is absent, most of them in the engine."
  (select-keys all-defaults [:log-directory :timeout-ms :heartbeat-ms :default-command-timeout :forward? :engine]))

;; --------------------------------------------------------------------------------------------------- checking

(defn- plain-keyword?
  "True for keywords without a namespace. Those with one are the user's own, not typos."
  [k]
  (and (keyword? k) (nil? (namespace k))))

(defn- unknown-key [k]
  (if-let [near (when (plain-keyword? k) (suggest/nearest k (keys known)))]
    (str "The configuration key " k " is unknown; did you mean " near "?")
    (str "The configuration key " (pr-str k) " is unknown.")))

(defn- refuses-unknown-keys?
  "A misspelt key could send the data to another directory. But fluree's programs keep their own keys in this map."
  [{:keys [strict-config state-machine compat]}]
  (if (some? strict-config) strict-config (not (or state-machine (= :strict compat)))))

(defn- check-keys [config]
  (doseq [k (keys config)
          :when (not (or (contains? known k)
                         (qualified-keyword? k)))]
    (cond
      (refuses-unknown-keys? config)  (refuse! k (str (unknown-key k) " Give keys of your own a namespace."))
      (not= :strict (:compat config)) (log/warn (unknown-key k))))
  (doseq [[k because] (sort-by key (select-keys without-need (keys config)))]
    (log/debug (str "The configuration key " k " is ignored: " because ".")))
  (doseq [k (conj (vec conventions/snapshot-keys) :state-hash)
          :when (and (some? (get config k)) (nil? (:state-machine config)))]
    (log/warn (str "The configuration key " k " has no effect without a :state-machine."))))

(defn check-values
  "Checks `config` against `rules`, a map like [[known]]."
  [rules config]
  (doseq [[k [says ok?]] rules
          :when (contains? config k)
          :let [v (get config k)]]
    (when-not (or (ok? v)
                  (and (nil? v) (not= :this-server k) (not= :servers k)))
      (refuse! k (str k " must be " says ", not " (binding [*print-length* 8, *print-level* 3] (pr-str v)) ".")))))

(defn check-types
  "Refuses readers and writers that could never be called."
  [{:keys [readers writers]}]
  (doseq [tag (keys readers)]
    (when-not (reader/free-tag? tag)
      (refuse! :readers (str "The tag " (pr-str tag)
                             " in :readers is not allowed; use a namespace of your own, such as my/" (name tag) "."))))
  (doseq [^Class c (keys writers)]
    (when-let [^Class own (writer/form-of-its-own c)]
      (refuse! :writers (str "The class " (.getName c) " in :writers covers " (.getName own)
                             ", which EDN can write already; name more specific classes.")))))

;; --------------------------------------------------------------------------------------------- names, addresses

(defn server-text
  "A server's name as the engine uses it: a keyword without its colon."
  ^String [server]
  (if (keyword? server)
    (subs (str server) 1)
    (str server)))

(def ^:private multiaddress #"/(ip4|ip6|dns|dns4|dns6)/([^/]+)/tcp/(\d+)")
(def ^:private host-and-port #"(\[[^\]]+\]|[^\s:/\[\]]+):(\d+)")

(defn- checked-port [k text address]
  (let [port (parse-long text)]
    (when-not (and port (<= 1 port 65535))
      (refuse! k (str "The port of " (pr-str address) " must be from 1 to 65535.")))
    port))

(defn address
  "`text` as `host:port`, converted from a multi-address like those of fluree/server if necessary; nil if it is neither.
  Throws ex-info `:raft/config` for key `k` if the port is invalid."
  [k text]
  (let [text (server-text text)]
    (if-let [[_ kind host port] (re-matches multiaddress text)]
      (str (if (= "ip6" kind) (str "[" host "]") host) ":" (checked-port k port text))
      (when-let [[_ host port] (re-matches host-and-port text)]
        (str host ":" (checked-port k port text))))))

(defn- stated-addresses
  "The addresses in the configuration, by server name."
  [{:keys [servers addresses]}]
  (merge (when (map? servers) servers) addresses))

(defn stated-address
  "The address of `server` as written in `config`; nil if there is none."
  [config server]
  (get (stated-addresses config) server))

(defn- address-of [server stated alone?]
  (let [text (get stated server)]
    (cond
      (and (some? text) (not (text? text)))
      (refuse! :addresses (str "The address of " (pr-str server) " must be \"host:port\", not " (pr-str text) "."))

      (some? text)
      (or (address :addresses text)
          (refuse! :addresses (str (pr-str text) " is not an address; it must be \"host:port\".")))

      :else
      (or (address :servers server)
          (when alone? "")
          (refuse! :addresses (str "The server " (pr-str server) " has no address: set :addresses {" (pr-str server)
                                   " \"host:port\"}, use its address as its name, or set :send-rpc-fn."))))))

(defn- check-distinct [k what xs]
  (when-let [[x] (first (filter #(not= 1 (val %)) (frequencies xs)))]
    (refuse! k (str "Two servers have the " what " " (pr-str x) "."))))

(defn- server-names [{:keys [servers this-server]}]
  (let [names (if (map? servers) (vec (keys servers)) (vec servers))]
    (when (empty? names)
      (refuse! :servers "The configuration needs :servers, the names of all servers of the cluster."))
    (check-distinct :servers "name" (map server-text names))
    (when-not (some #{this-server} names)
      (refuse! :this-server (str "This server, " (pr-str this-server) ", is not among :servers " (pr-str names) ".")))
    names))

(defn- native-addresses [config names]
  (let [stated (stated-addresses config)]
    (doseq [server (keys stated)
            :when (not (some #{server} names))]
      (refuse! :addresses (str "There is an address for " (pr-str server) ", which is not among :servers.")))
    (let [found (into {} (map (fn [server] [server (address-of server stated (= 1 (count names)))])) names)]
      (check-distinct :addresses "address" (remove #{""} (vals found)))
      found)))

(defn- with-addresses
  "Address by server. With the user's own transport a server's address is its name."
  [{:keys [transport] :as config} names]
  (if (= :user transport)
    (into {} (map (juxt identity server-text)) names)
    (native-addresses config names)))

;; --------------------------------------------------------------------------------------------------- derived keys

(def ^:private ^:const log-keep-least
  "Minimum of log entries kept before a snapshot of a :state-machine; a smaller number would race with applying."
  1000)

(defn- fluree-snapshots
  "Adds fluree's defaults for a :state-machine with snapshots: one every 100 entries, and the log of the last 10
  snapshots for servers that lag, at least [[log-keep-least]] entries."
  [{:keys [state-machine snapshot-write] :as config}]
  (if (and state-machine snapshot-write)
    (let [{:keys [snapshot-threshold log-history] :as config}
          (merge {:snapshot-threshold 100, :log-history (:log-history all-defaults)} config)]
      (merge {:log-keep-entries (max (long log-keep-least) (* (long log-history) (long snapshot-threshold)))} config))
    config))

(defn- undecided?
  "True for a single server with a `:send-rpc-fn` and nothing that only the native transport has."
  [{:keys [send-rpc-fn tls listen this-server] :as config} names]
  (and send-rpc-fn (= 1 (count names))
       (not (or tls listen (stated-address config this-server) (address :servers this-server)))))

(defn- with-transport
  "Sets `:transport`. The default is :user, which sends all messages by `:send-rpc-fn`, if that is given and there are
  several servers, otherwise :native. An [[undecided?]] server may grow over either, since programs pass a function that
  does nothing too."
  [{:keys [send-rpc-fn tls] :as config} names]
  (let [transport (when-not (::either? config) (:transport config))
        decided   (or transport
                      (if (and send-rpc-fn (> (count names) 1)) :user :native))]
    (when (and (= :user transport) (nil? send-rpc-fn))
      (refuse! :send-rpc-fn ":transport :user needs a :send-rpc-fn."))
    (when (and tls (= :user decided))
      (refuse! :tls ":tls needs :transport :native. With :send-rpc-fn, your own transport must secure the messages."))
    (cond-> (assoc (dissoc config ::either?) :transport decided)
      (and (nil? transport) (undecided? config names)) (assoc ::either? true))))

(defn sends-rpc?
  "True if any messages of a node with `config` may go through its `:send-rpc-fn`."
  [config]
  (or (= :user (:transport config)) (contains? config ::either?)))

;; --------------------------------------------------------------------------------------------------- the whole

(defn- check-machine [{:keys [state-machine reducer machine] :as config}]
  (case (count (remove nil? [state-machine reducer machine]))
    0 (refuse! :state-machine "The configuration needs a :state-machine or a :reducer.")
    1 nil
    (refuse! :state-machine "Only one of :state-machine, :reducer and :machine can be given."))
  (when (and (:storage config) (nil? machine))
    (refuse! :storage "Only the key-value store has a storage engine: leave out :storage."))
  (when (and (contains? config :initial-state) (nil? reducer))
    (refuse! :initial-state ":initial-state needs a :reducer."))
  (when (and (:query config) (nil? reducer))
    (refuse! :query ":query needs a :reducer, whose state it reads.")))

(def machine-version-default "The version of a reducer that names none." 1)

(defn- check-version [{:keys [machine machine-version reducer migrate]}]
  (when (and machine machine-version)
    (refuse! :machine-version "The key-value store has no machine version: leave out :machine-version."))
  (when (and reducer (= 0 machine-version))
    (refuse! :machine-version (str "A reducer's :machine-version must be 1 or higher. Leave it out; data of version 0"
                                   " opens as before.")))
  (when (and migrate (not reducer))
    (refuse! :migrate (str ":migrate needs a :reducer. A :state-machine converts its own state, when :machine-version"
                           " rises in the raft state that it gets with an entry.")))
  (when (and migrate (not machine-version))
    (refuse! :migrate ":migrate needs a :machine-version. Set the version that it migrates to, or remove it.")))

(defn- check-times [{:keys [timeout-ms heartbeat-ms]}]
  (let [least (* 2 (long heartbeat-ms))]
    (when (> least (long timeout-ms))
      (refuse! :timeout-ms (str "The election timeout, :timeout-ms " timeout-ms ", must be at least " least
                                ", twice :heartbeat-ms "
                                heartbeat-ms "; otherwise one lost heartbeat triggers an election.")))))

(def ^:private known-anywhere (merge (rules/by-key (settings/rows :client)) known))

(defn from-java
  "`config` as a Clojure map. Converts a java.util.Map, whose keys may be strings, and Java maps and lists that are its
  values, except `:initial-state`, which belongs to the user. Throws ex-info `:raft/config` if it is not a map."
  [config]
  (when-not (instance? Map config)
    (refuse! nil (str "The configuration must be a map, not " (pr-str config) ".")))
  (let [config (from-java/clojure-map known-anywhere config)]
    (reduce-kv (fn [config k v]
                 (cond
                   (or (coll? v) (= :initial-state k)) config
                   ;; The keys of other maps, such as :servers, can be strings.
                   (and (#{:tls :clients} k) (instance? Map v)) (assoc config k (from-java/clojure-map v))
                   (instance? Map v)                   (assoc config k (into {} v))
                   (instance? List v)                  (assoc config k (vec v))
                   :else                               config))
               config
               config)))

(defn- check-named
  "Refuses a configuration without this server's name."
  [config]
  (when-not (contains? config :this-server)
    (refuse! :this-server (str "The configuration needs :this-server, the name of this server."
                               (when (contains? config "this-server")
                                 " Use the keyword :this-server, not the string \"this-server\".")))))

(defn checked
  "`config` with the defaults, after all checks that need neither disk nor network. The error or warning for an
  unknown key names the nearest known one. Throws ex-info `:raft/config` with the `:key`."
  [config]
  (log-queue/name-sources!)
  (let [config (doto (from-java config) check-named check-keys (->> (check-values known)) check-types)
        given  (into {} (remove (fn [[k v]] (and (nil? v) (not= :initial-state k)))) config)
        config (merge defaults (when (= :strict (:compat given)) {:forward? false}) given)
        names  (server-names config)
        config (fluree-snapshots (with-transport config names))]
    (check-machine config)
    (check-version config)
    (check-times config)
    (some-> (:clients config) clients-for-engine)
    (when (some config layout-keys)
      (check-layout! config (contains? config ::group)))
    (conventions/check! config)
    (with-addresses config names)
    (cond->> config (:reducer config) (merge {:machine-version machine-version-default}))))

;; --------------------------------------------------------------------------------------------------------- groups

(def ^:private inherited (into [::either?] (comp (filter :inherited?) (map :key)) rows))

(def ^:private only-of-the-node (mapv :key (remove (comp :group :in) (settings/rows :node))))

(defn- group-servers
  "The `:servers` of a group for the engine, which has their addresses; nil for all of the node's."
  [servers]
  (when (some? servers)
    (when-not (and (instance? java.util.Collection servers) (seq servers) (every? server-name? servers))
      (refuse! :servers (str ":servers of a group must be the names of some of the node's servers, not "
                             (pr-str servers) ".")))
    (zipmap (map server-text servers) (repeat nil))))

(defn for-group
  "The [[checked]] configuration of the group `group`, a string or a keyword, beside a node with the configuration
  `node` and the engine's `handle`. `config` has the group's own keys. Throws ex-info `:raft/config`."
  [node handle group config]
  (when-not (server-name? group)
    (refuse! nil (str "The name of a group must be a string or a keyword, not " (pr-str group) ".")))
  (let [config (from-java config)
        text   (server-text group)]
    (when-let [k (some #(when (some? (get config %)) %) only-of-the-node)]
      (refuse! k (str k " is inherited from the node; remove it from the group's configuration.")))
    (checked (merge (select-keys node inherited)
                    (apply dissoc config :servers only-of-the-node)
                    ;; The engine puts the data there, see `native/base/src/datadir.rs`.
                    {:log-directory (str (io/file (:log-directory node) (str "group-" text)))
                     ::group        {:node handle, :group text, :servers (group-servers (:servers config))}}))))

(defn group
  "The name of the group that `config` is of, a string; nil for a node."
  [config]
  (:group (::group config)))

(defn client?
  "True for the configuration of a client."
  [config]
  (identical? :client (:engine config)))

(defn redacted
  "A member's `config` without its tokens. A node's configuration is visible in raft states and leader events."
  [config]
  (cond-> config
    (:clients config) (update :clients #(dissoc (from-java/clojure-map %) :tokens))))

(defn snapshot-directory
  "The path of the directory for the files of a README-style :snapshot-write."
  ^String [{:keys [log-directory]}]
  (.getAbsolutePath (io/file (or log-directory (:log-directory defaults)) "user-snapshots")))

(defn names
  "The names of all configured servers, as the user wrote them, in order."
  [{:keys [servers]}]
  (if (map? servers) (vec (keys servers)) (vec servers)))

(def ^:private ^:const snapshot-margin-ms
  "The engine's timeout for a user's snapshot is this much longer than ours, because our error message is more precise."
  5000)

(def snapshot-timeout-ms-default "The engine's default of `:snapshot-timeout-ms`." (:snapshot-timeout-ms all-defaults))

(defn user-snapshots?
  "True when the `:state-machine` of `config` has snapshot functions."
  [config]
  (boolean (and (:state-machine config)
                (some config [:snapshot-write :snapshot-reify :snapshot-install :snapshot-xfer]))))

(def ^:private ^:const log-keep-bytes-of-users
  "`:log-keep-bytes` with a user's snapshots. Only the user knows the cost of sending one, so just the engine's own
  limit applies."
  Long/MAX_VALUE)

(defn- snapshot-format
  "Servers compare this text in the handshake, so it must not change."
  [config]
  (if (= :readme (conventions/convention config :snapshot-reify)) "README-style" "source-style"))

(defn- snapshots-for-engine [{:keys [state-machine snapshot-timeout-ms log-keep-bytes] :as config}]
  (cond
    (user-snapshots? config) {:snapshot-format     (snapshot-format config)
                              :snapshot-timeout-ms (+ (long (or snapshot-timeout-ms snapshot-timeout-ms-default))
                                                      (long snapshot-margin-ms))
                              :log-keep-bytes      (or log-keep-bytes log-keep-bytes-of-users)}
    state-machine            {:snapshots false}))

(defn- absolute [file]
  (.getAbsolutePath (io/file file)))

(defn- machine-for-engine
  "What a node and a group have in common; `rows` are the settings of the one in question."
  [rows {:keys [machine reducer state-machine readers migrate] :as config}]
  (cond-> (merge (rules/for-engine rows config) (snapshots-for-engine config) {:machine (or machine :hosted)})
    reducer                           (assoc :machine-name "reducer")
    migrate                           (assoc :machine-migrates true)
    state-machine                     (assoc :machine-name "state machine")
    (and (seq readers) (not machine)) (assoc :machine-readers (vec (sort (map str (keys readers)))))))

(defn- for-node [{:keys [this-server transport tls clients], limit :quorate/memory-limit-bytes, :as config}]
  (cond-> (merge (machine-for-engine rows config)
                 (when (some config layout-keys) (layout-for-engine config))
                 {:engine   :node
                  :name     (server-text this-server)
                  :servers  (update-keys (with-addresses config (names config)) server-text)
                  :data-dir (absolute (:log-directory config))})
    (= :user transport) (assoc :transport :host)
    (::either? config)  (assoc :transport :either)
    limit               (assoc :memory-limit-bytes limit
                               :fixed-memory-budget (true? (:quorate/fixed-memory-budget? config)))
    tls                 (assoc :tls (update-vals tls absolute))
    clients             (assoc :clients (clients-for-engine clients))))

(defn for-engine
  "The engine's configuration for a [[checked]] one. The echo engine, `:engine :echo`, only takes a name: it answers
  every submission with the same bytes, for tests of the JVM side."
  [config]
  (case (:engine config)
    :node (if-let [group (::group config)]
            (merge {:engine :group} group (machine-for-engine (settings/rows :group) config))
            (for-node config))
    :echo {:engine :echo, :name (server-text (:this-server config))}))
