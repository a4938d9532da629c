(ns quorate.ring.cluster
  "Queries the other servers over HTTP: their raft ports, whether there is one to join, and their status.

  Each server reports on itself at `/_node`, in EDN: `{:name :url :raft-port :process :version :status}`, and `:layout`
  if it has partitions."
  (:require [clojure.string :as str]
            [quorate.common.address :as address]
            [quorate.impl.futures :refer [then then-compose]]
            [quorate.ring.cluster.peers :as peers]
            [quorate.ring.config.split-keys :as split-keys]
            [quorate.spi :as spi]
            [quorate.spi.inspection :as inspection])
  (:import (java.util UUID)
           (java.util.concurrent CompletableFuture)))

(set! *warn-on-reflection* true)

(def ^:private this-process "Distinguishes this process from another server of the same name." (str (UUID/randomUUID)))

(defn identified
  "`config` with an id of its own, since one JVM may run several standalone servers."
  [config]
  (assoc config ::id (str (UUID/randomUUID))))

(defn- own? [config report]
  (= (::id config this-process) (:process report)))

(def ^:private learn-timeout-ms "Timeout for the raft ports of the others at start." 1000)
(def ^:private first-timeout-ms "The same for an empty server, whose checks must not miss a slow response." 3000)
(def ^:private report-timeout-ms "Timeout for the status of the others." 700)

(def client "See `quorate.ring.cluster.peers/client`." peers/client)

(defn ask
  "A CompletableFuture of the report of the server at `url`, or of nil if there is no valid report within `timeout-ms`."
  ^CompletableFuture [client url timeout-ms]
  (then (peers/ask client url timeout-ms) :report))

