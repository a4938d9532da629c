(ns quorate.impl.queues.queue
  "Queue handles, and the commands that do not involve a consumer. Functions take a handle's `:inside`; see
  [[layout/target]]. `quorate.queues` documents them."
  (:require [clojure.tools.logging :as log]
            [quorate.impl.codec :as codec]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.data.transaction :as transaction]
            [quorate.impl.futures :as futures]
            [quorate.impl.node.cluster-version :as cluster-version]
            [quorate.impl.printing :as printing]
            [quorate.impl.queues.append :as append]
            [quorate.impl.queues.catalog :as catalog]
            [quorate.impl.queues.compat :as compat]
            [quorate.impl.queues.dead-letters :as dead-letters]
            [quorate.impl.queues.entries :as entries]
            [quorate.impl.queues.handles :as handles]
            [quorate.impl.queues.inspection :as inspection]
            [quorate.impl.queues.layout :as layout]
            [quorate.impl.queues.notes :as notes]
            [quorate.impl.queues.notifier :as notifier]
            [quorate.impl.queues.ops :as ops]
            [quorate.impl.queues.unnamed-options :as unnamed-options]
            [quorate.impl.reloadable :refer [defrecord-once]])
  (:import (clojure.lang IDeref)
           (quorate.impl Answer)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(defrecord-once Queue [name inside]
  IDeref
  (deref [_] (inspection/statistics inside)))

(printing/print-as! Queue #(str "quorate.queues/Queue " (pr-str (:name %))))

(defn queue? [x]
  (instance? Queue x))

(defn handle [queue]
  (->Queue (:name queue) queue))

(defn- dead-letter-loop
  "A message if `opts` make `queue` its own dead-letter queue."
  [queue {:keys [dead]}]
  (when (and (some? dead) (= (:id queue) (:id (layout/sibling queue dead))))
    (str "Using the queue " (pr-str (:name queue)) " as its own dead-letter queue redelivers failed jobs forever."
         " Choose another queue for :dead.")))

(defn open
  "A new handle; programs use `quorate.impl.queues.opening`."
  [rt queue-name timeout-ms opts]
  (let [queue (layout/target rt queue-name timeout-ms opts)]
    ;; Only a warning, because 0.3.0 accepted it.
    (some-> (dead-letter-loop queue opts) log/warn)
    (cluster-version/await-known! rt 2 timeout-ms)
    (catalog/open!! queue opts nil)
    (handle (cond-> queue
              (compat/needed? queue) (assoc :known-options (atom (inspection/local-options queue))
                                            :opened-at-version-1? true)))))

(defn configure! ^Answer [queue changes]
  (when-let [message (dead-letter-loop queue changes)]
    (throw (errors/error :raft/invalid message {:key :dead})))
  (unnamed-options/named! queue changes)
  (futures/then (catalog/configure! queue (cond-> changes (contains? changes :paused?) (update :paused? #(when % true)))
                                    nil)
                (fn [stored]
                  (some-> (:known-options queue) (reset! stored))
                  (layout/with-defaults queue stored))))

(defn pause!
  "Like a put, this creates a missing queue with the handle's options."
  ^Answer [queue]
  (cluster-version/require! (:rt queue) 3 "Pausing a queue")
  (futures/then (configure! (assoc queue :initial-options (:options queue)) {:paused? true}) (constantly true)))

(defn resume! ^Answer [queue]
  (cluster-version/require! (:rt queue) 3 "Resuming a queue")
  (futures/then (catalog/options! queue :linearizable)
                #(if (:paused? %)
                   (futures/then (configure! queue {:paused? nil}) (constantly true))
                   true)))

;; ---------------------------------------------------------------------------------------------------- enqueuing

(defn- watch-capacity! [{:keys [rt held]} notify]
  (let [watch (notifier/register! rt held true notify)]
    #(notifier/remove! rt watch)))

(defn enqueue!
  "Returns a future of `(view {:id :status})`, or nil in a transaction."
  ^Answer [{:keys [rt name types timeout-ms] :as queue} x {:keys [at replace? successor?] :as opts} view]
  (when (and successor? (not (contains? opts :id)))
    (throw (errors/error :raft/invalid ":successor? needs the :id of the job to follow." {:key :successor?})))
  (when (and replace? (not (contains? opts :id)))
    (throw (errors/error :raft/invalid ":replace? needs the :id of the job to replace." {:key :replace?})))
  (when (or successor? (some? (:key opts)))
    (cluster-version/require! rt 3 (if successor? "A job with :successor?" "A job with :key")))
  (when (or at replace?)
    (cluster-version/require! rt 2 (if at "A job with :at" "Replacing a job")))
  (let [value   (codec/encode types x)
        keyed?  (some? (:key opts))
        result  (fn [status outcome] (view {:id (:id opts (:revision outcome)), :status status}))
        request {:while      (:while opts)
                 :subscribe! #(watch-capacity! queue %)
                 :why-full   #(append/full "queue" name (select-keys (inspection/local-options queue) [:limit]))}]
    (if (and (not (or at replace? successor? keyed?)) (compat/needed? queue))
      (compat/enqueue! queue value timeout-ms opts request result)
      (append/add! queue timeout-ms
                   (-> request
                       (assoc :writes [(ops/enqueue queue value opts)])
                       (assoc :result #(result (nth [:added :duplicate :replaced :successor] (ops/number %)) %)))))))

(defn postponement
  "The options of release! that postpone a job. They are checked here, before the job starts to be settled."
  [queue {:keys [delay-ms at] :as opts}]
  (ops/check-due! opts)
  (when (or at (pos-int? delay-ms))
    (cluster-version/require! (:rt queue) 3 "Postponing a job")
    (select-keys opts [:delay-ms :at])))

;; ----------------------------------------------------------------------------------------------- administration

(defn- change-job!
  "A future of whether the job was in one of `states` before `write`, or nil in a transaction."
  [{:keys [rt timeout-ms]} operation write grant states]
  (if-let [t (transaction/running-here)]
    (entries/join! t rt grant {:writes [write]})
    (futures/then (entries/submit! rt operation [] [write] timeout-ms grant)
                  #(contains? states (nth [nil :ready :delayed :held] (ops/number %))))))

(defn cancel! ^Answer [queue id opts]
  (cluster-version/require! (:rt queue) 2 "Cancelling a job")
  (change-job! queue :cancel (ops/cancel queue (entries/element-bytes id) (layout/generated-place id))
               (:while opts) #{:ready :delayed :held}))

(defn reschedule! ^Answer [queue id opts]
  (when-not (or (:at opts) (:delay-ms opts))
    (throw (errors/error :raft/invalid "reschedule! needs :at or :delay-ms; :delay-ms 0 makes the job ready at once."
                         {:key :at})))
  (cluster-version/require! (:rt queue) 2 "Rescheduling a job")
  (change-job! queue :reschedule (ops/reschedule queue (entries/element-bytes id) (layout/generated-place id) opts)
               (:while opts) #{:ready :delayed}))

(defn purge! ^Answer [queue opts]
  (cluster-version/require! (:rt queue) 2 "Purging a queue")
  (catalog/remove-all! queue :purge (ops/purge queue) (:while opts)))

(defn delete! ^Answer [queue]
  (cluster-version/require! (:rt queue) 2 "Deleting a queue")
  (futures/then (inspection/exists! queue)
                (fn [existed?]
                  (-> (catalog/remove-all! queue :delete (ops/delete queue))
                      (futures/then (fn [_] (dead-letters/delete-default! queue)))
                      ;; Dead letters may have failed in turn.
                      (futures/then #(some-> % dead-letters/delete-default!))
                      (futures/then (fn [_]
                                      (notes/remove! queue)
                                      (handles/deleted! queue)
                                      existed?))))))
