(ns quorate.impl.fluree.watches
  "Leader watches: functions that are called when the leader changes, with events in fluree's format.

  Each watch has its own lane, so a slow one only delays its own events."
  (:require [clojure.tools.logging :as log]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.threads.report :as report]
            [quorate.impl.threads.task-queues :as task-queues]))

(set! *warn-on-reflection* true)

(def event-types
  "The event types for which a watch can be registered."
  #{:become-leader :become-follower})

(def default-key
  "The key of the watch that the configuration's `:leader-change-fn` becomes."
  :fluree.raft/default)

(defn event-type
  "fluree's event type for an event of the engine: this server became the leader, or it is a follower (of a new leader, or of none)."
  [engine-event]
  (if (= :become-leader engine-event) :become-leader :become-follower))

(defn- sentence [{:keys [event new-leader term]}]
  (cond
    (= :become-leader event) (str "This server leads in term " term ".")
    (some? new-leader)       (str (name new-leader) " leads in term " term ".")
    :else                    (str "No leader is known in term " term ".")))

(defn leader-event
  "The argument of a watch, without its `:key`. `change` is the engine's map with the user's server names; the raft states are those before
  and after it."
  [change old-raft-state new-raft-state]
  {:event          (event-type (:event change))
   :cause          (:cause change)
   :message        (sentence change)
   :old-leader     (:old-leader change)
   :new-leader     (:new-leader change)
   :server         (:server change)
   :old-raft-state old-raft-state
   :new-raft-state new-raft-state})

(def ^:const watches-max "Leader watches of one node." 1024)

(defn- checked [k f event-type n]
  (when-not (or (nil? event-type) (event-types event-type))
    (throw (errors/error :raft/invalid (str "The event type of a leader watch must be :become-leader or :become-follower, not "
                                            (pr-str event-type) "."))))
  (when-not (ifn? f)
    (throw (errors/error :raft/invalid (str "A leader watch must be a function, not " (pr-str f) "."))))
  (when (>= (long n) watches-max)
    (throw (errors/error :raft/overloaded (str "This node has " watches-max " leader watches, the maximum; remove one before adding " (pr-str k) ".")
                         {:limit watches-max}))))

(defn add!
  "Calls `f` for each change of the leader from now on, or only for those of `event-type`, unless that is nil. Replaces the watch
  under `k`. Throws ex-info `:raft/invalid`, or `:raft/overloaded`."
  [{:keys [leader-watches pool]} k f event-type]
  (checked k f event-type (count (dissoc @leader-watches k)))
  (swap! leader-watches assoc k {:fn f, :event-type event-type, :lane (task-queues/lane pool)})
  true)

(defn remove!
  "Removes the watch under `k`, if there is one. A running call of its function is not interrupted."
  [{:keys [leader-watches]} k]
  (swap! leader-watches dissoc k)
  true)

(defn- present? [{:keys [leader-watches]} k watch]
  (identical? watch (get @leader-watches k)))

(defn- as-fluree
  "With `:compat :strict` the states are swapped where fluree/raft swaps them."
  [{:keys [config]} {:keys [event cause old-raft-state new-raft-state] :as told}]
  (if (and (= :strict (:compat config))
           (or (= :become-leader event) (= :request-votes cause)))
    (assoc told :old-raft-state new-raft-state, :new-raft-state old-raft-state)
    told))

(defn notify!
  "Calls each of `watchers`, watches by key, that is registered for `event`, unless it was replaced or removed meanwhile. Reports
  exceptions."
  [rt watchers event]
  (let [told (as-fluree rt event)]
    (doseq [[k {:keys [event-type lane] :as watch}] watchers
            :when (and (or (nil? event-type) (= event-type (:event event)))
                       (present? rt k watch))]
      (when (= :full (task-queues/offer! lane (fn []
                                          (when (present? rt k watch)
                                            (report/reported [rt :watch {:key k}] ((:fn watch) (assoc told :key k)))))))
        (log/warn "The leader watch" k "is too slow; an event was dropped:" (:message event))))))
