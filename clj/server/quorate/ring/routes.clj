(ns quorate.ring.routes
  "The route table. Dispatch, access control, the OpenAPI description and docs/reference/routes.md all follow
  from it. `quorate.ring.routes.table` explains a row."
  (:require [clojure.string :as str]
            [quorate.ring.api.backups :as backups]
            [quorate.ring.api.callers :as callers]
            [quorate.ring.api.compaction :as compaction]
            [quorate.ring.api.console :as console]
            [quorate.ring.api.history :as history]
            [quorate.ring.api.key-values :as key-values]
            [quorate.ring.api.keys :as keys]
            [quorate.ring.api.locks :as locks]
            [quorate.ring.api.members :as members]
            [quorate.ring.api.pages :as pages]
            [quorate.ring.api.partition-recovery :as recovery]
            [quorate.ring.api.partitions :as partitions]
            [quorate.ring.api.prefix-deletes :as prefix-deletes]
            [quorate.ring.api.splits :as splits]
            [quorate.ring.api.tokens :as tokens]
            [quorate.ring.api.transactions :as transactions]
            [quorate.ring.formats.times :as times]
            [quorate.ring.http.request :as request]
            [quorate.ring.routes.queues :as queues]
            [quorate.ring.routes.table :as table :refer [below ok with]]))

(set! *warn-on-reflection* true)

(def ^:private conditions [:If-Match :If-None-Match])
(def ^:private listing
  [:prefix :incomplete :delimiter :cursor :limit :values :listing/ttl :rights :consistency :watch])
(def ^:private watching [:prefix :changes/after :wait :Last-Event-ID])
(def ^:private past [:history/at :prefix :cursor])

(def ^:private path-key (comp :key :path-params))

