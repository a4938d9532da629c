(ns quorate.ring.app
  "Assembles the handler with its threads, metrics and access control, for standalone and embedded servers alike."
  (:require [clojure.tools.logging :as log]
            [quorate.impl.futures :refer [daemon-threads]]
            [quorate.ring.access :as access]
            [quorate.ring.access.sites :as sites]
            [quorate.ring.cluster :as cluster]
            [quorate.ring.handler :as handler]
            [quorate.ring.http.long-polls :as long-polls]
            [quorate.ring.kv-store :as kv-store]
            [quorate.ring.monitoring.attention-log :as attention-log]
            [quorate.ring.monitoring.metrics :as metrics]
            [quorate.ring.monitoring.trends :as trends]
            [quorate.ring.store :as store])
  (:import (java.io File)
           (java.util.concurrent ArrayBlockingQueue BlockingQueue RejectedExecutionHandler SynchronousQueue
                                 ThreadPoolExecutor TimeUnit)))

(set! *warn-on-reflection* true)

(def ^:private threads "For requests that may take a while, such as listings and pages." 16)
(def ^:private probe-threads 2)

(defn- executor
  "Has room for a task from each connection and long poll in its queue. If tasks may block on a client, as in other
  Ring adapters, it has two threads per connection instead. When it is full or shut down, the caller runs the task, so
  every request ends."
  ^ThreadPoolExecutor [threads thread-name connections-max blocking-io?]
  (let [room                 (* (if blocking-io? 2 4) (long connections-max))
        ^BlockingQueue queue (if blocking-io? (SynchronousQueue.) (ArrayBlockingQueue. room))]
    (doto (ThreadPoolExecutor. (int threads) (int (if blocking-io? room threads)) 30 TimeUnit/SECONDS queue
                               (daemon-threads thread-name)
                               (reify RejectedExecutionHandler (rejectedExecution [_ task _] (.run task))))
      (.allowCoreThreadTimeOut true))))

(defn- disk
  "The space on the data directory's disk; nil if it is unknown."
  [^String data-dir]
  (let [directory (File. data-dir)
        total     (.getTotalSpace directory)]
    (when (pos? total)
      {:free-bytes (.getUsableSpace directory), :total-bytes total})))

(defn start
  "Returns the asynchronous `:handler` and two functions: call `:drain` before the HTTP server stops, and `:stop` after.
  `config` is like that of `quorate.ring.config/from-env`, plus the handler's `:anybody?`, `:operations-only?` and
  `:waiting-for`. `(store-now)` is nil until the store opens."
  [{:keys [http data-dir] :as config} client store-now]
  (when-let [warning (access/token-warning (:admin-token config))]
    (log/warn warning))
  (let [registry (metrics/registry)
        polls    (long-polls/registry)
        samples  (trends/start registry store-now)
        unwatch  (attention-log/start store-now)
        pool     (executor threads "answers" (:connections-max http) (:blocking-io? config))
        probes   (executor probe-threads "probes" (:connections-max http) (:blocking-io? config))
        status   #(some-> (store-now) store/status (assoc :disk (disk data-dir)))]
    {:handler (handler/handler
               (merge (kv-store/access-options store-now config)
                      (select-keys config [:anybody? :embedded? :allow-local? :operations-only? :waiting-for
                                           :command-timeout-ms :tls])
                      (select-keys http [:body-bytes-max :body-ms])
                      {:store-now store-now
                       :server-name   (:name config)
                       :audit-writes? (some :audit-writes? [config (:tuning config)])
                       :members   #(cluster/members client config (status) (kv-store/member-reports (store-now)))
                       :report    #(cluster/own-report config (status))
                       :registry  registry
                       :trends    (:trends samples)
                       :anonymous-typed (if (:embedded? config) :all :loopback)
                       :sites     (sites/allowed config)
                       :polls     polls
                       :executor  pool
                       :probe-executor probes}))
     :drain   #(long-polls/end! polls)
     :stop    (fn []
                ((:stop samples))
                (unwatch)
                (.shutdown pool)
                (.shutdown probes))}))
