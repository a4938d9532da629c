(ns quorate.ring.openapi.parameters
  "Parameters and headers. A keyword's namespace distinguishes parameters of the same name."
  (:require [quorate.ring.openapi.types :refer [array base64-of choice flag integer matching natural positive string
                                                timestamp]]
            [quorate.ring.formats.times :as times]))

(set! *warn-on-reflection* true)

(def ^:private nonempty (assoc string :minLength 1))
(def ^:private position "[0-9]{1,18}-[0-9]{1,18}-[0-9]{1,5}")
(def ^:private ticket (matching "[0-9]{1,19}\\.[0-9a-f-]{36}\\.[A-Za-z0-9_-]+"))

(defn- in-path []
  {:path/key      [nonempty "May contain slashes. metrics, and keys that start with _, are reserved."]
   :path/name     [nonempty "A string, or EDN where keys=edn is given."]
   :path/ticket   [ticket "The ticket from acquiring the lock."]
   :path/job      [nonempty "The Job-Ticket from taking the job."]
   :path/schedule [nonempty "The schedule's id."]
   :path/reader   [nonempty "The reader's name."]
   :path/server   [nonempty "A member's name."]
   :path/number   [(integer 1 Integer/MAX_VALUE) "The partition's number."]})

(defn- in-headers []
  {:If-Match           [string "* or a list of ETags."]
   :If-None-Match      [string "* or a list of ETags."]
   :Last-Event-ID      [string "Overrides after; an EventSource sends it."]
   :X-Forwarded-Prefix [string "The path prefix that a proxy has stripped; Location then starts with it."]})

(def expiry
  "The schema and description of each parameter that sets a key's expiry. JSON bodies have the same fields."
  (into {} (for [{:keys [field type doc]} times/expiry-rows]
             [(keyword field)
              [(case type :flag flag, :instant timestamp, (:ms :seconds) (integer 1 (times/integer-max type))) doc]])))

(defn- about-keys []
  {:keys           [(assoc (choice "raw" "text" "edn") :default "raw")
                    "text selects the JVM's string keys; edn all of its keys and names, written as EDN."]
   :while          [ticket "A lock ticket. The write commits only while it holds its lock."]
   :consistency    [(assoc (choice "linearizable" "lease" "local") :default "linearizable") "local may be stale."]
   :prefix         [string "Selects the keys that start with it."]
   :incomplete     [(choice "text" "namespace")
                    "With keys=edn: the prefix ends in the beginning of a string or keyword, or of a namespace."]
   :delimiter      [nonempty "Folds keys into prefixes: strings at this text, vectors by their next element."]
   :cursor         [(base64-of "[A-Za-z0-9_-]") "The next field of the previous page."]
   :limit          [(assoc (integer 1 1000) :default 100) "The page size."]
   :values         [flag "Include values."]
   :listing/ttl    [flag "Include expiries."]
   :rights         [flag "Include whether the caller may write each key and prefix."]
   :deletion/all   [flag "Delete every key. Required if there is no prefix."]
   :deletion/limit [(assoc (integer 1 100000) :default 100000) "The most keys to delete."]
   :changes/after  [{:oneOf [natural (matching "(now|c[A-Za-z0-9_-]+)")]}
                    "The next field of the previous response. Omit it to start now; now also asks for cursors."]
   :history/at     [nonempty "A revision, an RFC 3339 time, or a time such as 10 minutes ago." :required]
   :watch          [flag "Include the cursor from which /_changes continues this listing."]
   :wait           [(integer 0 20) "The long-poll timeout in seconds; by default 0, or 20 for an event stream."]
   :key            [string "Also report the caller's rights to this key."]})