(defn- answers
  "The reports of the servers at `urls` that answer within `timeout-ms`: URL → report."
  [client urls timeout-ms]
  (let [asked (into {} (map (juxt identity #(ask client % timeout-ms))) urls)]
    (into {} (keep (fn [[url ^CompletableFuture answer]] (when-let [report (.join answer)] [url report]))) asked)))

(defn- elsewhere
  "URLs of members that have this server's name but another address, according to the peers' reports."
  [{:keys [name host raft-port scheme]} reports]
  (for [report reports
        member (:members (:status report))
        :when (and (= name (:name member)) (not= (address/raft-address host raft-port) (:address member)))
        :let  [url (address/url-of-raft scheme (:address member))]
        :when url]
    url))

(defn- check-alone
  "Throws if another running server has this server's name: the two would keep replacing each other in the cluster."
  [client {:keys [name] :as config} reports]
  (let [reports (merge (answers client (distinct (elsewhere config (vals reports))) learn-timeout-ms) reports)]
    (when-let [[url] (first (filter (fn [[_ report]]
                                      (and (= name (:name report)) (not (own? config report)))) reports))]
      (throw (ex-info (str "The server at " url " is also named " name
                           "; stop it, or start this one with another NAME.") {:error :ring/config})))))

(defn- layout-hash
  "A number that servers with the same partitions have in common; nil without partitions."
  [{{:keys [replicas raw-split-at]} :layout}]
  (when replicas
    (.hashCode (str replicas " " (split-keys/text (sort (filter string? raw-split-at)))))))

(defn- check-layout
  "Throws if all running peers have other partitions. The engine would only wait, and say so in its status."
  [config reports]
  (when (and (seq reports) (not-any? #(= (layout-hash config) (:layout %)) (vals reports)))
    (throw (ex-info (str "The server at " (ffirst reports) " differs in REPLICAS or SPLIT_AT; all servers need the "
                         "same values, which quorate add NAME prints.")
                    {:error :ring/config}))))

(defn- check-not-listed
  "Throws if a peer's URL leads to this server, which would join beside the voter that the entry stands for. A server
  with data is already a member, and only warns."
  [{:keys [name url had-data?] :as config} reports]
  (when-let [[listed] (first (filter #(own? config (val %)) reports))]
    (let [sentence (str "CLUSTER lists " listed " as another server, but it leads to this one, " name " at " url
                        "; set NAME and HOST to those of that entry, or correct the entry.")]
      (if had-data?
        (println "Warning:" sentence)
        (throw (ex-info sentence {:error :ring/config}))))))

(defn- place [url]
  (when-let [{:keys [host port]} (address/parse-url url)]
    (address/node-name host port)))

(defn- credible?
  "False for a starting server that is listed under another address than its own: it may be about to refuse to start,
  and its name must not become a voter's."
  [config [url report]]
  (or (:status report) (own? config report) (= (place url) (place (:url report)))))

(defn- with-reports [config reports]
  (let [reports (into {} (filter #(credible? config %)) reports)]
    (update config :peers (partial mapv #(merge % (select-keys (reports (:url %)) [:name :raft-port]))))))

(defn learn
  "The configuration with the names and raft ports that running peers report; the other peers keep the values derived
  from CLUSTER. Throws an ex-info with a message of one sentence if another running server has this one's name, if all
  have other partitions, or if this server is empty and one of its own peers."
  [client {:keys [peers had-data?] :as config}]
  (let [reports (answers client (map :url peers) (if had-data? learn-timeout-ms first-timeout-ms))]
    (check-not-listed config reports)
    (check-alone client config reports)
    (check-layout config reports)
    (with-reports config reports)))

(defn relearn
  "[[learn]] again, for an empty server that is already running. A twin or a peer with other partitions is the one that
  has to give way, so its report is ignored. Throws only if this server is one of its own peers."
  [client {:keys [name peers] :as config}]
  (let [reports (answers client (map :url peers) first-timeout-ms)]
    (check-not-listed config reports)
    (reduce (fn [known [url report]]
              (let [learned (with-reports known {url report})]
                (if (and (= (layout-hash config) (:layout report))
                         (apply distinct? name (map :name (:peers learned))))
                  learned
                  known)))
            config
            reports)))

(defn servers
  "Name → raft address of this server and its peers, as `quorate.kv/open` takes them."
  [{:keys [name host raft-port peers]}]
  (into {name (address/raft-address host raft-port)}
        (map (juxt :name #(address/raft-address (:host %) (:raft-port %))))
        peers))

(defn- public
  "`status` without split keys, clients' identities and certificate paths."
  [status]
  (cond-> (dissoc status :partitions :local-replicas :draining :split :unsplittable)
    (:clients status)      (update :clients dissoc :connections)
    (:certificates status) (update :certificates (partial mapv #(dissoc % :file)))))

(defn own-report
  "This server's report for the others. `status` is nil while it starts. It needs no token, so it lacks the partitions,
  whose split keys are user data."
  [{:keys [name url raft-port layout] :as config} status]
  (cond-> {:name (:name status name), :url url, :raft-port raft-port, :process (::id config this-process)
           :version spi/version, :status (public status)}
    (:storage status) (assoc :storage (:engine (:storage status)))
    layout            (assoc :layout (layout-hash config))))

(defn- url-of
  "The URL at which to query a member: the one that it advertises or, if it has not answered, its entry in CLUSTER."
  [{:keys [peers]} {:keys [name status url]}]
  (address/base-url (if status url (some #(when (= name (:name %)) (:url %)) peers))))

(defn- with-problems
  "`status`, whose `:problem` also names its stalls and a suspended JVM. The engine answers for the latter."
  [{:keys [problem stalled stalled-partitions host-pause-ms] :as status}]
  (let [more (cond-> []
               ;; A failing disk seems to recover between retries.
               (and stalled (not problem)) (conj "Its disk is stalled or failing.")
               stalled-partitions (conj (str "Its replicas of these partitions are stalled or failing: "
                                             (str/join ", " stalled-partitions) "."))
               host-pause-ms (conj (str "Its JVM has not responded for " (quot (long host-pause-ms) 1000) " s: it is "
                                        "suspended, or collecting garbage. Resume or restart it.")))]
    (cond-> status (seq more) (assoc :problem (str/join " " (cond->> more problem (cons problem)))))))

(defn- entry
  "A server's entry in `/_cluster`: its HTTP report, which includes disk space, or else what it reported over Raft."
  [reports {server :name, :keys [url reachable status]}]
  (let [report (reports url)]
    (cond (= server (:name report))
          {:name server, :url (when (re-find #"^https?://" (str (:url report))) (:url report))
           :raft-port (:raft-port report), :reachable true, :version (:version report)
           :status (with-problems (:status report))}

          status {:name server, :url url, :reachable true, :version (:version status)
                  :status (with-problems (public status))}
          :else  {:name server, :url url, :reachable (boolean reachable)})))

(defn- strangers
  "The peers that are not members, `{:name :url}` each, with the name that they report. Those that do not answer were
  taken out, unless this server has yet to join them."
  [{:keys [peers]} reports known joined?]
  (for [{:keys [name url]} peers
        :let  [server (:name (reports url) name)]
        :when (and (not (contains? known server)) (or (reports url) (not joined?)))]
    {:name server, :url url}))

(defn- foreign
  "The servers of other clusters, `{:name :url :cluster-id}` each, by their `reports` and by this node's status."
  [config {:keys [cluster-id foreign-peers]} reports]
  (->> (concat (for [peer foreign-peers]
                 {:name (:name peer), :url (url-of config peer), :cluster-id (:cluster-id peer)})
               (for [[url {:keys [name status]}] reports
                     :when (and cluster-id (:cluster-id status) (not= cluster-id (:cluster-id status)))]
                 {:name name, :url url, :cluster-id (:cluster-id status)}))
       (into (sorted-map) (map (juxt #(or (:url %) (:name %)) identity)))
       vals
       vec))

(defn- configured
  "The split keys that may come from `layout`."
  [{:keys [raw-split-at]}]
  (cond-> (set raw-split-at) (seq raw-split-at) (conj inspection/hidden-key)))

(defn- placement
  "What `/_cluster` says about partitions and zones, if there are any."
  [{:keys [layout]} {:keys [partitions] :as status}]
  (cond-> (select-keys status [:partitions :draining :split :unsplittable :zones])
    ;; The settings that a new server needs. Splits do not change them.
    (and partitions layout)
    (assoc :replicas (:replicas layout)
           :split-at (split-keys/text (distinct (filter (configured layout) (keep :from partitions)))))))

(defn- overview [config status others reports]
  (let [own     (own-report config status)
        strays  (foreign config status reports)
        reports (apply dissoc reports (map :url strays))
        known   (into #{(:name own)} (map :name) others)
        all     (sort-by :name (concat others (strangers config reports known (seq (:members status)))))
        backups (keep :last-backup-ms (cons status (map :status others)))]
    (merge {:name    (:name own)
            :leader  (:leader status)
            :version spi/version
            :foreign strays
            :members (into [(entry {::own own} {:name (:name own), :url ::own})] (map #(entry reports %)) all)}
           (when (:operations-only? config) {:operations-only? true})
           (select-keys config [:join-flags])
           (when (seq backups) {:last-backup-ms (apply max backups)})
           (placement config status))))

(defn members
  "A CompletableFuture of the content of `/_cluster`: this server's view, and the report of every server. `over-raft` is
  the future of `quorate.spi/member-reports!`."
  ^CompletableFuture [client config status over-raft]
  (let [ask-all (partial reduce #(cond-> %1 (not (%1 %2)) (assoc %2 (ask client %2 report-timeout-ms))))
        listed  (ask-all {} (keep (comp address/base-url :url) (:peers config)))]
    (then-compose
     over-raft
     (fn [heard]
       (let [heard  (into {} (map (juxt :name identity)) heard)
             others (for [{:keys [name] :as member} (:members status)
                          :when (not= name (:name status))
                          :let  [member (merge member (heard name))]]
                      [name (assoc member :url (url-of config member))])
             others (vals (into {} others)) ; a server that is being replaced is listed twice
             ;; Without HTTPS this server has no CA to check a member's certificate against.
             usable (if (= "https" (:scheme config)) any? #(re-find #"^http:" %))
             asked  (ask-all listed (filter usable (keep :url others)))]
         (then (CompletableFuture/allOf (into-array CompletableFuture (vals asked)))
               (fn [_] (overview config status others (update-vals asked deref)))))))))
