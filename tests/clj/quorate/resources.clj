(ns quorate.resources
  "Counts what a store holds on to, for leak checks."
  (:require [quorate.data :as d]
            [quorate.impl.locks.java-lock :as java-lock]
            [quorate.impl.node.coordination :as coordination]
            [quorate.kv :as kv]))

(set! *warn-on-reflection* true)

(defn usage
  "The resources that `store` is using. Most have no public API, so they are read from its runtime."
  [store]
  (let [{:keys [kv-watches gauges at-close queues background] :as rt} (:quorate.raft/runtime store)]
    {:keys        (kv/count-keys!! store nil)
     :declared    (count (kv/declared!! store))
     :structures  (count (d/opened store))
     :watches     (count @kv-watches)
     :gauges      (count @gauges)
     :close-hooks (count @at-close)
     :engine      (reduce + (vals (coordination/usage rt)))
     :lock-holds  (count @(java-lock/holds rt))
     :queues      (count @queues)
     :timers      (count (:timers background))
     :threads     (count (:threads background))}))

(def ^:private singletons
  "Registered on first use and kept: one gauge for all logs, and one close hook for all structures."
  {:gauges 1, :close-hooks 1})

(defn leaks
  "The resources of which `store` uses more than `baseline`, as `{resource [before now]}`."
  [baseline store]
  (into {} (for [[resource now] (usage store)
                 :when (> now (+ (baseline resource) (singletons resource 0)))]
             [resource [(baseline resource) now]])))