(defn- about-objects []
  {:names/limit      [(integer 1 1000) "The page size; by default 1000, or 100 with details."]
   :contains         [string "Selects the names that contain this text, ignoring case."]
   :details          [flag "Include a summary of each."]
   :lock/id          [(assoc string :format "uuid") "A random UUID, which makes the request idempotent."]
   :lock/ttl         [(assoc (integer 1 86400) :default 15) "Seconds that the ticket lasts after each request."]
   :fencing_token    [positive "The token field of the holder or waiter." :required]
   :permits          [(assoc (integer 1 Integer/MAX_VALUE) :default 1) "Concurrent holders; the smallest applies."]
   :note             [(assoc string :maxLength 512) "Shown on inspection. At most 512 bytes."]
   :id               [string "A job id that the client chose. Excludes ref."]
   :ref              [nonempty "A generated job id, or the ref field of a listing."]
   :replace          [flag "Replace the waiting job with this id."]
   :successor        [flag "Like replace, but if the job with this id is held, enqueue this one when it has finished."]
   :job/key          [string "The ordering key: jobs with the same key run one at a time, in order."]
   :key_edn          [nonempty "An ordering key that is not a string, as EDN. Excludes key."]
   :or               [(assoc (array nonempty) :maxItems 31) "Further queues to take from, by falling priority."]
   :weights          [(matching "[1-9][0-9]{0,6}(,[1-9][0-9]{0,6})*")
                      "Each queue's share, up to 1000000, instead of strict priority."]
   :delay            [(integer 0 31536000) "Seconds until the job is due. Excludes at."]
   :at               [timestamp "When the job is due; after 1970."]
   :state            [(choice "ready" "delayed" "held" "blocked") "Selects the jobs in one state."]
   :for              [(assoc (integer 1 86400) :default 60) "The visibility timeout in seconds."]
   :worker           [(assoc (matching "[^\\x00-\\x1f\\x7f-\\x9f]+") :maxLength 128)
                      "The worker's name, which listings show as the job's holder."]
   :format           [(choice "json") "Convert between JSON and the values of JVM programs. A body must be JSON."]
   :every            [(integer 1 315360000) "Seconds between ticks. Either this or cron is required."]
   :start            [timestamp "The first tick of every."]
   :cron             [nonempty "A cron expression of five fields, or six with seconds first, or a macro."]
   :zone             [nonempty "The time zone of cron; UTC by default."]
   :skip_if_unfinished [flag "Skip a tick while the schedule's previous job is still in the queue."]
   :edn              [flag "The last path segment is the edn or ref field of a listing."]
   :schedules/cursor [nonempty "The next field of the previous page."]
   :log/after        [(matching (str "(last|" position "|\\s*)")) "An entry's id, or last for only new entries."]
   :upto             [(matching position) "The last entry to remove. Either this or all=true is required."]
   :log/all          [flag "Delete the log with its readers and options."]
   :force            [flag "Proceed even if no quorum, or no token, would remain."]
   :check_host       [flag "Fail if other requests with this Host get 403, instead of adding a warning."]
   :backup/id        [(matching "[0-9a-f]{8}-[0-9]{1,15}") "The Backup-Id header of the download." :required]
   :by               [nonempty "The name of the replacement." :required]
   :to               [(matching "[^,]+(,[^,]+)*") "Member names, comma-separated, leader first." :required]})

(defn- about-partitions []
  {:split/at       [nonempty "The first key of the new partition." :required]
   :split/edn      [flag "at is a typed key, written as EDN."]
   :split/force    [flag "Accept what will differ."]
   :replicas       [(integer 1 64) "Replicas per partition, for the first split; 3 by default."]
   :recovery/force [flag "Accept that acknowledged writes may be lost."]
   :survivor       [nonempty "The member whose replica to use; by default the most recent."]
   :backup         [nonempty "Use the backup with this file name in the server's data directory."]
   :empty          [flag "Start without data."]
   :revision       [positive "The revision at which to continue; by default derived from the clock."]})

(def all
  "The Parameter Objects by keyword."
  (into {} (for [[in table] {"path" (in-path), "header" (in-headers)
                             "query" (merge expiry (about-keys) (about-objects) (about-partitions))}
                 [k [schema description required]] table]
             [k {:name (name k), :in in, :description description, :schema schema
                 :required (or (= "path" in) (some? required))}])))

(defn response-headers
  "The Header Objects by name."
  []
  (update-vals {"ETag"                [(matching "\"[0-9]+\"") "The key's revision."]
                "Location"            [string "The absolute path of the job or ticket."]
                "Content-Location"    [string "The same, relative to the request's URL."]
                "Content-Disposition" [string "A file name."]
                "Backup-Id"           [string "The id with which to confirm this backup."]
                "Backup-Disputed"     [(choice "true") "No majority shows that its state is the right one." :optional]
                "Fencing-Token"       [natural "Grows with each holder of the lock."]
                "Job-Status"          [(choice "added" "duplicate" "replaced" "successor") "What became of the job."]
                "Job-Id"              [string "The job's id, percent-encoded, if it is a string." :optional]
                "Job-Ref"             [string "Otherwise its ref, percent-encoded." :optional]
                "Job-Queue"           [string "The name of the job's queue, percent-encoded."]
                "Job-Ticket"          [string "The job parameter for settling it."]
                "Attempt"             [positive "The number of this attempt."]
                "Retry-After"         [natural "Seconds to wait."]
                "WWW-Authenticate"    [string "A Bearer challenge."]}
               (fn [[schema description optional]]
                 {:description description, :required (nil? optional), :schema schema})))
