(ns quorate.impl.logs.usage
  "Tells operators how full logs are. The metric is computed when it is scraped, and the warning is checked shortly
  after appends, so idle logs cost nothing."
  (:require [clojure.string :as str]
            [clojure.tools.logging :as logging]
            [quorate.impl.codec :as codec]
            [quorate.impl.codec.queue-keys :as queue-keys]
            [quorate.impl.logs.reads :as reads]
            [quorate.impl.node :as node]
            [quorate.impl.queues.opening.notes :as notes]
            [quorate.impl.queues.storage.catalog :as catalog]
            [quorate.impl.queues.storage.entries :as entries]
            [quorate.impl.threads.background :as background])
  (:import (clojure.lang ExceptionInfo)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const check-ms "The delay between an append and the check for a warning." 1000)
(def ^:private ^:const warn-ratio 0.8)

(defn- used-ratio ^double [log]
  (if-let [limit (:limit (reads/options log))]
    (let [{:keys [appended settled]} @(reads/backlog! log)]
      (double (reduce max 0.0 (for [[what most] limit
                                    :let [measure (reads/limit-measures what)]]
                                (/ (- (long (measure appended)) (long (measure settled))) (double most))))))
    0.0))

(defn- label [log-name]
  (str "log=\""
       (str/escape (if (string? log-name) log-name (pr-str log-name)) {\\ "\\\\", \" "\\\"", \newline "\\n"})
       "\""))

(def ^:dynamic *visible?* "Whether the current scrape may see the log with a given name." any?)

(defn- samples [rt]
  (try
    (into (sorted-map)
          (for [[log-name flat] @(entries/children! rt (entries/prefix-bytes (queue-keys/options :log)))
                :when (*visible?* log-name)
                :when (some (codec/decode flat) [:limit-count :limit-bytes :limit-heft])]
            [(label log-name) (used-ratio (catalog/target rt :log log-name entries/local-timeout-ms))]))
    ;; The other metrics matter most when the store cannot be read.
    (catch ExceptionInfo e
      (logging/warn (str "Omitting quorate_log_used_ratio from the metrics: " (ex-message e))))))

(def ^:private metric ["quorate_log_used_ratio" "Fraction of its limit that a quorate.queues log uses."])

(defn export!
  "Adds the usage of all logs with a limit to the node's metrics. Idempotent."
  [{:keys [gauges] :as rt}]
  (when-not (contains? @gauges metric)
    (swap! gauges assoc metric #(samples rt))))

(defn- check! [log]
  (try
    (let [used (used-ratio log)]
      (if (< used warn-ratio)
        (notes/remove! log :nearly-full)
        (when (notes/add! log :nearly-full)
          (logging/warn (str "The log " (pr-str (:name log)) " has used " (long (* 100 used))
                             " % of its limit. At 100 %, appends block until its slowest reader catches up.")))))
    (catch ExceptionInfo e
      (logging/debug e "Failed to check a log's usage; the next append checks again."))))

(defn appended!
  "Warns soon if `log` has become nearly full. One timer serves all logs."
  [{:keys [rt] :as log}]
  (when (and (notes/add! log :appended) (notes/add! {:rt rt} :check-scheduled))
    (background/later! rt check-ms
                       (fn []
                         (notes/remove! {:rt rt} :check-scheduled)
                         (doseq [log-name (notes/take-names! rt :appended)
                                 :while (not (node/closed? rt))]
                           (check! (catalog/target rt :log log-name entries/local-timeout-ms)))))))