(def ^:private query-prefix
  (let [known (distinct (table/query-names (concat listing watching past)))]
    #(get (request/parameters (:query-string %) known) "prefix" "")))

(defn- no-query [context {:keys [query-string]}]
  (request/no-query query-string)
  context)

(defn- key-routes []
  (with {:tag "keys", :views :keys}
        (with {:subject path-key, :quick? true, :data? true}
              [:get "/{*key}" :read key-values/get-key "getKey" "Read a value"
               {:takes   (conj conditions :consistency), :query :own, :offline :local-read, :timed? true, :errors [412]
                :returns {200 ["The value" :value "ETag"], 304 ["Not modified" nil "ETag"]}}]
              [:put "/{*key}" :write key-values/put-key "putKey" "Write a value"
               {:takes   (into conditions (map keyword) times/expiry-fields), :query :own
                :errors  [409 410 412], :body :value, :reads-body? true
                :returns {201 ["Written, whether or not the key existed" :text "ETag"]}}]
              [:delete "/{*key}" :write key-values/delete-key "deleteKey" "Delete a key"
               {:takes conditions, :query :none, :timed? true, :errors [409 410 412]}])
        [:get "/_ttl/{*key}" :read keys/ttl "getExpiry" "Read a key's expiry"
         {:subject path-key, :query :none, :returns (ok :Expiry)}]
        [:get "/_changes" :read keys/changes "getChanges" "Wait for changes since a revision or cursor"
         {:subject query-prefix, :takes watching, :long-poll? true, :events? true, :returns (ok [:Changes :events])}]
        [:get "/_history" :read history/listing "listPastKeys" "List keys as they were at a time or revision"
         {:subject query-prefix, :takes past, :errors [410]
          :returns {200 ["OK" :PastPage], 202 ["The state is being rebuilt; repeat the request" :Rebuilding]}}]
        (with {:data? true}
              [:get "/_keys" :read keys/listing "listKeys" "List keys, or one level of their tree"
               {:subject query-prefix, :takes listing, :offline :local-read, :returns (ok :KeyPage)}]
              [:post "/_keys" :write transactions/load-keys "loadKeys" "Write many keys, given as JSON Lines"
               {:check no-query, :body :lines, :returns (ok :Loaded), :errors [409 410]}]
              [:delete "/_keys" :write prefix-deletes/delete! "deleteKeys" "Delete the keys with a prefix, in batches"
               {:takes [:prefix :deletion/all :deletion/limit :cursor], :returns (ok :Deleted), :errors [409 410]}]
              [:post "/_txn" :per-key transactions/transact "runTransaction" "Run an atomic transaction"
               {:starting :refuse-path, :check no-query, :body :Transaction, :returns (ok :Outcome)
                :errors   [409 410]}])))

(defn- reserved-routes
  "Paths that no other route has. Only an admin learns which those are."
  []
  (with {:starting :serve, :query :own}
        (for [method [:get :put :delete]]
          [[method "/" :public key-values/no-key]
           [method "/_{*rest}" :admin key-values/reserved]])))

(defn- lock-routes []
  (let [lease {200 ["The lock is held" :Lease "Location" "Content-Location" "Fencing-Token"]
               202 ["Still waiting" :Lease "Location" "Content-Location"]}]
    (with {:tag   "locks", :views :names, :starting :refuse-path, :long-poll? true, :check locks/check-typed
           :where {:name (complement str/blank?)}}
          [:get "/_locks" :token locks/listing "listLocks" "List held locks"
           {:takes queues/listing, :returns (ok :LockPage)}]
          (below "/_locks/{name}"
                 [:get "" :read locks/inspect "getLock" "List a lock's holders and waiters" {:returns (ok :Lock)}]
                 [:post "" :write locks/acquire! "acquireLock" "Acquire a lock or join its wait queue"
                  {:takes [:lock/id :lock/ttl :wait :permits :note :X-Forwarded-Prefix], :returns lease, :errors [410]}]
                 [:delete "" :admin locks/evict! "evictFromLock" "Remove a holder or waiter by force"
                  {:takes [:fencing_token], :errors [404]}]
                 [:put "/{ticket}" :write locks/renew! "renewLock" "Renew a ticket and wait for the lock"
                  {:takes [:wait :X-Forwarded-Prefix], :returns lease, :errors [410]}]
                 [:delete "/{ticket}" :write locks/release! "releaseLock" "Release a lock or leave its wait queue"
                  {:errors [410]}]))))

(def ^:private change {:returns {204 ["Done"], 202 ["In progress; repeat the request" :sentence]}, :errors [409]})

(defn- member-routes []
  (with {:any-node? true, :where {:server (complement str/blank?)}}
        (below "/_members/{server}"
               [:delete "" :admin members/remove-member "removeMember" "Remove a member"
                (assoc change :takes [:force], :query :own)]
               [:post "/lead" :admin members/transfer-lead "transferLeadership" "Make a member the leader"
                {:query :none, :errors [409]}]
               [:post "/replace" :admin members/replace-member "replaceMember"
                "Remove a member once its replacement has joined" (assoc change :takes [:by :force])])))

(defn- partition-routes []
  (with {:where {:number (partial not= "split")}}
        (below "/_partitions/{number}"
               [:post "/move" :admin partitions/move "movePartition" "Move a partition and pin it"
                (assoc change :takes [:to])]
               [:post "/unpin" :admin partitions/unpin "unpinPartition" "Return a partition to automatic placement"
                {:query :none, :errors [409]}]
               [:get "/recover" :admin recovery/survivors "listSurvivors" "List a partition's surviving replicas"
                {:check recovery/with-node, :query :none, :returns (ok :Survivors)}]
               [:post "/recover" :admin recovery/recover! "recoverPartition"
                "Recover a partition that has lost its quorum"
                {:check   recovery/with-node, :takes [:recovery/force :survivor :backup :empty :revision], :query :own
                 :returns (ok :Survivors), :errors [409]}])
        (below "/_partitions/split"
               [:get "" :admin splits/preview "previewSplit" "Check a split key, and list what would differ"
                {:takes [:split/at :split/edn], :returns (ok :SplitPreview)}]
               [:post "" :admin splits/split "splitPartition" "Start a new partition at a key"
                (assoc change :takes [:split/at :split/edn :split/force :replicas])]
               [:delete "" :admin splits/cancel "cancelSplit" "Cancel the running split"
                {:query :none, :returns (ok :Cancelled)}])))

(defn- token-routes []
  (with {:check tokens/check-enabled, :query :own}
        [:get "/_tokens" :admin tokens/listing "listTokens" "List tokens" {:returns (ok :Tokens)}]
        [:post "/_tokens" :admin tokens/create! "createToken" "Create a token"
         {:body :TokenRequest, :returns {201 ["Created" :NewToken]}, :errors [409]}]
        [:delete "/_tokens/{name}" :admin tokens/revoke! "revokeToken" "Revoke a token"
         {:takes [:force], :errors [409]}]))

(defn- admin-routes []
  (with {:tag "admin"}
        (with {:starting :refuse-path} (member-routes) (partition-routes) (token-routes))
        (with {:starting :refuse-path, :check no-query}
              [:post "/_compact" :admin compaction/start! "startCompaction" "Start compacting this server"
               {:returns {202 ["Started" :Compaction]}}]
              [:get "/_compact" :admin compaction/latest "getCompaction" "Poll the latest compaction"
               {:returns (ok :Compaction)}])
        (with {:any-node? true}
              [:get "/_progress" :admin compaction/progress "getProgress" "Poll a running compaction or backup"
               {:query :none, :returns (ok :Progress)}]
              [:get "/_backup" :admin backups/download "downloadBackup" "Download a backup"
               {:query   :own, :errors [409], :offline :rescue
                :returns {200 ["The backup" :bytes "Content-Disposition" "Backup-Id" "Backup-Disputed"]}}]
              [:post "/_backup" :admin backups/record! "recordBackup" "Confirm that a backup has been stored"
               {:takes [:backup/id], :errors [409]}]
              [:get "/_clients" :admin callers/clients "listClients" "List the connections to all client ports"
               {:query :none, :returns (ok :Connections)}])))

(defn- status-routes []
  (with {:tag "status", :any-node? true, :query :own}
        (with {:offline :diagnosis}
              [:get "/_whoami" :token callers/whoami "getCaller" "Read the caller's own rights"
               {:views :rights, :takes [:key], :query :listed, :returns (ok :Caller)}]
              [:get "/_cluster" :token pages/cluster "getCluster" "List the members and partitions"
               {:returns (ok :Cluster)}]
              [:get "/_explain" :token pages/explain "listEvents" "List this server's recent events"
               {:returns (ok :Events)}]
              [:get "/_trends" :token pages/trends "getTrends" "Read this server's recent rates and latencies"
               {:starting :serve, :returns (ok :Trends)}]
              [:get "/metrics" :token pages/metrics "getMetrics" "Read the Prometheus metrics"
               {:starting :serve, :timed? true, :returns (ok :text)}])
        [:get "/_health" :public pages/health "checkHealth" "Check that this server has a quorum and is up to date"
         {:takes [:check_host], :probe? true, :timed? true, :returns (ok :text)}]
        [:get "/_ready" :public pages/ready "checkReady" "Check that this server is ready for traffic"
         {:takes [:check_host], :probe? true, :timed? true, :returns (ok :text)}]
        (with {:starting :serve}
              [:get "/_alive" :public pages/alive "checkAlive" "Check that this process responds"
               {:quick? true, :returns (ok :text)}]
              [:get "/_node" :public pages/own-report "getNode" "Read this server's release, storage and status"
               {:probe? true, :returns (ok :edn)}]
              [:get "/_openapi.json" :public pages/description "getDescription" "Read this description"
               {:returns (ok :json)}]
              [:get "/" :public console/index {:when console/browser?}]
              [:get "/_page/{*file}" :public console/asset {:when console/asset?}])))

(def all
  "Every route, as a map."
  (table/routes (key-routes) (lock-routes) (queues/queue-routes) (queues/log-routes) (admin-routes) (status-routes)
                (reserved-routes)))
