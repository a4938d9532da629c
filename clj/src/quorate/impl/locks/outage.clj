(ns quorate.impl.locks.outage
  "Keeps lock operations from waiting for a cluster that cannot answer."
  (:require [quorate.impl.node.coordination :as coordination]
            [quorate.impl.threads.interrupts :as interrupts]))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def brief-ms "The longest wait for a release to commit." 1000)

(def ^:private ^:const slice-ms "How often that wait checks for a leader." 100)

(defn await-briefly
  "The value of `answer`, or nil after [[brief-ms]] or without a leader. Keeps the thread's interrupt status."
  [rt answer]
  (let [end (+ (System/nanoTime) (* 1000000 (long brief-ms)))]
    (interrupts/uninterrupted
     (fn []
       (let [left-ms (if (coordination/leader rt) (quot (- end (System/nanoTime)) 1000000) 0)
             value   (deref answer (max 0 (min slice-ms left-ms)) ::pending)]
         (cond
           (not= ::pending value) value
           (pos? left-ms)         (recur)))))))
