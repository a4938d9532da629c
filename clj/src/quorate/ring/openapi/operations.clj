(ns quorate.ring.openapi.operations
  "Every route, as `[method path operation-id summary details]`. The details are:

      :takes    keys of `quorate.ring.openapi.parameters`, besides those in the path
      :body     a schema's name, or a content type of `quorate.ring.openapi`
      :returns  status -> [description content & headers]; 204 by default
      :errors   statuses besides those that any request, or any upload, can get
      :access   :public or :admin")

(set! *warn-on-reflection* true)

(defn- ok [content] {200 ["OK" content]})

(def ^:private conditions [:If-Match :If-None-Match])
(def ^:private listing [:names/limit :cursor :contains :details])
(def ^:private job-listing [:state :limit :cursor])

(defn- key-values []
  [[:get "/{key}" "getKey" "Read a value"
    {:takes   (conj conditions :consistency), :errors [412]
     :returns {200 ["The value" :value "ETag"], 304 ["Not modified" nil "ETag"]}}]
   [:put "/{key}" "putKey" "Write a value"
    {:takes   (conj conditions :ttl :ttl_ms :expires_at :keep_ttl :while), :body :value, :errors [409 410 412]
     :returns {201 ["Written, whether or not the key existed" :text "ETag"]}}]
   [:delete "/{key}" "deleteKey" "Delete a key" {:takes (conj conditions :while), :errors [409 410 412]}]
   [:get "/_ttl/{key}" "getExpiry" "Read a key's expiry" {:returns (ok :Expiry)}]
   [:get "/_keys" "listKeys" "List keys, or one level of their tree"
    {:takes [:prefix :delimiter :cursor :limit :values :listing/ttl :rights :consistency], :returns (ok :KeyPage)}]
   [:post "/_keys" "loadKeys" "Write many keys, given as JSON Lines"
    {:takes [:while], :body :lines, :returns (ok :Loaded), :errors [409 410]}]
   [:delete "/_keys" "deleteKeys" "Delete the keys with a prefix, in batches"
    {:takes [:prefix :deletion/all :deletion/limit :while], :returns (ok :Deleted), :errors [409 410]}]
   [:get "/_changes" "getChanges" "Wait for changes since a revision"
    {:takes [:prefix :changes/after :wait :Last-Event-ID], :returns (ok [:Changes :events])}]
   [:post "/_txn" "runTransaction" "Run an atomic transaction"
    {:takes [:while], :body :Transaction, :returns (ok :Outcome), :errors [409 410]}]])

(defn- locks []
  (let [lease {200 ["The lock is held" :Lease "Location" "Content-Location" "Fencing-Token"]
               202 ["Still waiting" :Lease "Location" "Content-Location"]}]
    [[:get "/_locks" "listLocks" "List held locks" {:takes listing, :returns (ok :LockPage)}]
     [:get "/_locks/{name}" "getLock" "List a lock's holders and waiters" {:returns (ok :Lock)}]
     [:post "/_locks/{name}" "acquireLock" "Acquire a lock or join its wait queue"
      {:takes [:lock/id :lock/ttl :wait :permits :note :X-Forwarded-Prefix], :returns lease, :errors [410]}]
     [:put "/_locks/{name}/{ticket}" "renewLock" "Renew a ticket and wait for the lock"
      {:takes [:wait :X-Forwarded-Prefix], :returns lease, :errors [410]}]
     [:delete "/_locks/{name}/{ticket}" "releaseLock" "Release a lock or leave its wait queue" {:errors [410]}]]))

(defn- below [parent operations]
  (map #(update % 1 (partial str parent)) operations))

(defn- consuming [id what content]
  [[:post "/take" (str "take" id) (str "Take a " what)
    {:takes   [:wait :for :X-Forwarded-Prefix], :errors [410]
     :returns {200 ["Taken" content "Job-Ticket" "Attempt" "Location" "Content-Location"], 204 ["There is none"]}}]
   [:delete "/jobs/{job}" (str "acknowledge" id) (str "Acknowledge a " what) {:errors [410]}]
   [:post "/jobs/{job}/retry" (str "requeue" id) (str "Requeue a " what " after a failed attempt")
    {:takes [:delay], :errors [410]}]
   [:post "/jobs/{job}/release" (str "release" id) (str "Requeue a " what " without counting the attempt")
    {:errors [410]}]
   [:post "/jobs/{job}/dead" (str "reject" id) (str "Give up on a " what "; the body is the reason")
    {:body :bytes, :errors [410]}]])

(defn- dead-letters [id what]
  [[:get "" (str "list" id "s") (str "List " what) {:takes job-listing, :returns (ok :LetterPage)}]
   [:post "/retry" (str "retry" id "s") (str "Retry one or all " what) {:takes [:ref], :returns (ok :Retried)}]
   [:post "/cancel" (str "cancel" id) (str "Remove one of the " what) {:takes [:id :ref]}]
   [:post "/purge" (str "purge" id "s") (str "Remove all " what) {:returns (ok :Purged)}]])

(defn- one-queue []
  [[:get "" "getQueue" "Count jobs exactly" {:returns (ok :QueueCounts)}]
   [:post "" "enqueueJob" "Enqueue a job"
    {:takes [:delay :at :id :replace], :body :value, :returns {201 ["The job's id" :text "Job-Status"]}}]
   [:delete "" "deleteQueue" "Delete a queue"]
   [:get "/stats" "getQueueSummary" "Read a queue's backlog and workers" {:returns (ok :QueueSummary)}]
   [:get "/options" "getQueueOptions" "Read a queue's options" {:returns (ok :QueueOptions)}]
   [:patch "/options" "setQueueOptions" "Change a queue's options" {:body :QueueOptions}]
   [:get "/jobs" "listJobs" "List jobs" {:takes job-listing, :returns (ok :JobPage)}]
   [:get "/job" "getJob" "Read a job" {:takes [:id :ref], :returns (ok :Job)}]
   [:post "/cancel" "cancelJob" "Cancel a job" {:takes [:id :ref]}]
   [:post "/reschedule" "rescheduleJob" "Change when a job is due" {:takes [:id :ref :delay :at]}]
   [:post "/purge" "purgeJobs" "Remove all ready and delayed jobs" {:returns (ok :Purged)}]
   [:get "/schedules" "listSchedules" "List recurring jobs"
    {:takes [:limit :schedules/cursor], :returns (ok :SchedulePage)}]
   [:put "/schedules/{schedule}" "putSchedule" "Create or replace a recurring job"
    {:takes [:every :start :cron :zone :edn], :body :value, :returns (ok :Scheduled)}]
   [:delete "/schedules/{schedule}" "deleteSchedule" "Delete a recurring job" {:takes [:edn]}]])

(defn- queues []
  (cons [:get "/_queues" "listQueues" "List queues" {:takes listing, :returns (ok :QueuePage)}]
        (below "/_queues/{name}"
               (concat (one-queue)
                       (consuming "Job" "job" :value)
                       (below "/dead" (dead-letters "DeadLetter" "dead letters"))
                       (below "/dead" (consuming "DeadLetter" "dead letter" :Letter))
                       (below "/dead/dead" (dead-letters "FailedLetter" "dead letters that failed in turn"))))))

(defn- logs []
  (cons [:get "/_logs" "listLogs" "List logs" {:takes listing, :returns (ok :LogPage)}]
        (below "/_logs/{name}"
               [[:get "" "readLog" "Read a log"
                 {:takes [:log/after :limit :wait :Last-Event-ID], :returns (ok [:LogEntries :events])}]
                [:post "" "appendEntry" "Append an entry" {:body :value, :returns {201 ["The offset" :text]}}]
                [:delete "" "deleteLog" "Remove old entries, or the whole log" {:takes [:upto :log/all]}]
                [:get "/stats" "getLogCounts" "Count entries" {:returns (ok :LogCounts)}]
                [:get "/options" "getLogOptions" "Read a log's options" {:returns (ok :LogOptions)}]
                [:patch "/options" "setLogOptions" "Change a log's options" {:body :LogOptions}]
                [:get "/readers" "listReaders" "List durable readers with their lag" {:returns (ok :Readers)}]
                [:delete "/readers/{reader}" "deleteReader" "Delete a durable reader" {:takes [:edn]}]])))

(defn- administration []
  (let [change {:returns {204 ["Done"], 202 ["In progress; repeat the request" :sentence]}, :errors [409]}]
    [[:delete "/_members/{server}" "removeMember" "Remove a member" (assoc change :takes [:force])]
     [:post "/_members/{server}/lead" "transferLeadership" "Make a member the leader" {:errors [409]}]
     [:post "/_members/{server}/replace" "replaceMember" "Remove a member once its replacement has joined"
      (assoc change :takes [:by :force])]
     [:post "/_partitions/{number}/move" "movePartition" "Move a partition and pin it" (assoc change :takes [:to])]
     [:post "/_partitions/{number}/unpin" "unpinPartition" "Return a partition to automatic placement" {:errors [409]}]
     [:get "/_partitions/split" "previewSplit" "Check a split key, and list what would differ"
      {:takes [:split/at :split/edn], :returns (ok :SplitPreview)}]
     [:post "/_partitions/split" "splitPartition" "Start a new partition at a key"
      (assoc change :takes [:split/at :split/edn :split/force :replicas])]
     [:delete "/_partitions/split" "cancelSplit" "Cancel the running split" {:returns (ok :Cancelled)}]
     [:get "/_partitions/{number}/recover" "listSurvivors" "List a partition's surviving replicas"
      {:returns (ok :Survivors)}]
     [:post "/_partitions/{number}/recover" "recoverPartition" "Recover a partition that has lost its quorum"
      {:takes [:recovery/force :survivor :backup :empty :revision], :returns (ok :Survivors), :errors [409]}]
     [:get "/_tokens" "listTokens" "List tokens" {:returns (ok :Tokens)}]
     [:post "/_tokens" "createToken" "Create a token"
      {:body :TokenRequest, :returns {201 ["Created" :NewToken]}, :errors [409]}]
     [:delete "/_tokens/{name}" "revokeToken" "Revoke a token" {:takes [:force], :errors [409]}]
     [:get "/_clients" "listClients" "List the connections to all client ports" {:returns (ok :Connections)}]
     [:get "/_backup" "downloadBackup" "Download a backup"
      {:returns {200 ["The backup" :bytes "Content-Disposition"]}, :errors [409]}]
     [:post "/_compact" "startCompaction" "Start compacting this server" {:returns {202 ["Started" :Compaction]}}]
     [:get "/_compact" "getCompaction" "Poll the latest compaction" {:returns (ok :Compaction)}]
     [:get "/_progress" "getProgress" "Poll a running compaction or backup" {:returns (ok :Progress)}]]))

(defn- status []
  [[:get "/_whoami" "getCaller" "Read the caller's own rights" {:takes [:key :keys], :returns (ok :Caller)}]
   [:get "/_cluster" "getCluster" "List the members and partitions" {:returns (ok :Cluster)}]
   [:get "/_explain" "listEvents" "List this server's recent events" {:returns (ok :Events)}]
   [:get "/_trends" "getTrends" "Read this server's recent rates and latencies" {:returns (ok :Trends)}]
   [:get "/metrics" "getMetrics" "Read the Prometheus metrics" {:returns (ok :text)}]
   [:get "/_health" "checkHealth" "Check that this server can read and write"
    {:takes [:check_host], :returns (ok :text), :access :public}]
   [:get "/_alive" "checkAlive" "Check that this process responds" {:returns (ok :text), :access :public}]
   [:get "/_node" "getNode" "Read this server's release, storage and status" {:returns (ok :edn), :access :public}]
   [:get "/_openapi.json" "getDescription" "Read this description" {:returns (ok :json), :access :public}]])

(defn all
  "The details of each operation, with its `:method :path :id :summary :tag`."
  []
  (let [keyed #(update % :takes concat [:keys])]
    (for [[tag operations finish] [["keys" (key-values) keyed] ["locks" (locks) keyed] ["queues" (queues) keyed]
                                   ["logs" (logs) keyed] ["admin" (administration) #(assoc % :access :admin)]
                                   ["status" (status) identity]]
          [method path id summary details] operations]
      (finish (assoc details :method method, :path path, :id id, :summary summary, :tag tag)))))
