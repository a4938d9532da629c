(ns quorate.ring.access.audit
  "Decides which requests go into the audit log, and describes them. Only listed parts of a request are ever logged,
  because the others may hold values, tickets or tokens.

  While a request is served, its context's `:notes` collect what the request itself does not say."
  (:require [clojure.string :as str]
            [quorate.impl.audit :as audit]
            [quorate.ring.http.request :as request]
            [quorate.ring.store.keyspaces :as keyspaces])
  (:import (clojure.lang ExceptionInfo)
           (java.util Arrays)))

(set! *warn-on-reflection* true)

(def operations
  "The ids of all routes, by when they are logged. A refusal always is."
  {:always  #{"loadKeys" "deleteKeys" "listPastKeys" "evictFromLock"
              "createToken" "revokeToken" "removeMember" "replaceMember" "transferLeadership"
              "movePartition" "unpinPartition" "recoverPartition" "splitPartition" "cancelSplit"
              "startCompaction" "downloadBackup" "recordBackup"
              "deleteQueue" "purgeJobs" "setQueueOptions" "pauseQueue" "resumeQueue"
              "putSchedule" "deleteSchedule" "runSchedule"
              "retryDeadLetters" "purgeDeadLetters" "retryFailedLetters" "purgeFailedLetters"
              "deleteLog" "setLogOptions" "deleteReader"}
   ;; These two are bulk operations in some forms.
   :if-bulk #{"runTransaction" "listKeys"}
   :writes  #{"putKey" "deleteKey" "acquireLock" "renewLock" "releaseLock" "appendEntry"
              "enqueueJob" "cancelJob" "rescheduleJob" "cancelDeadLetter" "cancelFailedLetter"
              "takeJob" "renewJob" "acknowledgeJob" "requeueJob" "releaseJob" "rejectJob"
              "takeDeadLetter" "renewDeadLetter" "acknowledgeDeadLetter" "requeueDeadLetter" "releaseDeadLetter"
              "rejectDeadLetter"}
   :never   #{"getKey" "getExpiry" "getChanges" "listLocks" "getLock"
              "listSurvivors" "previewSplit" "listTokens" "getCompaction" "getProgress" "listClients"
              "getCaller" "getCluster" "listEvents" "getTrends" "getMetrics" "getNode" "getDescription"
              "checkHealth" "checkReady" "checkAlive"
              "listQueues" "getQueue" "getQueueSummary" "getQueueOptions" "listJobs" "getJob" "listSchedules"
              "listDeadLetters" "listFailedLetters"
              "listLogs" "readLog" "getLogCounts" "getLogOptions" "listReaders"}})

(defn classified
  "`route` with the key of its [[operations]] as `:audit`."
  [{:keys [id] :as route}]
  (assoc route :audit (some (fn [[group ids]] (when (ids id) group)) operations)))

(defn note!
  "Adds to the request's notes: its `:target`, its `:parameters`, its `:writes`, a transaction for the store, the
  `:revision` of its first write, or what its `:listing` asks for."
  [{:keys [notes]} k x]
  (some-> notes (swap! assoc k x)))

(defn- wanted? [{:keys [audit-writes?]} route]
  (case (:audit route)
    (:always :if-bulk) true
    :writes            audit-writes?
    false))

(defn admitted!
  "Notes that `request` has passed access control. Others have no effect, so only their refusal is logged."
  [context request]
  (when (wanted? context (:route request))
    (note! context :admitted request)))

;; --- describing a request

(def ^:private shown-parameters
  #{"prefix" "at" "keys" "edn" "all" "limit" "force" "to" "by" "replicas" "survivor" "backup" "empty" "revision"
    "fencing_token" "ref" "upto" "every" "cron" "skip_if_unfinished"})

