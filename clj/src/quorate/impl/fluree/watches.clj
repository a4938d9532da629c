(ns quorate.impl.fluree.watches
  "Leader watches: functions that are called when the leader changes, with events in fluree's format.

  Each watch has its own lane, so a slow one only delays its own events.

  A new watch may begin with the event that brought the current leader. fluree/raft holds its first election one timeout
  after the start, so its users expect a watch that they add by then to hear of it; here it may be over already."
  (:require [clojure.tools.logging :as log]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.per-node :refer [defstate]]
            [quorate.impl.threads.pending :as pending]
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
  "fluree's event type for an event of the engine: this server became the leader, or it is a follower (of a new leader,
  or of none)."
  [engine-event]
  (if (= :become-leader engine-event) :become-leader :become-follower))

(defn- sentence [{:keys [event new-leader term]}]
  (cond
    (= :become-leader event) (str "This server leads in term " term ".")
    (some? new-leader)       (str (name new-leader) " leads in term " term ".")
    :else                    (str "No leader is known in term " term ".")))

(defn leader-event
  "The argument of a watch, without its `:key`. `change` is the engine's map with the user's server names; the raft
  states are those before and after it."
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
    (throw (errors/error :raft/invalid (str "The event type of a leader watch must be :become-leader or "
                                            ":become-follower, not "
                                            (pr-str event-type) "."))))
  (when-not (ifn? f)
    (throw (errors/error :raft/invalid (str "A leader watch must be a function, not " (pr-str f) "."))))
  (when (>= (long n) watches-max)
    (throw (errors/error :raft/overloaded (str "This node has " watches-max
                                               " leader watches, the maximum; remove one before adding " (pr-str k) ".")
                         {:limit watches-max}))))

(defstate news
  "An atom of `:last`, the last event that changed the leader, and `:until-ns`, the end of the time in which a new
  watch gets it unasked. Also the lock that orders events and new watches."
  [_]
  (atom {}))

(defn started!
  "Call when `start` returns."
  [{:keys [config] :as rt}]
  (swap! (news rt) assoc :until-ns (+ (System/nanoTime) (* 1000000 (long (:timeout-ms config))))))

(defn shown!
  "Notes that the application gets `state`, a status or a raft state, and so may know the leader. Returns `state`."
  [rt state]
  (when (and (:leader state) (:until-ns @(news rt)))
    (swap! (news rt) dissoc :until-ns))
  state)

(defn- unaware?
  "True if the node has just started, and whoever adds the watch `k` cannot know of a leader."
  [{:keys [leader-watches pending pool] :as rt} k]
  (when-let [until (:until-ns @(news rt))]
    (and (neg? (- (System/nanoTime) (long until)))
         (not (pending/used? pending))
         (not (task-queues/mine? pool))
         (not (some-> (get @leader-watches k) :called? deref)))))

(defn- present? [{:keys [leader-watches]} k watch]
  (identical? watch (get @leader-watches k)))

(defn- as-fluree
  "With `:compat :strict` the states are swapped where fluree/raft swaps them."
  [{:keys [config]} {:keys [event cause old-raft-state new-raft-state] :as told}]
  (if (and (= :strict (:compat config))
           (or (= :become-leader event) (= :request-votes cause)))
    (assoc told :old-raft-state new-raft-state, :new-raft-state old-raft-state)
    told))

(defn- tell!
  "Calls `watch` if it is registered for `event`, unless it is replaced or removed first. Reports exceptions."
  [rt k {:keys [event-type lane called?] :as watch} event]
  (when (and (or (nil? event-type) (= event-type (:event event)))
             (present? rt k watch))
    (let [call (fn []
                 (when (locking (news rt) (and (present? rt k watch) (vreset! called? true)))
                   (report/reported [rt :watch {:key k}] ((:fn watch) (assoc (as-fluree rt event) :key k)))))]
      (when (= :full (task-queues/offer! lane call))
        (log/warn "The leader watch" k "is too slow; an event was dropped:" (:message event))))))

(defn add!
  "Calls `f` for each change of the leader from now on, or only for those of `event-type`, unless that is nil. Begins
  with the current leader if `current?` is true, or nil and the node has just started. Replaces the watch under `k`.
  Throws ex-info `:raft/invalid`, or `:raft/overloaded`."
  ([rt k f event-type] (add! rt k f event-type nil))
  ([{:keys [leader-watches pool] :as rt} k f event-type current?]
   (locking (news rt)
     (checked k f event-type (count (dissoc @leader-watches k)))
     (let [current? (if (nil? current?) (unaware? rt k) current?)
           watch    {:fn f, :event-type event-type, :lane (task-queues/lane pool), :current? current?
                     :called? (volatile! false)}
           event    (:last @(news rt))]
       (swap! leader-watches assoc k watch)
       (when (and current? (:new-leader event))
         (tell! rt k watch event))))
   true))

(defn remove!
  "Removes the watch under `k`, if there is one. A running call of its function is not interrupted."
  [{:keys [leader-watches]} k]
  (swap! leader-watches dissoc k)
  true)

(defn notify!
  "Passes `event` to `watchers`, the watches by key when it happened, and to those added since that want the current
  leader. A member's change of role without a leader is no event; a client's failure is."
  [{:keys [leader-watches client?] :as rt} watchers {:keys [old-leader new-leader] :as event}]
  (when (or client? old-leader new-leader)
    (locking (news rt)
      (when (not= old-leader new-leader)
        (swap! (news rt) assoc :last event))
      (doseq [[k watch] (into watchers (filter (comp :current? val)) @leader-watches)]
        (tell! rt k watch event)))))
