(ns quorate.impl.queues.backpressure
  "Parks writes to a full queue or log, and retries a batch of them when capacity may have been freed. Only the cluster
  decides whether a write fits."
  (:require [quorate.impl.codec.errors :as errors]
            [quorate.impl.reloadable :refer [deftype-once]]
            [quorate.impl.threads.task-queues :as task-queues])
  (:import (java.util LinkedHashSet)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const waiting-max "Maximum parked writes per queue or log in this process." 65536)
(def ^:private ^:const batch-size "Writes retried per signal." 64)

;; `waiting` holds retry functions. The atom `state` has `:unsubscribe!` while subscribed, a count of `:signals`, and
;; `:closed?`. Both are guarded by this object's monitor.
(deftype-once Backpressure [^LinkedHashSet waiting state subscribe! lane])

(defn- close!
  "Retries all parked writes after the node has closed, so that they fail."
  [^Backpressure backpressure]
  (run! (fn [retry] (retry))
        (locking backpressure
          (swap! (.-state backpressure) assoc :closed? true)
          (vec (.toArray ^LinkedHashSet (.-waiting backpressure))))))

(defn backpressure
  "`(subscribe! notify)` must arrange for `notify` to be called when capacity is freed, and return a function that
  unsubscribes."
  [rt subscribe!]
  (let [backpressure (Backpressure. (LinkedHashSet.) (atom {:signals 0}) subscribe! (task-queues/lane (:pool rt)))]
    (swap! (:at-close rt) conj (fn [] (close! backpressure)))
    backpressure))

(defn seen
  "The signal count. Read it before an attempt and pass it to [[wait!]]."
  [^Backpressure backpressure]
  (:signals @(.-state backpressure)))

(defn- next-batch!
  "Dequeues the next writes to retry, and unsubscribes if there are none."
  [^Backpressure backpressure]
  (locking backpressure
    (let [^LinkedHashSet waiting (.-waiting backpressure)
          {:keys [unsubscribe!]}   (swap! (.-state backpressure) update :signals inc)]
      (when (and unsubscribe! (.isEmpty waiting))
        (swap! (.-state backpressure) dissoc :unsubscribe!)
        (unsubscribe!))
      (let [found (into [] (take batch-size) waiting)]
        (run! #(.remove waiting %) found)
        found))))

(defn signal!
  "Signals that capacity may have been freed."
  [^Backpressure backpressure]
  (task-queues/offer! (.-lane backpressure) (fn [] (run! (fn [retry] (retry)) (next-batch! backpressure)))))

(defn wait!
  "Calls `retry` once there may be capacity, immediately if there has been a signal since `seen-before`. Throws ex-info
  `:raft/overloaded`."
  [^Backpressure backpressure seen-before retry]
  (let [now? (locking backpressure
               (let [{:keys [unsubscribe! signals closed?]} @(.-state backpressure)]
                 (cond
                   closed?
                   true

                   (nil? unsubscribe!)
                   (swap! (.-state backpressure) assoc :unsubscribe!
                          ((.-subscribe! backpressure) (fn [] (signal! backpressure))))

                   (not= signals seen-before)
                   true

                   (>= (.size ^LinkedHashSet (.-waiting backpressure)) (long waiting-max))
                   (throw (errors/error :raft/overloaded
                                        (str waiting-max
                                             " writes are already waiting for capacity. "
                                             "Wait for some to finish, then retry.")
                                        {:limit waiting-max}))

                   :else
                   (do (.add ^LinkedHashSet (.-waiting backpressure) retry)
                       false))))]
    (when now?
      (retry))))

(defn leave!
  "Unparks an abandoned write, so that it does not use up a retry slot."
  [^Backpressure backpressure retry]
  (locking backpressure
    (.remove ^LinkedHashSet (.-waiting backpressure) retry)))