(defn- parameters
  "The [[shown-parameters]] in `query`, as far as they can be decoded."
  [query]
  (into {} (for [pair  (str/split (or query "") #"&")
                 :when (shown-parameters (re-find #"^[^=]*" pair))]
             (try (request/parameters pair shown-parameters)
                  (catch ExceptionInfo _ nil)))))

(defn- outcome [{:keys [status] :as answer} {:keys [method]}]
  (let [status (long status)]
    (cond (contains? #{401 403} status)       "denied"
          (= 202 status)                      "accepted"
          (< status 400)                      "ok"
          (:partial? (meta answer))           "unknown"
          (or (< status 500) (= :get method)) "failed"
          (= 507 status)                      "failed"
          :else                               "unknown")))

(defn- describe [{:keys [server-name]} {:keys [route path-params] :as request} notes {:keys [status data] :as answer}]
  (let [{:strs [prefix at] :as given} (parameters (:query-string request))
        split? (contains? #{"splitPartition" "previewSplit"} (:id route))]
    {:server     server-name
     :port       "http"
     :token      (or (:token notes) (when (:admitted notes) "anonymous"))
     :address    (request/peer request)
     :operation  (:id route "unknown")
     :target     (or (:target notes) (some #(get path-params %) [:key :name :server :number]) prefix (when split? at))
     :keys       (given "keys")
     :parameters (not-empty (merge (dissoc given "prefix" "keys" (when split? "at"))
                                   (update-keys (select-keys path-params [:schedule :reader]) name)
                                   (:parameters notes)))
     :outcome    (outcome answer route)
     :status     status
     :revision   (:revision notes)
     :count      (when (map? data) (some data [:deleted :written :purged :retried]))}))

;; --- transactions. The client port has the same numbers in the engine, and a test compares the two ports.

(def ^:private ^:const many "So many writes are summarized; so many deletes or values are a bulk operation." 100)
(def ^:private ^:const bulk-writes 1000)

(defn- deletes ^long [writes]
  (count (filter #(= :delete (first %)) writes)))

(defn- bulk? [writes]
  (and (<= many (count writes))
       (or (<= bulk-writes (count writes)) (<= many (deletes writes)))))

(defn- key-text [keyspace k]
  (some (keyspaces/key-json {:keyspace keyspace} k) [:key :key-base64]))

(defn- extent
  "The least and the greatest key of `writes`."
  [keyspace writes]
  (when-let [ks (seq (map second writes))]
    (let [least (fn [sign] (reduce #(if (sign (Arrays/compareUnsigned ^bytes %1 ^bytes %2)) %1 %2) ks))]
      {:target (key-text keyspace (least neg?)), :last (key-text keyspace (least pos?))})))

(defn- branch-entries [keyspace entry writes]
  (if (<= many (count writes))
    (let [n (deletes writes)]
      [(merge entry (extent keyspace writes) {:count (count writes), :deletes (when (pos? n) n)})])
    (for [[kind k] writes]
      (assoc entry
             :operation (case kind :put "putKey", :delete "deleteKey", :add "addToKey")
             :target    (key-text keyspace k)))))

(defn- kind-of
  "A request that fails is cheap to repeat, so it must not take the room of those that have an effect."
  [{:keys [outcome]}]
  (if (= "failed" outcome) :write :administrative))

(defn- log-transaction! [{:keys [audit-writes?]} entry {:keys [admitted writes]} {:keys [succeeded revision]}]
  (let [entry (assoc entry :id (str (random-uuid)), :revision revision)]
    (doseq [[branch entry] (case succeeded
                             true  {:then entry}
                             false {:then (assoc entry :outcome "failed", :revision nil)
                                    :else (assoc entry :else true)}
                             nil   {:then entry, :else (assoc entry :else true)})
            :let  [writes (filterv #(not= :get (first %)) (branch writes))
                   bulk?  (bulk? writes)]
            :when (or bulk? audit-writes?)
            entry (branch-entries (:keyspace admitted) entry writes)]
      (audit/log! (if bulk? (kind-of entry) :write) entry))))

;; --- logging

(defn- bulk-read?
  "Whether a listing fetches the values of a whole keyspace, of many keys or of a further page; or fetches them with
  their expiries, as is needed to copy keys."
  [{:keys [values? whole? continued? ttl?]} answer]
  (and values? (or whole? continued? ttl? (<= many (count (:keys (:data answer)))))))

(defn- log-admitted! [{:keys [audit-writes?] :as context} {:keys [route] :as request} notes answer]
  (let [{:keys [admitted writes listing]} notes
        entry #(describe context request notes answer)
        log!  #(audit/log! (kind-of %) %)]
    (case (:id route)
      "listKeys"       (when (bulk-read? listing answer)
                         (let [entry (assoc (entry) :operation "exportKeys")]
                           (audit/log-read! (kind-of entry) entry identity)))
      "listPastKeys"   (when-not (= 202 (:status answer))
                         (let [entry (assoc (entry) :revision (:revision (:data answer)))]
                           (audit/log-read! (kind-of entry) entry identity)))
      "runTransaction" (when (or audit-writes? (some #(<= many (count (% writes))) [:then :else]))
                         (log-transaction! context (entry) notes (:data answer)))
      "loadKeys"       (log! (merge (entry) (extent (:keyspace admitted) (:then writes))))
      (if (= :always (:audit route)) (log! (entry)) (audit/log! :write (entry))))))

(defn answered!
  "Logs `request`, if it belongs in the audit log. Never blocks."
  [{:keys [notes] :as context} request {:keys [status sentence] :as answer}]
  (cond (or (= 401 status) (= 403 status))
        (audit/log! :refusal (assoc (describe context request @notes answer) :reason sentence))

        (:admitted @notes)
        (log-admitted! context request @notes answer)))
