(ns quorate.impl.node.loading
  "Tracks whether a node has loaded the snapshot that it started with. Until then a reducer still holds its initial
  state, which must not be shown."
  (:require [clojure.tools.logging :as log]
            [quorate.impl.codec :as codec]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.config :as config]
            [quorate.impl.machine :as machine]
            [quorate.impl.machine.snapshot-files :as files]
            [quorate.impl.machine.user-snapshots :as user-snapshots]
            [quorate.impl.node :as node]
            [quorate.impl.per-node :refer [defstate]]))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const poll-ms "The interval at which start checks the load." 4)

(defstate ^:private progress
  "Promises that are delivered once the first load has been `:attempted`, and once the state is `:loaded`."
  [rt]
  {:attempted (or (user-snapshots/restored (:machine rt)) (promise)), :loaded (promise)})

(defn attempted!
  "Records an attempt to load a snapshot. Without a snapshot, call it with `loaded?` true."
  [rt loaded?]
  (when loaded?
    (deliver (:loaded (progress rt)) true))
  (deliver (:attempted (progress rt)) true))

(defn loaded?
  "True once the state includes the snapshot that the node started with."
  [rt]
  (realized? (:loaded (progress rt))))

(defn- version-known?
  "The engine sends a snapshot's machine version after the snapshot, and only then counts it as applied."
  [{:keys [config] :as rt}]
  (let [{:keys [snapshot-term applied-log-index]} (when (:machine-version config) (node/status rt))]
    (or (nil? snapshot-term) (some? applied-log-index))))

(defn- settled?
  "True if a load was attempted, or never will be."
  [rt]
  (or (and (realized? (:attempted (progress rt)))
           (or (not (loaded? rt)) (version-known? rt)))
      (:out-of-service (node/status rt))))

(defn await-attempt!
  "Waits for the first attempt, for `:snapshot-timeout-ms` at most, if the node's state machine can load snapshots."
  [{:keys [config] :as rt}]
  (when (or (:reducer config) (config/user-snapshots? config))
    (let [timeout-ms (long (:snapshot-timeout-ms config config/snapshot-timeout-ms-default))
          start      (System/nanoTime)]
      (loop []
        (when-not (settled? rt)
          (if (< (quot (- (System/nanoTime) start) 1000000) timeout-ms)
            (do (Thread/sleep (long poll-ms))
                (recur))
            (log/warn "The newest snapshot is still loading; the node is starting without waiting for it.")))))))

(def ^:private ^:const checked-bytes-max
  "How much of the initial state is checked, as text. It may have an infinite sequence, which keeps what is realized."
  (* 4 1024 1024))

(defn check-initial-state!
  "Warns if the reducer's initial state cannot be snapshotted. Java's codecs are left alone until the first snapshot."
  [{:keys [config machine] :as rt}]
  (when (and (:reducer config) (not (:quorate/state-data config)))
    (when-let [refusal (files/refusal (codec/machine-types config) (:initial-state config) checked-bytes-max)]
      (machine/digest-failed! machine refusal)
      (log/warn (str "The :initial-state of " (:name rt) " cannot be written to a snapshot. While that is so, the log"
                     " is never trimmed and is replayed at each start. " (ex-message refusal))))))

(defn- not-loaded [rt]
  (cond
    (node/closed? rt)
    (errors/error :raft/shutdown "The node was closed before it had loaded its snapshot, so it has no state.")

    (or (realized? (:attempted (progress rt))) (:out-of-service (node/status rt)))
    (errors/error :raft/unavailable
                  "This server has no state, because its snapshot could not be loaded. See :problem in its status.")

    :else
    (errors/error :raft/unavailable
                  "This server is still loading its snapshot. Retry later, or wait for it with a linearizable read.")))

(defn state
  "The reducer's current state. Never waits. Throws ex-info `:raft/unavailable` until it is [[loaded?]]."
  [{:keys [machine config] :as rt}]
  (when (and (:reducer config) (not (loaded? rt)))
    (throw (not-loaded rt)))
  (machine/current machine))
