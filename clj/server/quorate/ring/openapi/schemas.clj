(ns quorate.ring.openapi.schemas
  "The JSON bodies of requests and responses."
  (:require [quorate.ring.openapi.parameters :as parameters]
            [quorate.ring.openapi.types :refer [array base64-of choice closed doc flag integer matching named natural
                                                nullable object partial-object positive string timestamp]]
            [quorate.spi.grants :as grants]))

(set! *warn-on-reflection* true)

(def ^:private base64 (base64-of "[A-Za-z0-9+/]"))
(def ^:private strings (array string))
(def ^:private paged {:next (doc string "The cursor of the next page; absent on the last.")})
(def ^:private hinted {:hint (doc string "Points an empty listing to data in another keyspace.")})
(def ^:private writable {:writable (doc flag "Whether the caller may change it.")})
(def ^:private capped {:capped (doc flag "A count stopped at 10,000 jobs or contenders, or at 4,096 readers.")})
(def ^:private any-key {:key string, :key_base64 (doc base64 "Replaces key if that cannot be written as text.")})

(def ^:private value
  {:value  (doc string "Bytes that are UTF-8.")
   :base64 (doc base64 "Any bytes.")
   :edn    (doc string "A Clojure value; not for raw keys.")})

(def ^:private payload (assoc value :undecodable (doc string "Why this server cannot decode the value.")))

(def ^:private expiry (update-vals parameters/expiry (fn [[schema text]] (nullable (doc schema text)))))

(defn- arrays-of [schema-name] (array (named schema-name)))
(defn- one-of [& schema-names] {:oneOf (map named schema-names)})

