(ns quorate.impl.fluree.raft-state
  "Builds fluree's raft state from the engine's status."
  (:require [clojure.java.io :as io]
            [quorate.impl.config :as config]
            [quorate.impl.fluree.monitor :as monitor]
            [quorate.impl.fluree.registered :as registered]
            [quorate.impl.machine :as machine])
  (:import (java.io File)))

(set! *warn-on-reflection* true)

(defn log-file
  "The directory of the log files, a java.io.File."
  ^File [config]
  (.getAbsoluteFile (io/file (:log-directory config) "group-0" "log")))

(defn- stats-of
  "Statistics of the connection to a member, with fluree's keys. The engine does not count single messages, so `:sent`
  and `:received` are nil."
  [{:keys [round-trip-us]}]
  {:sent             nil
   :received         nil
   :avg-response     (when round-trip-us (/ (double round-trip-us) 1000.0))
   :last-response-ms nil})

(defn- vote-of
  "A server's vote; known only for this server."
  [rt {:keys [term voted-for]} server]
  (when (and (= server (:this-server rt)) (some? voted-for))
    [term (= voted-for server)]))

(defn- member-entry [rt {:keys [peers snapshot-index] :as status} {:keys [name address matched-log-index] :as member}]
  (let [peer (first (filter #(= address (:address %)) peers))]
    [name (merge (dissoc member :name)
                 {:vote           (vote-of rt status name)
                  :next-index     (:next-index member (when matched-log-index (inc (long matched-log-index))))
                  :match-index    matched-log-index
                  :snapshot-index (when (= name (:this-server rt)) snapshot-index)
                  :stats          (stats-of peer)})]))

(defn- servers [rt {:keys [members] :as status}]
  (into {}
        (map #(member-entry rt status %))
        (or (seq members) (map #(hash-map :name %) (config/names (:config rt))))))

(defn- in-order
  "The names of `members`: first the configured ones, in the order of the configuration."
  [config members]
  (let [configured (filter #(contains? members %) (config/names config))]
    (concat configured (remove (set configured) (keys members)))))

(defn- shown-config
  "The configuration in fluree's raft state: with fluree's defaults for keys that the engine does not need, and with the
  current `members` as its servers."
  [{:keys [config] :as rt} {:keys [members]}]
  (let [addresses (into {} (map (juxt :name :address)) members)
        given     (:servers config)
        most      (:entries-max config 50)]
    (-> (merge {:entries-max most, :entry-cache-size most, :catch-up-rounds 10} config)
        (assoc :servers (cond
                          (empty? addresses) given
                          (:client? rt)      given
                          (map? given)       (merge addresses (select-keys given (keys addresses)))
                          :else              (vec (in-order config addresses))))
        (vary-meta assoc :quorate.raft/runtime rt))))

(defn- timing
  "Fluree's timer keys. The engine has its own timer, so these show its setting, and when it would expire if it started
  now."
  [{:keys [timeout-ms heartbeat-ms]} {:keys [role]}]
  (let [ms (if (= :leader role) heartbeat-ms timeout-ms)]
    {:timeout nil, :timeout-ms ms, :timeout-at (+ (System/currentTimeMillis) (long ms))}))

(defn- when-set
  "Keys that are only present if they have a value."
  [{:keys [registered pending-server monitor]}]
  (let [ids (registered/ids registered)
        change (some-> pending-server deref)
        f (monitor/monitor-fn monitor)]
    (cond-> nil
      (seq ids) (assoc :command-callbacks ids)
      change    (assoc :pending-server change)
      f         (assoc :monitor-fn f))))

(defn- position
  "The node's position. `:index`, `:commit` and `:latest-index` count entries, like the index that users see.
  `:latest-index` is ahead of the other two while the node is catching up."
  [{:keys [role term leader index latest-index snapshot-index snapshot-term voted-for]}]
  {:status         role
   :leader         leader
   :term           term
   :index          index
   :commit         index
   :latest-index   (or latest-index index)
   :snapshot-index (when (and snapshot-index (pos? (long snapshot-index))) snapshot-index)
   :snapshot-term  snapshot-term
   :voted-for      voted-for})

(defn raft-state
  "fluree's raft state for `status`, a node's status with the user's server names. Its metadata has the runtime, so it
  can be used in place of the node."
  [rt status]
  (let [members (servers rt status)]
    (with-meta
      (merge {:id               (:opaque-id rt)
              :watch-fns        (:leader-watches rt)
              :config           (shown-config rt status)
              :this-server      (:this-server rt)
              :other-servers    (vec (remove #{(:this-server rt)} (in-order (:config rt) members)))
              :log-file         (when-not (:client? rt) (log-file (:config rt)))
              :snapshot-pending (some-> (:machine rt) machine/pending-index)
              :servers          members
              :msg-queue        nil}
             (position status)
             (when-not (:client? rt) (timing (:config rt) status))
             (when-set rt))
      {:quorate.raft/runtime rt})))
