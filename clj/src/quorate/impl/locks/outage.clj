(ns quorate.impl.locks.outage
  "Keeps lock operations from waiting for a cluster that cannot answer."
  (:require [quorate.impl.node :as node]
            [quorate.impl.threads.interrupts :as interrupts]))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def brief-ms "The longest wait for a release to commit." 1000)

(def ^:private ^:const slice-ms "How often that wait checks for a leader." 100)
(def ^:private ^:const failover-ns "A shorter time without a leader counts as a failover, not an outage." 2000000000)

(defn leader?
  "True if this process is in contact with a leader. The last event is cheaper to read than the status, but may lag."
  [rt]
  (and (not (node/closed? rt))
       (some? (or (:leader @(:leadership rt)) (:leader (node/status rt))))))

(defn outage?
  "True if this process has had no leader for two seconds. One that is still starting counts from `began-ns`."
  [rt began-ns]
  (and (nil? (:leader @(:leadership rt)))
       (<= failover-ns (- (System/nanoTime) (long (or @(:leader-lost-ns rt) began-ns))))
       (not (leader? rt))))

(defn await-briefly
  "The value of `answer`, or nil after [[brief-ms]] or without a leader. Keeps the thread's interrupt status."
  [rt answer]
  (let [end (+ (System/nanoTime) (* 1000000 (long brief-ms)))]
    (interrupts/uninterrupted
     (fn []
       (let [left-ms (if (leader? rt) (quot (- end (System/nanoTime)) 1000000) 0)
             value   (deref answer (max 0 (min slice-ms left-ms)) ::pending)]
         (cond
           (not= ::pending value) value
           (pos? left-ms)         (recur)))))))
