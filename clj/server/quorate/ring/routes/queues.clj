(ns quorate.ring.routes.queues
  "The rows of `quorate.ring.routes` for queues and logs."
  (:require [clojure.string :as str]
            [quorate.ring.api.catalog :as catalog]
            [quorate.ring.api.dead-letters :as dead-letters]
            [quorate.ring.api.handles :as handles]
            [quorate.ring.api.jobs :as jobs]
            [quorate.ring.api.leases :as leases]
            [quorate.ring.api.logs :as logs]
            [quorate.ring.api.queues :as queues]
            [quorate.ring.api.schedules :as schedules]
            [quorate.ring.http.request :as request]
            [quorate.ring.routes.table :refer [below ok with]]
            [quorate.ring.store.names :as names]))

(set! *warn-on-reflection* true)

(def listing "What a listing of names takes." [:names/limit :cursor :contains :details])
(def ^:private job-listing [:state :limit :cursor])

(defn- raw-name
  "The name in a path such as `/_queues/mail/jobs`, before the path is known to exist."
  [{:keys [uri]}]
  (str/replace-first (str/join "/" (take 2 (request/segments uri))) #"^[^/]*/?" ""))

(defn- named
  "The details of all routes for one of the `kind`."
  [kind open]
  {:subject #(vector kind (raw-name %)), :where {:name (complement str/blank?), :schedule seq}
   :check   (partial names/enter kind), :open open})

(defn- worker-routes
  "`taking` has what is particular to `take!`: its `:content`, and further `:takes`, `:headers` and `:errors`."
  [id what take! {:keys [content takes headers errors]}]
  (with {:errors [410]}
        [:post "/take" :consume take! (str "take" id) (str "Take a " what)
         {:takes   (into [:wait :for :worker :X-Forwarded-Prefix] takes)
          :errors  (cons 410 errors)
          :returns {200 (into ["Taken" content "Job-Id" "Job-Ref" "Job-Ticket" "Attempt" "Location" "Content-Location"]
                              headers)
                    204 ["There is none"]}}]
        (below "/jobs/{job}"
               [:put "" :consume leases/renew! (str "renew" id) (str "Renew the lease of a " what)
                {:takes [:for], :returns (ok :Renewed)}]
               [:delete "" :consume leases/acknowledge! (str "acknowledge" id) (str "Acknowledge a " what)]
               [:post "/retry" :consume leases/retry! (str "requeue" id)
                (str "Requeue a " what " after a failed attempt; the body is the error")
                {:takes [:delay], :body :bytes}]
               [:post "/release" :consume leases/release! (str "release" id)
                (str "Requeue or postpone a " what " without counting the attempt")
                {:takes [:delay :at], :body :ignored}]
               [:post "/dead" :consume leases/reject! (str "reject" id)
                (str "Give up on a " what "; the body is the reason") {:body :bytes}])))

(defn- letter-routes [id what]
  [[:get "" :read dead-letters/listing (str "list" id "s") (str "List " what)
    {:takes job-listing, :returns (ok :LetterPage)}]
   [:post "/retry" :administer dead-letters/retry! (str "retry" id "s") (str "Retry one or all " what)
    {:takes [:ref], :returns (ok :Retried)}]
   [:post "/cancel" :administer jobs/cancel! (str "cancel" id) (str "Remove one of the " what) {:takes [:id :ref]}]
   [:post "/purge" :administer dead-letters/purge! (str "purge" id "s") (str "Remove all " what)
    {:returns (ok :Purged)}]])

(defn- dead-letter-routes []
  (below "/dead"
         (with {:open (dead-letters/opener queues/open)}
               (letter-routes "DeadLetter" "dead letters")
               (worker-routes "DeadLetter" "dead letter" dead-letters/take! {:content :Letter}))
         ;; Letters that fail in turn cannot be taken again: deleting the queue would not reach a third level.
         (with {:open (dead-letters/opener (dead-letters/opener queues/open))}
               (below "/dead" (letter-routes "FailedLetter" "dead letters that failed in turn")))))

(defn- one-queue-routes []
  [[:get "" :read queues/counts "getQueue" "Count jobs exactly" {:query :own, :returns (ok :QueueCounts)}]
   [:post "" :produce jobs/put! "enqueueJob" "Enqueue a job"
    {:takes   [:delay :at :id :replace :successor :job/key :key_edn :format], :body :job
     :returns {201 ["The job's id" :text "Job-Status"]}}]
   [:delete "" :administer queues/delete! "deleteQueue" "Delete a queue"]
   [:get "/stats" :read queues/stats "getQueueSummary" "Read a queue's backlog and workers"
    {:returns (ok :QueueSummary)}]
   [:get "/options" :inspect handles/options "getQueueOptions" "Read a queue's options"
    {:returns (ok :QueueOptions)}]
   [:patch "/options" :administer queues/configure! "setQueueOptions" "Change a queue's options" {:body :QueueOptions}]
   [:post "/pause" :administer queues/pause! "pauseQueue" "Stop delivering jobs"]
   [:post "/resume" :administer queues/resume! "resumeQueue" "Deliver jobs again"]
   [:get "/jobs" :read jobs/listing "listJobs" "List jobs"
    {:takes (conj job-listing :job/key :key_edn), :returns (ok :JobPage)}]
   [:get "/job" :read jobs/one "getJob" "Read a job" {:takes [:id :ref], :returns (ok :Job)}]
   [:post "/cancel" :administer jobs/cancel! "cancelJob" "Cancel a job" {:takes [:id :ref]}]
   [:post "/reschedule" :administer jobs/reschedule! "rescheduleJob" "Change when a job is due"
    {:takes [:id :ref :delay :at]}]
   [:post "/purge" :administer jobs/purge! "purgeJobs" "Remove all jobs that are not held" {:returns (ok :Purged)}]
   [:get "/schedules" :read schedules/listing "listSchedules" "List recurring jobs"
    {:takes [:limit :schedules/cursor], :returns (ok :SchedulePage)}]
   [:put "/schedules/{schedule}" :administer schedules/schedule! "putSchedule" "Create or replace a recurring job"
    {:takes [:every :start :cron :zone :skip_if_unfinished :edn :format], :body :job, :returns (ok :Scheduled)}]
   [:post "/schedules/{schedule}/run" :administer schedules/run-now! "runSchedule" "Enqueue a recurring job now"
    {:takes [:edn], :returns {201 ["Enqueued" :Enqueued]}, :errors [409]}]
   [:delete "/schedules/{schedule}" :administer schedules/unschedule! "deleteSchedule" "Delete a recurring job"
    {:takes [:edn]}]])

(defn queue-routes
  "The rows for `/_queues`."
  []
  (with {:tag "queues", :views :names, :starting :refuse-path, :long-poll? true}
        [:get "/_queues" :token (partial catalog/listing :queues) "listQueues" "List queues"
         {:takes listing, :returns (ok :QueuePage)}]
        (with (named :queues queues/open)
              (below "/_queues/{name}"
                     (one-queue-routes)
                     (worker-routes "Job" "job" leases/take!
                                    {:content :job, :takes [:format :or :weights], :headers ["Job-Queue"]
                                     :errors  [406]})
                     (dead-letter-routes)))))

(defn- one-log-routes []
  [[:get "" :read logs/read-page "readLog" "Read a log"
    {:takes [:log/after :limit :wait :Last-Event-ID], :returns (ok [:LogEntries :events])}]
   [:post "" :produce logs/append! "appendEntry" "Append an entry" {:body :value, :returns {201 ["The offset" :text]}}]
   [:delete "" :administer logs/delete! "deleteLog" "Remove old entries, or the whole log" {:takes [:upto :log/all]}]
   [:get "/stats" :read logs/stats "getLogCounts" "Count entries" {:returns (ok :LogCounts)}]
   [:get "/options" :inspect handles/options "getLogOptions" "Read a log's options" {:returns (ok :LogOptions)}]
   [:patch "/options" :administer logs/configure! "setLogOptions" "Change a log's options" {:body :LogOptions}]
   [:get "/readers" :inspect logs/readers "listReaders" "List durable readers with their lag"
    {:returns (ok :Readers)}]
   [:delete "/readers/{reader}" :consume logs/forget! "deleteReader" "Delete a durable reader" {:takes [:edn]}]])

(defn log-routes
  "The rows for `/_logs`."
  []
  (with {:tag "logs", :views :names, :starting :refuse-path, :long-poll? true}
        [:get "/_logs" :token (partial catalog/listing :logs) "listLogs" "List logs"
         {:takes listing, :returns (ok :LogPage)}]
        (with (assoc (named :logs logs/open) :events? true) (below "/_logs/{name}" (one-log-routes)))))
