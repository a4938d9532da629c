(ns quorate.impl.queues.producing.backpressure
  "Parks writes to a full queue or log, and retries them when capacity may have been freed. Only the cluster decides
  whether a write fits. One write is also retried periodically, which covers rare causes such as a raised limit."
  (:require [quorate.impl.codec.errors :as errors]
            [quorate.impl.node :as node]
            [quorate.impl.queues.active :as active]
            [quorate.impl.threads.background :as background]
            [quorate.impl.threads.task-queues :as task-queues])
  (:import (java.util LinkedHashSet)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const waiting-max "Maximum parked writes per queue or log in this process." 65536)
(def ^:private ^:const batch-size "Writes retried per notification." 64)
(def ^:private ^:const probe-ms "Interval of the periodic retry." 500)

;; The parked writes of one target: `:waiting` holds retry functions, and its monitor also guards `:state`, which has
;; `:unsubscribe!`, the last `:signal` and `:ended?`.

(defn- lookup [{:keys [rt id]}]
  (active/lookup rt [::parked id]))

(defn- retry-next! [{:keys [^LinkedHashSet waiting state]} n]
  (run! (fn [retry] (retry))
        (locking waiting
          (swap! state assoc :signal (Object.))
          (let [batch (into [] (take n) waiting)]
            (run! #(.remove waiting %) batch)
            batch))))

(defn- signal! [parked n]
  (task-queues/offer! (:lane parked) #(retry-next! parked n)))

(defn- create [rt]
  (let [parked {:waiting (LinkedHashSet.), :state (atom {:signal (Object.)}), :lane (task-queues/lane (:pool rt))}]
    (assoc parked :close! #(retry-next! parked waiting-max))))

(defn- end! [{:keys [rt id]} {:keys [state]}]
  (active/remove! rt [::parked id])
  (when-let [unsubscribe! (:unsubscribe! (swap! state assoc :ended? true))]
    (unsubscribe!)))

(defn- probe-later! [{:keys [rt] :as target} {:keys [^LinkedHashSet waiting] :as parked}]
  (background/later! rt probe-ms
                     #(locking waiting
                        (cond
                          (.isEmpty waiting)      (end! target parked)
                          (not (node/closed? rt)) (do (signal! parked 1)
                                                      (probe-later! target parked))))))

(defn- start! [target parked subscribe!]
  (try
    (swap! (:state parked) assoc :signal (Object.), :unsubscribe! (subscribe! #(signal! parked batch-size)))
    (probe-later! target parked)
    (catch Throwable t
      (end! target parked)
      (throw t))))

(defn seen
  "Identifies the last signal. Read it before an attempt and pass it to [[wait!]]."
  [target]
  (some-> (lookup target) :state deref :signal))

(defn wait!
  "Calls `retry` once there may be capacity or the node has closed; immediately if there has been a signal since
  `seen-before`. `(subscribe! notify)` must arrange for `notify` to be called when capacity is freed, and return a
  function that unsubscribes. Throws ex-info `:raft/overloaded` or `:raft/shutdown`."
  [{:keys [rt id] :as target} subscribe! seen-before retry]
  (let [{:keys [^LinkedHashSet waiting state] :as parked} (active/intern! rt [::parked id] #(create rt))]
    (when-not (locking waiting
                (let [{:keys [unsubscribe! signal ended?]} @state]
                  (cond
                    (node/closed? rt)         (throw (node/closed-error rt))
                    ended?                    false
                    (nil? unsubscribe!)       (do (start! target parked subscribe!) false)
                    (not= signal seen-before) false
                    (< (.size waiting) waiting-max) (do (.add waiting retry) true)
                    :else (throw (errors/error :raft/overloaded
                                               (str waiting-max " writes are already waiting for capacity. "
                                                    "Wait for some to finish, then retry.")
                                               {:limit waiting-max})))))
      (retry))))

(defn leave!
  "Unparks a finished write. If it `fitted?`, others may fit too."
  [target retry fitted?]
  (when-let [{:keys [^LinkedHashSet waiting] :as parked} (lookup target)]
    (locking waiting
      (.remove waiting retry))
    (when fitted?
      (signal! parked 2))))
