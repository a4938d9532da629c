(ns quorate.impl.queues.queue
  "Queue handles, and the commands that do not involve a consumer. Functions take a handle's `:inside`; see
  [[layout/target]]. `quorate.queues` documents them."
  (:require [quorate.impl.codec :as codec]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.data.transaction :as transaction]
            [quorate.impl.futures :as futures]
            [quorate.impl.printing :as printing]
            [quorate.impl.queues.managing.dead-letters :as dead-letters]
            [quorate.impl.queues.managing.inspection :as inspection]
            [quorate.impl.queues.opening.handles :as handles]
            [quorate.impl.queues.opening.notes :as notes]
            [quorate.impl.queues.opening.settings :as settings]
            [quorate.impl.queues.producing.append :as append]
            [quorate.impl.queues.provisional :as provisional]
            [quorate.impl.queues.storage.catalog :as catalog]
            [quorate.impl.queues.storage.entries :as entries]
            [quorate.impl.queues.storage.layout :as layout]
            [quorate.impl.queues.storage.notifier :as notifier]
            [quorate.impl.queues.storage.ops :as ops]
            [quorate.impl.reloadable :refer [defrecord-once]]
            [quorate.impl.threads.scopes :as scopes])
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

(defn- check-dead-letter-queue [queue {:keys [dead]}]
  (when (and (some? dead) (= (:id queue) (:id (layout/sibling queue dead))))
    (throw (errors/error :raft/invalid
                         (str "Using the queue " (pr-str (:name queue)) " as its own dead-letter queue redelivers"
                              " failed jobs forever. Choose another queue for :dead.")
                         {:key :dead}))))

(defn open
  "A new handle; programs use `quorate.impl.queues.opening`."
  [rt queue-name timeout-ms opts]
  (let [queue (layout/target rt queue-name timeout-ms opts)]
    (check-dead-letter-queue queue opts)
    (catalog/open!! queue opts nil)
    (handle queue)))

(defn configure! ^Answer [queue changes]
  (check-dead-letter-queue queue changes)
  (settings/named! queue changes)
  (futures/then (catalog/configure! queue (cond-> changes (contains? changes :paused?) (update :paused? #(when % true)))
                                    nil)
                #(layout/with-defaults queue %)))

(defn pause!
  "Like a put, this creates a missing queue with the handle's options."
  ^Answer [queue]
  (futures/then (configure! (assoc queue :initial-options (:options queue)) {:paused? true}) (constantly true)))

(defn resume! ^Answer [queue]
  (futures/then (catalog/options! queue :linearizable)
                #(if (:paused? %)
                   (futures/then (configure! queue {:paused? nil}) (constantly true))
                   true)))

;; ---------------------------------------------------------------------------------------------------- enqueuing

(defn- watch-capacity! [{:keys [rt held]} notify]
  (let [watch (notifier/register! rt held true notify)]
    #(notifier/remove! rt watch)))

(defn- check-identity
  "An unset variable would give unrelated jobs the same id or ordering key."
  [opts k what]
  (when (= "" (get opts k))
    (throw (errors/error :raft/invalid (str "A job's " what " must not be empty; omit it for a job that has none.")
                         {:key k}))))

(defn- append!
  "A future of `(view {:id :status} revision)`. The command also has `more-writes`."
  ^Answer [{:keys [name timeout-ms] :as queue} value opts more-writes view]
  (append/add! queue timeout-ms
               {:writes     (into [(ops/enqueue queue value opts)] more-writes)
                :result     #(view {:id     (:id opts (:revision %))
                                    :status (nth [:added :duplicate :replaced :successor] (ops/number %))}
                                   (:revision %))
                :while      (:while opts)
                :subscribe! #(watch-capacity! queue %)
                :why-full   #(append/full "queue" name (select-keys (inspection/local-options queue) [:limit]))}))

(defn enqueue!
  "Returns the program's future of `(view {:id :status})`, or nil in a transaction."
  ^Answer [{:keys [types] :as queue} x {:keys [id replace? successor?] :as opts} view]
  (check-identity opts :id "id")
  (check-identity opts :key "ordering key")
  (when (and successor? (nil? id))
    (throw (errors/error :raft/invalid ":successor? needs the :id of the job to follow." {:key :successor?})))
  (when (and replace? (nil? id))
    (throw (errors/error :raft/invalid ":replace? needs the :id of the job to replace." {:key :replace?})))
  (let [value (codec/encode types x)
        opts  (cond-> opts (nil? id) (dissoc :id))]
    (if-let [outer (provisional/outer-transaction)]
      (provisional/put! outer queue opts (partial append! queue value) view)
      (let [enqueue! (fn [f] (append! queue value opts nil (fn [offer _] (f offer))))]
        ;; A transaction of Quorate's own has no future yet.
        (scopes/begun! (if (transaction/running-here)
                         (enqueue! view)
                         (provisional/put-outside! queue opts enqueue! view)))))))

(defn postponement
  "The options of release! that postpone a job. They are checked here, before the job starts to be settled."
  [{:keys [delay-ms at] :as opts}]
  (ops/check-due! opts)
  (when (or at (pos-int? delay-ms))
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
  (change-job! queue :cancel (ops/cancel queue (entries/element-bytes id) (layout/generated-place id))
               (:while opts) #{:ready :delayed :held}))

(defn reschedule! ^Answer [queue id opts]
  (when-not (or (:at opts) (:delay-ms opts))
    (throw (errors/error :raft/invalid "reschedule! needs :at or :delay-ms; :delay-ms 0 makes the job ready at once."
                         {:key :at})))
  (change-job! queue :reschedule (ops/reschedule queue (entries/element-bytes id) (layout/generated-place id) opts)
               (:while opts) #{:ready :delayed}))

(defn purge! ^Answer [queue opts]
  (catalog/remove-all! queue :purge (ops/purge queue) (:while opts)))

(defn delete! ^Answer [queue]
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