(defn- transactions []
  (let [int64 (integer Long/MIN_VALUE Long/MAX_VALUE)
        steps #(nullable (assoc (arrays-of %) :maxItems 10000))
        with  #(assoc (select-keys value [%2]) %1 string)]
    {:Transaction (doc (closed {} {:if (steps :Condition), :then (steps :Operation), :else (steps :Operation)})
                       "Atomically runs then if all conditions hold, and otherwise else.")
     :Condition   (one-of :IfExists :IfRevision :IfValue :IfBase64 :IfEdn)
     :IfExists    (closed {:key string, :exists flag})
     :IfRevision  (closed {:key string, :revision natural})
     :IfValue     (closed (with :key :value))
     :IfBase64    (closed (with :key :base64))
     :IfEdn       (closed (with :key :edn))
     :Operation   (one-of :PutValue :PutBase64 :PutEdn :Add :Delete :Get)
     :PutValue    (closed (with :put :value) expiry)
     :PutBase64   (closed (with :put :base64) expiry)
     :PutEdn      (closed (with :put :edn) expiry)
     :Add         (doc (closed {:add string} {:by (assoc int64 :default 1)} expiry)
                       "Needs typed keys. Keeps the key's expiry, unless it has another or keep_ttl is false.")
     :Delete      (closed {:delete string})
     :Get         (closed {:get string})
     :Result      (doc (object {} {:existed flag, :sum int64, :revision natural} value)
                       "existed for put and delete, sum for add, and the revision and value for get.")
     :Outcome     (object {:succeeded flag, :revision natural
                           :results   (doc (array (nullable (named :Result))) "Null for a get of a missing key.")}
                          {:failed_condition (doc natural "The index of the first condition that failed.")
                           :current          (doc (nullable (named :Result)) "That key's revision.")})}))

(defn- key-values []
  (let [remaining {:ttl_ms natural, :expires_at timestamp, :ephemeral (doc flag "It lasts as long as its writer.")}]
    {:Expiry   (doc (object {} remaining) "Empty for a permanent key.")
     :Entry    (object {:revision natural} any-key value remaining writable)
     :Folder   (object {} {:prefix string, :prefix_base64 base64} writable)
     :KeyPage  (object {:revision natural, :keys (arrays-of :Entry)} {:prefixes (arrays-of :Folder)}
                       {:after (doc string "With watch=true: the after for /_changes.")} paged hinted writable)
     :PastPage (object {:revision (doc natural "The state's revision: the at for further pages.")
                        :keys     (array (object {} any-key value remaining))}
                       paged)
     :Rebuilding (object {:at    (doc string "The at for the next request; a relative time has been resolved.")
                          :phase (choice "waiting" "search" "snapshot" "replay"), :done natural
                          :total (doc natural "Bytes of the snapshot, or entries of the log.")})
     :LoadLine (doc (closed {} (update-vals (merge any-key value) nullable) expiry
                            {:revision (doc {} "Ignored."), :ephemeral (doc (nullable flag) "Skips the line.")})
                    "One line, with one form of the key and one of the value.")
     :Loaded   (object {:written natural, :revision (nullable natural)} {:skipped natural, :expired natural})
     :Deleted  (object {:deleted natural, :more (doc flag "Repeat the request while this is true.")}
                       {:next (doc string "The cursor with which the next request continues faster.")})
     :Change   (object {:type (choice "put" "delete"), :revision natural} any-key value)
     :Changes  (object {:changes (arrays-of :Change)
                        :next    (doc {:oneOf [natural string]}
                                      "The next request's after: a revision, or a cursor if after was one or the "
                                      "prefix spans partitions.")
                        :compacted (doc flag "Changes were missed; list the keys again.")})}))

(defn- listing [kind details]
  (object {kind strings} {:details (arrays-of details)} paged hinted))

(defn- locks []
  (let [line {:holders (arrays-of :Contender), :waiters (arrays-of :Contender)}]
    {:Contender   (object {:token natural}
                          {:server (doc string "http for a ticket."), :ttl natural, :note string, :note_edn string
                           :undecodable string, :holder (doc string "For a ticket, its client's token and address.")
                           :since  (doc timestamp "When it got the lock or began to wait, on its own server's clock.")})
     :Lock        (object line capped)
     :LockSummary (doc (object (merge line writable {:name string, :waiting natural}) capped)
                       "The first 20 holders and waiters; waiting counts all. With over 10,000, it shows none.")
     :LockPage    (listing :locks :LockSummary)
     :Lease       (object {:held flag, :ticket string, :ttl natural}
                          {:token (doc natural "The fencing token, if held."), :ahead natural})}))

(defn- amounts [& measures]
  (closed {} (zipmap measures (repeat (nullable positive)))))

(defn- queues []
  (let [id     {:id string, :ref (doc string "Replaces id if that was generated, or is not a string.")}
        state  {:state (choice "ready" "delayed" "held" "blocked"), :attempts natural}
        due    {:at timestamp, :due_in_ms natural}
        extras {:key        (doc string "The ordering key; for a dead letter, that of its job.")
                :key_edn    (doc string "Replaces key if that is not a string.")
                :error      (doc string "Why the last attempt failed."), :failed_at timestamp
                :crashed    (doc flag "The last attempt ended in a crash, whose time is unknown.")
                :holder     string, :held_since timestamp
                :stack_trace (doc string "Of the exception that made it a dead letter, with its causes.")
                :successor  (doc flag "A successor waits for this job.")}
        flow   {:concurrency (doc (integer 1 1000) "The most jobs that are held at once."), :paused flag}
        letter {:queue (nullable string), :reason (nullable string), :job (named :FailedJob)}
        limit  {:limit (named :QueueLimit)}]
    {:QueueLimit   (amounts :count :bytes)
     :QueueOptions (doc (closed {} (update-vals (assoc (merge limit flow)
                                                       :attempts positive, :retry_ms positive, :retry_max_ms positive
                                                       :retry_jitter {:type "number", :minimum 0, :maximum 1}
                                                       :dead (assoc string :minLength 1))
                                                nullable)
                                {:dead_edn (doc {} "Replaces dead if that is not a string. PATCH ignores it.")
                                 :default_attempts
                                 (doc flag (str "attempts is the default, which does not limit jobs with a key. Sent"
                                                " back with the same attempts, it keeps that default."))})
                        "Null resets an option. retry_max_ms must be at least retry_ms.")
     :QueueCounts  (object {:count natural, :bytes natural, :held natural, :dead natural
                            :oldest (doc (nullable natural) "The revision that enqueued the next ready job.")}
                           limit)
     :Process      (object {:server string, :threads natural})
     :QueueSummary (object (merge writable {:name string, :processes (arrays-of :Process)}
                                  (zipmap [:count :ready :delayed :held :blocked :successors] (repeat natural))
                                  {:dead      (doc natural "Letters in its dead-letter queue, even of other queues.")
                                   :retrying  (doc natural "Delayed jobs that have failed; above 100, an estimate.")
                                   :attention (doc {:type  "array"
                                                    :items (choice "failing" "no_worker" "held_too_long" "stalled"
                                                                   "dead_letters" "paused")}
                                                   "Why the queue needs attention, most urgent first.")
                                   :completed (doc natural "Jobs acknowledged so far.")
                                   :failed    (doc natural "Attempts retried or dead-lettered so far.")
                                   :workers   (doc natural "Threads of JVM workers, idle or busy; not other takers.")})
                           {:bytes natural, :oldest_age_ms (doc natural "How long the next ready job has been due.")
                            :oldest_held_age_ms (doc natural "The longest time for which a job has been held.")
                            :dead_edn (doc string "Its dead-letter queue, unless that is the default one.")
                            :source_edn (doc string "The queue whose default dead-letter queue this is.")
                            :missing (doc flag "No queue has this name.")}
                           limit flow capped)
     :QueuePage    (listing :queues :QueueSummary)
     :Job          (object state id due extras payload)
     :JobPage      (object {:jobs (arrays-of :Job)} paged)
     :FailedJob    (object {:attempts (nullable natural)} id payload)
     :Letter       (object {} state id due extras letter payload)
     :LetterPage   (object {:jobs (arrays-of :Letter)} paged)
     :Purged       (object {:purged natural})
     :Renewed      (object {:for positive})
     :Retried      (object {:retried natural})
     :Enqueued     (object {:ref (doc string "The job's ref.")})
     :Scheduled    (object {:next (doc timestamp "The first tick.")})
     :Schedule     (object {:next (nullable timestamp)} id payload
                           {:cron string, :zone string, :every_ms natural, :start timestamp, :skip_if_unfinished flag})
     :SchedulePage (object {:schedules (arrays-of :Schedule)} paged)}))

(defn- logs []
  (let [options {:keep (named :Retention), :limit (named :LogLimit)}]
    {:Retention  (amounts :ms :count :bytes)
     :LogLimit   (amounts :count :bytes :heft)
     :LogOptions (doc (closed {} (update-vals options nullable)) "Null resets an option.")
     :LogCounts  (object (assoc writable :count natural, :bytes natural, :oldest (nullable natural))
                         options {:unconfigured flag, :missing (doc flag "No log has this name.")})
     :LogSummary (object (assoc writable :name string, :count natural, :bytes natural, :readers natural
                                :lag (doc natural "How many entries the slowest reader is behind."))
                         capped {:unconfigured flag, :missing flag})
     :LogPage    (listing :logs :LogSummary)
     :LogEntry   (object {:id string} payload)
     :LogEntries (object {:entries (arrays-of :LogEntry), :next string
                          :missed  (doc natural "Entries that were removed before this reader saw them.")}
                         {:restored (doc flag "The cluster was restored or recovered, or the log deleted, since "
                                         "after was issued.")})
     :Reader     (object {:behind natural, :offset (nullable natural)} {:name string, :edn string})
     :Readers    (object {:readers (arrays-of :Reader)})}))

(defn- access []
  (let [grants    (zipmap (map (comp keyword :field) grants/lists) (repeat strings))
        flags     (zipmap (map (comp keyword :field) grants/flags) (repeat flag))
        in-0-4-0  [:read :write :read_edn :write_edn :data :locks :queues :logs :groups]
        described {:allows   (doc strings "What the token can do, in words.")
                   :warnings (doc strings "What may be unintended about it.")}]
    {:TokenRequest (closed {:name (matching "[A-Za-z0-9._-]{1,100}")} flags grants)
     :NewToken     (object {:name string, :token (doc string "The secret, which is shown only once.")} described)
     :Token        (object {:name string, :admin flag} (dissoc flags :admin) grants described
                           {:malformed (doc flag "The stored record is invalid, so nobody can use the token.")})
     :Tokens       (object {:tokens (arrays-of :Token)})
     :Caller       (object (assoc (select-keys grants in-0-4-0) :name (nullable string), :admin flag, :anonymous flag
                                  :typed     (doc flag "Whether typed keys and locks are reachable at all.")
                                  :roots_edn (doc strings "The prefixes that the token may list with keys=edn."))
                           (apply dissoc grants in-0-4-0) (dissoc flags :admin) described
                           {:may_read flag, :may_write flag})
     :Connection   (object {:server string, :id string, :address string, :since_ms natural}
                           (zipmap [:name :token :group] (repeat (nullable string))))
     :Connections  (object {:clients (arrays-of :Connection), :connected natural, :unreachable strings})}))

(defn- operations []
  (let [text     (nullable string)
        progress {:phase string, :done natural, :total (doc natural "Bytes; 0 if unknown."), :part natural
                  :parts natural}]
    {:Error      (object {:error string})
     :Status     (doc (partial-object {} {:name string, :role string, :leader text, :term natural, :problem text})
                      "The fields vary by release; see docs/monitoring.md.")
     :Member     (object {:name string, :url (doc text "Null for a member without HTTP.")
                          :reachable (doc flag "False if it did not respond within 0.7 s.")}
                         {:raft_port (nullable natural), :version text, :status (nullable (named :Status))})
     :Foreigner  (object {:name string, :url text, :cluster_id {}})
     :Partition  (partial-object {:partition positive} {:servers strings, :leader text, :pinned flag, :bytes natural})
     :Cluster    (object {:name string, :leader text, :version string, :members (arrays-of :Member)
                          :foreign (arrays-of :Foreigner)}
                         {:partitions (arrays-of :Partition), :draining strings, :replicas positive, :split_at string
                          :operations_only flag, :join_flags strings, :split (named :Split), :zones (named :Zones)
                          :unsplittable (arrays-of :Oversized), :unconfigured_logs (named :Unconfigured)
                          :last_backup_ms (doc natural "When the last backup was taken, in epoch milliseconds.")})
     :Unconfigured (doc (object {:count positive, :logs (array (object {:edn string} {:name string}))})
                        "Logs without stored options, which are never trimmed. Names up to 20 readable ones.")
     :Split      (partial-object {:partition natural, :phase string, :copied_bytes natural, :total_bytes natural})
     :Zones      (doc (object {:survives flag, :critical strings, :advice text
                               :voters (array (object {:name string, :zone text}))})
                      "Whether the cluster and all partitions keep their quorums if any one zone fails now.")
     :Oversized  (object {:partition natural, :reason string})
     :SplitPreview (object {:differences strings, :exists (doc flag "A partition already starts at this key.")})
     :Cancelled  (object {:cancelled flag})
     :Survivor   (object (merge {:server string, :outdated flag}
                                (zipmap [:term :last_entry :revision :keys] (repeat natural))))
     :Survivors  (object {:partition positive, :leader text, :survivors (arrays-of :Survivor), :unreachable strings
                          :warning string})
     :Event      (partial-object {:time_ms natural, :term natural, :event string, :text string})
     :Events     (object {:events (arrays-of :Event)})
     :Trends     (partial-object {:every_ms positive}
                                 (zipmap [:time_ms :reads :writes :applied :read_ms :write_ms :sync_ms :term]
                                         (repeat (array (nullable {:type "number"})))))
     :Progress   (doc (object {} progress) "Empty while nothing runs.")
     :Compaction (object {:running flag, :storage text} progress {:error (doc string "Why the last run failed.")}
                         (zipmap [:keys :data_bytes :disk_bytes :bytes_before :bytes_after] (repeat natural)))}))

(defn all
  "The schemas by name."
  []
  (merge (sorted-map) (transactions) (key-values) (locks) (queues) (logs) (access) (operations)))
