(ns quorate.cli.queues
  "Commands for queues and their dead letters."
  (:require [quorate.cli.arguments :as arguments]
            [quorate.cli.queue-names :as queue-names]
            [quorate.cli.requests :as requests :refer [ask data]]
            [quorate.cli.tables :as tables]
            [quorate.ring.json :as json]
            [quorate.tools.answers :refer [say stop]]
            [quorate.tools.http :as http]))

(set! *warn-on-reflection* true)

(defn- target [{:keys [keyspace]} queue path & {:as parameters}]
  (http/target (requests/named "/_queues" queue path) (assoc parameters :keys keyspace)))

(defn- summaries [{:keys [keyspace]} queues]
  (concat (tables/columns ["QUEUE" #(tables/key-text keyspace (:name %) nil), "JOBS" :count, "READY" :ready
                           "DELAYED" :delayed, "HELD" :held, "DEAD" :dead
                           "OLDEST" #(some-> (:oldest-age-ms %) tables/duration), "WORKERS" :workers
                           "BLOCKED" :blocked, "COMPLETED" :completed, "FAILED" :failed
                           "PAUSED" #(if (:paused? %) "yes" "no")]
                          queues)
          (tables/capped queues)))

(defn list-queues [context _]
  (requests/show-pages context "/_queues" {:details true} #(summaries context (:details %))))

(defn show [context [queue]]
  (let [stats   (assoc (data context (target context queue "/stats")) :name queue)
        options (data context (target context queue "/options"))]
    (apply say context (assoc stats :options options) (concat (summaries context [stats]) (tables/options options)))))

(defn- option-value [flag text]
  (cond (= "default" text)                            nil
        (re-matches #"[0-9]{1,18}" text)              (parse-long text)
        (re-matches #"[0-9]{0,18}\.[0-9]{1,18}" text) (parse-double text)
        :else (stop 2 flag " must be a non-negative number or default, not " text ".")))

(defn configure [{:keys [options] :as context} [queue]]
  (let [changes (into {} (for [option [:attempts :retry-ms :retry-max-ms :retry-jitter :concurrency]
                               :let   [flag (str "--" (name option))]
                               :when  (options flag)]
                           [option (option-value flag (options flag))]))
        path    (target context queue "/options")]
    (when (empty? changes)
      (stop 2 "Specify an option to change; see quorate queues configure --help."))
    (queue-names/checking context queue #(ask context "PATCH" path {:body (.getBytes (json/write changes) "UTF-8")}))
    (let [stored (data context path)]
      (say context stored (str "Options: " (json/write stored))))))

(defn- post-checked [context queue path]
  (let [path (target context queue path)]
    (queue-names/checking context queue #(ask context "POST" path))))

(defn pause [context [queue]]
  (post-checked context queue "/pause")
  (say context {:paused queue}))

(defn resume [context [queue]]
  (post-checked context queue "/resume")
  (say context {:resumed queue}))

(defn- ordering-key
  "The query parameter for `--key`, which is EDN whenever names are."
  [{:keys [keyspace options]}]
  {(if (= "edn" keyspace) :key_edn :key) (options "--key")})

(defn put [{:keys [options] :as context} [queue value]]
  (let [id     (options "--id")
        target (target context queue "" (assoc (ordering-key context) :id id, :at (options "--at")
                                               :delay (arguments/whole context "--delay" 0 nil)))
        answer (ask context "POST" target (arguments/upload context value))
        status ((:header answer) "Job-Status")]
    (say context {(if id :id :ref) (http/text answer), :status status}
         (str (tables/stored (http/text answer) nil) (when (= "duplicate" status) " (already queued)")))))

(defn- list-jobs [context queue path parameters columns]
  (requests/show-pages context (requests/named "/_queues" queue path) (assoc parameters :limit 1000)
                       #(tables/columns columns (:jobs %))))

(defn jobs [context [queue]]
  (list-jobs context queue "/jobs"
             (assoc (ordering-key context)
                    :state (arguments/choice context "--state" ["ready" "delayed" "held" "blocked"]))
             ["REF" :ref, "ID" #(tables/stored (:id %) nil), "STATE" :state, "ATTEMPTS" :attempts
              "DUE" #(or (:at %) (some-> (:due-in-ms %) tables/duration))
              "VALUE" (comp tables/excerpt tables/payload)
              "KEY" #(tables/excerpt (tables/payload {:value (:key %), :edn (:key-edn %)}))
              "HOLDER" #(tables/stored (:holder %) nil), "ERROR" #(tables/excerpt (tables/stored (:error %) nil))]))

(defn cancel [{{id "--id", ref "--ref"} :options, :as context} [queue]]
  (when (= (nil? id) (nil? ref))
    (stop 2 "Specify either --id or --ref; see quorate queues jobs."))
  (ask context "POST" (target context queue "/cancel" :id id, :ref ref))
  (say context {:cancelled (or id ref)}))

(defn purge [context [queue]]
  (let [path   (target context queue "/purge")
        result (queue-names/checking context queue #(data context "POST" path nil))]
    (say context result (str "Purged " (tables/amount (:purged result) "job") "."))))

(defn delete [context [queue]]
  (ask context "DELETE" (target context queue ""))
  (say context {:deleted queue}))

(defn schedules [context [queue]]
  (requests/show-pages context (requests/named "/_queues" queue "/schedules") {:limit 1000}
                       (comp (partial tables/columns ["ID" (some-fn :id :ref), "CRON" :cron, "ZONE" :zone
                                                      "EVERY" #(some-> (:every-ms %) tables/duration), "NEXT" :next
                                                      "VALUE" (comp tables/excerpt tables/payload)])
                             :schedules)))

(defn run-schedule [{:keys [options] :as context} [queue schedule]]
  (let [path   (requests/named "/schedules" schedule "/run")
        result (data context "POST" (target context queue path :edn (options "--edn")) nil)]
    (say context result (tables/stored (:ref result) nil))))

(defn dead-letters [context [queue]]
  (list-jobs context queue "/dead" nil
             ["REF" :ref, "QUEUE" :queue, "ATTEMPTS" (comp :attempts :job), "REASON" (comp tables/excerpt :reason)
              "VALUE" #(tables/excerpt (tables/payload (:job % %)))]))

(defn retry-dead [{{ref "--ref"} :options, :as context} [queue]]
  (let [result (data context "POST" (target context queue "/dead/retry" :ref ref) nil)]
    (when (and ref (= 0 (:retried result)))
      (stop 1 "Dead letter " ref " is missing or held, its job's id is in use, or its schedule has an unfinished job;"
            " see quorate dead list."))
    (say context result (str "Requeued " (tables/amount (:retried result) "job") "."))))

(defn purge-dead [{{ref "--ref"} :options, :as context} [queue]]
  (let [result (if ref
                 (do (ask context "POST" (target context queue "/dead/cancel" :ref ref))
                     {:purged 1})
                 (data context "POST" (target context queue "/dead/purge") nil))]
    (say context result (str "Purged " (tables/amount (:purged result) "dead letter") "."))))
