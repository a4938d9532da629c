(ns quorate.impl.node.cluster-version
  "The cluster version as this node sees it. The engine holds back commands that the cluster does not support yet, so
  safety never depends on these functions: they choose between old and new commands, and fail early."
  (:require [clojure.string :as str]
            [quorate.impl.codec.abi :as abi]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.node :as node]
            [quorate.impl.per-node :refer [defstate]]))

(set! *warn-on-reflection* true)

(def ^:private releases {1 "0.3.0", 2 "0.4.0", 3 "0.5.0", 4 "0.6.0"})

(def ^:private ^:const poll-ms 5)

(def ^:private ^:const grace-ns "How long a leader gets to raise the version." 5000000000)

(def ^:private ^:const fresh-ns "How long [[at-least?]] trusts that a member is still behind." 100000000)

(defstate known
  "An atom of what the node knows of the `:version`. That was last `:observed` at one time, and is the same `:since`."
  [_]
  (atom {:version 0}))

(defn- observe!
  "Refreshes and returns what is [[known]]."
  [rt]
  (let [{:keys [level level-behind leader] :or {level 0}} (node/status rt)
        now (System/nanoTime)]
    (swap! (known rt)
           (fn [old]
             (let [new (assoc old
                              :version (max (long level) (long (:version old)))
                              :behind  level-behind
                              :client? (:client? rt)
                              :leader? (some? leader))]
               (cond-> (assoc new :observed now) (not= old new) (assoc :since now)))))))

(defn- reached? [state version]
  (<= (long version) (long (:version state))))

(defn- held-back?
  "True if the version is not about to rise. The members of a new cluster, at version 0, count as behind until they
  first answer. At version 0 with nobody behind, this node is merely catching up, however long that takes.
  A client is not told who is behind, and a gateway of an earlier release would call its command malformed."
  [{:keys [version behind client? leader? since]}]
  (and leader?
       (let [overdue? (< grace-ns (- (System/nanoTime) (long since)))]
         (if (pos? (long version))
           (or client? (seq behind) overdue?)
           (and (seq behind) overdue?)))))

(defn- reached-now? [rt version]
  (or (reached? @(known rt) version) (reached? (observe! rt) version)))

(defn at-least?
  "True if the cluster is known to have reached `version`. Never blocks, and is cheap enough for every command."
  [rt version]
  (let [state @(known rt)]
    (cond
      (reached? state version) true
      (and (held-back? state) (< (- (System/nanoTime) (long (:observed state))) fresh-ns)) false
      :else (reached-now? rt version))))

(defn require!
  "Throws ex-info `:raft/unavailable`, in a sentence that begins with `what`, if members keep the cluster below
  `version`. Never blocks: while the version is still unknown it returns, and the engine holds the command back."
  [rt version what]
  (when-not (reached-now? rt version)
    (let [{:keys [behind] :as state} @(known rt)]
      (when (and (held-back? state) (not (reached? state version)))
        (throw (errors/error :raft/unavailable
                             (str what " needs cluster version " version ", but the cluster stays at version "
                                  (:version state) " until every member runs Quorate " (releases version) " or later"
                                  (when (seq behind) (str "; upgrade, start or remove " (str/join ", " behind)))
                                  ".")
                             {:cluster-version (:version state), :required-version version, :behind (vec behind)}))))))

(defn await-known!
  "Waits until the cluster has reached `version` or members hold it back, for at most `timeout-ms`. Returns true if it
  has reached that version."
  [rt version timeout-ms]
  (let [start (System/nanoTime)]
    (loop []
      (cond
        (reached-now? rt version)
        true

        (or (held-back? @(known rt))
            (node/closed? rt)
            (<= (long timeout-ms) (quot (- (System/nanoTime) start) 1000000)))
        false

        :else
        (do (Thread/sleep (long poll-ms))
            (recur))))))

(defn require-type!
  "Throws ex-info `:raft/unavailable` unless all members can read `x`, a java.time value or URI. An older member would
  fail to scan such a key, and its reducer would diverge. The engine does not look into keys and values, so it cannot
  hold them back: this blocks while a starting node does not know the version yet."
  [rt x]
  (when-not (or (at-least? rt 2) (await-known! rt 2 (node/timeout-of rt nil)))
    (let [what (str "Built-in support for " (.getName (class x)))]
      (when (node/closed? rt)
        (throw (node/closed-error rt (errors/from-code abi/code-closed "The node is closed."))))
      (require! rt 2 what)
      (when-not (at-least? rt 2)
        (throw (errors/error :raft/unavailable
                             (str what " needs cluster version 2, which no leader has confirmed to this server yet."
                                  " Nothing was done; see the node's status.")))))))
