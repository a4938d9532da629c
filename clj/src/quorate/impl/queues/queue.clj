(ns quorate.impl.queues.queue
  "Opening and inspecting queues, and enqueuing jobs."
  (:require [quorate.impl.codec :as codec]
            [quorate.impl.codec.kv-op :as kv-op]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.data.encoded :as encoded]
            [quorate.impl.data.transaction :as transaction]
            [quorate.impl.queues.append :as append]
            [quorate.impl.queues.backpressure :as backpressure]
            [quorate.impl.queues.dispatcher :as dispatcher]
            [quorate.impl.queues.entries :as entries]
            [quorate.impl.queues.notifier :as notifier]
            [quorate.impl.reloadable :refer [defrecord-once]])
  (:import (clojure.lang IDeref)
           (java.io Writer)
           (quorate.impl Answer)))

(set! *warn-on-reflection* true)

(def ^:private ^:const read-timeout-ms "Timeout for reads from the local replica." 10000)
(def ^:private id-marker "The value stored under a deduplication id." (codec/encode true))

;; --------------------------------------------------------------------------------------------------- statistics

(defn- count-below [rt prefix]
  (entries/ask! rt (kv-op/count-request encoded/coder (:local wire/consistencies) prefix) read-timeout-ms
                kv-op/count-answer))

(defn- oldest
  "The revision of the first ready job, or nil."
  [{:keys [rt ready]}]
  (when-let [found (first (:entries @(entries/scan! rt ready nil 1 true read-timeout-ms)))]
    (first (entries/position-of (:key found) ready))))

(defn state
  "See [[quorate.queues/queue]]."
  [{:keys [rt whole held dead-whole limit] :as queue}]
  (let [total @(entries/total! rt :local whole read-timeout-ms)
        held  (count-below rt held)
        dead  (count-below rt dead-whole)]
    (cond-> {:count (:count total), :bytes (:bytes total), :oldest (oldest queue), :held @held, :dead @dead}
      limit (assoc :limit limit))))

(defrecord-once Queue [name inside]
  IDeref
  (deref [_] (state inside)))

(defmethod print-method Queue [{:keys [name]} ^Writer out]
  (.write out (str "#<quorate.queues/Queue " (pr-str name) ">")))

;; ------------------------------------------------------------------------------------------------------ opening

(defn- part ^bytes [queue-name part-name]
  (entries/prefix-bytes [:quorate.queues/queue queue-name part-name]))

(defn- whole ^bytes [queue-name]
  (entries/prefix-bytes [:quorate.queues/queue queue-name]))

(defn queue
  "See [[quorate.queues/queue]]. `timeout-ms` applies to the queue's commands."
  [rt queue-name timeout-ms
   {:keys [limit attempts retry-ms dead] :or {attempts 5, retry-ms 1000, dead [queue-name :dead]}}]
  (let [held   (part queue-name :held)
        inside {:rt           rt
                :name         queue-name
                :timeout-ms   timeout-ms
                :types        (codec/types (:config rt))
                :limit        limit
                :attempts     attempts
                :retry-ms     retry-ms
                :whole        (whole queue-name)
                :ready        (part queue-name :ready)
                :held         held
                :later        (part queue-name :later)
                :dead-whole   (whole dead)
                :dead-ready   (part dead :ready)
                :backpressure (backpressure/backpressure rt (fn [notify]
                                                              (let [watch (notifier/register! rt held true notify)]
                                                                (fn [] (notifier/remove! rt watch)))))}]
    (transaction/check-outside "Opening a queue")
    (entries/declare!! rt (:whole inside) timeout-ms)
    (->Queue queue-name (assoc inside :dispatcher (dispatcher/dispatcher inside)))))

;; ------------------------------------------------------------------------------------------------------ putting

(defn- limits
  "Guards that hold while one more job fits."
  [{:keys [whole limit]}]
  (for [[measure most] limit]
    [:at-most whole measure (dec (long most))]))

(defn- there? [{:keys [rt]} k]
  (some? @(entries/ask! rt (kv-op/get-request encoded/coder (:local wire/consistencies) k) read-timeout-ms
                        (fn [payload] (kv-op/get-answer encoded/coder payload)))))

(defn put!
  "See [[quorate.queues/put!]]."
  ^Answer [{{:keys [rt name types ready later backpressure] :as queue} :inside} x timeout-ms
           {:keys [delay-ms id] :as opts}]
  (let [id?    (contains? opts :id)
        id-key (when id? (entries/key-bytes [:quorate.queues/id name id]))
        append [:append ready (codec/encode types x)
                (cond-> {}
                  id?      (assoc :end (entries/key-suffix [id]))
                  delay-ms (assoc :ttl-ms delay-ms, :aside later))]]
    (append/add! rt backpressure timeout-ms
                 {:writes   (if id? [append [:put id-key id-marker]] [append])
                  :limits   (fn [] (limits queue))
                  :check    (when id? [[:absent id-key] (constantly id)])
                  :there?   (fn [] (there? queue id-key))
                  :result   (if id? (constantly id) :revision)
                  :why-full (fn [] (append/full "queue" name {:limit (:limit queue)}))})))
