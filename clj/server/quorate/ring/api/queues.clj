(ns quorate.ring.api.queues
  "Requests about a queue as a whole."
  (:require [quorate.impl.futures :refer [then]]
            [quorate.queues :as queues]
            [quorate.ring.api.catalog :as catalog]
            [quorate.ring.api.handles :as handles]
            [quorate.ring.store :as store]
            [quorate.spi.inspection :as inspection]))

(set! *warn-on-reflection* true)

(defn open
  "A future of `context` with the `:handle` of the queue that it names."
  [{:keys [store name] :as context} _]
  (then (store/queue store name) #(assoc context :handle %)))

(defn counts
  "Counts the jobs. It ignores the query."
  [{:keys [handle]} _]
  (handles/read-json handle deref))

(defn stats
  "Shows the backlog and the workers."
  [{:keys [handle] :as context} _]
  (handles/read-json handle #(catalog/details context :queues inspection/summary (:name %))))

(defn configure!
  "Changes the stored options."
  [context request]
  (handles/configure! context request #{"attempts" "retry_ms" "retry_max_ms" "retry_jitter" "concurrency" "paused"
                                        "limit" "dead" "dead_edn" "default_attempts"}))

(defn pause!
  "Stops the delivery of jobs."
  [{:keys [handle]} _]
  (then (queues/pause! handle) (constantly handles/no-content)))

(defn resume!
  "Ends a pause, if there is one."
  [{:keys [handle]} _]
  (then (queues/resume! handle) (constantly handles/no-content)))

(defn delete!
  "Deletes the queue."
  [{:keys [handle]} _]
  (handles/found (queues/delete! handle) "There is no such queue."))
