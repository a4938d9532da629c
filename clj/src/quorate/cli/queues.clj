(ns quorate.cli.queues
  "Commands for queues and their dead letters."
  (:require [quorate.cli.arguments :as arguments]
            [quorate.cli.requests :as requests :refer [ask data]]
            [quorate.cli.tables :as tables]
            [quorate.tools.answers :refer [say stop]]
            [quorate.tools.http :as http]))

(set! *warn-on-reflection* true)

(defn- target [{:keys [keyspace]} queue path & {:as parameters}]
  (http/target (requests/named "/_queues" queue path) (assoc parameters :keys keyspace)))

(defn- summaries [{:keys [keyspace]} queues]
  (concat (tables/columns ["QUEUE" #(tables/key-text keyspace (:name %) nil), "JOBS" :count, "READY" :ready
                           "DELAYED" :delayed, "HELD" :held, "DEAD" :dead
                           "OLDEST" #(some-> (:oldest-age-ms %) tables/duration), "WORKERS" :workers]
                          queues)
          (tables/capped queues)))

(defn list-queues [context _]
  (requests/show-pages context "/_queues" {:details true} #(summaries context (:details %))))

(defn show [context [queue]]
  (let [stats   (assoc (data context (target context queue "/stats")) :name queue)
        options (data context (target context queue "/options"))]
    (apply say context (assoc stats :options options) (concat (summaries context [stats]) (tables/options options)))))

(defn put [{:keys [options] :as context} [queue value]]
  (let [id     (options "--id")
        target (target context queue "" :id id, :at (options "--at"), :delay (arguments/whole context "--delay" 0 nil))
        answer (ask context "POST" target (arguments/upload context value))
        status ((:header answer) "Job-Status")]
    (say context {(if id :id :ref) (http/text answer), :status status}
         (str (tables/stored (http/text answer) nil) (when (= "duplicate" status) " (already queued)")))))

(defn- list-jobs [context queue path parameters columns]
  (requests/show-pages context (requests/named "/_queues" queue path) (assoc parameters :limit 1000)
                       #(tables/columns columns (:jobs %))))

(defn jobs [context [queue]]
  (list-jobs context queue "/jobs" {:state (arguments/choice context "--state" ["ready" "delayed" "held"])}
             ["REF" :ref, "ID" #(tables/stored (:id %) nil), "STATE" :state, "ATTEMPTS" :attempts
              "DUE" #(or (:at %) (some-> (:due-in-ms %) tables/duration))
              "VALUE" (comp tables/excerpt tables/payload)]))

(defn cancel [{{id "--id", ref "--ref"} :options, :as context} [queue]]
  (when (= (nil? id) (nil? ref))
    (stop 2 "Specify either --id or --ref; see quorate queues jobs."))
  (ask context "POST" (target context queue "/cancel" :id id, :ref ref))
  (say context {:cancelled (or id ref)}))

(defn purge [context [queue]]
  (let [result (data context "POST" (target context queue "/purge") nil)]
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

(defn dead-letters [context [queue]]
  (list-jobs context queue "/dead" nil
             ["REF" :ref, "QUEUE" :queue, "ATTEMPTS" (comp :attempts :job), "REASON" (comp tables/excerpt :reason)
              "VALUE" #(tables/excerpt (tables/payload (:job % %)))]))

(defn retry-dead [{{ref "--ref"} :options, :as context} [queue]]
  (let [result (data context "POST" (target context queue "/dead/retry" :ref ref) nil)]
    (when (and ref (= 0 (:retried result)))
      (stop 1 "Dead letter " ref " is missing or held, or its job's id is in use; see quorate dead list."))
    (say context result (str "Requeued " (tables/amount (:retried result) "job") "."))))

(defn purge-dead [{{ref "--ref"} :options, :as context} [queue]]
  (let [result (if ref
                 (do (ask context "POST" (target context queue "/dead/cancel" :ref ref))
                     {:purged 1})
                 (data context "POST" (target context queue "/dead/purge") nil))]
    (say context result (str "Purged " (tables/amount (:purged result) "dead letter") "."))))
