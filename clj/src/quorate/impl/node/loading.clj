(ns quorate.impl.node.loading
  "Tracks whether a node has loaded the snapshot that it started with, or the first that it was sent. Until then a
  reducer still holds its initial state, which must not be shown."
  (:require [clojure.tools.logging :as log]
            [quorate.impl.codec :as codec]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.config :as config]
            [quorate.impl.machine :as machine]
            [quorate.impl.machine.snapshot-files :as files]
            [quorate.impl.machine.user-snapshots :as user-snapshots]
            [quorate.impl.node :as node]
            [quorate.impl.per-node :refer [defstate]])
  (:import (java.util.concurrent.atomic AtomicLong)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const poll-ms "The interval at which start checks the load." 4)

(defstate ^:private progress
  "A promise that is delivered once the first load has been `:attempted`, and an atom of the state's `:source`:
  `:initial-state`, `:snapshot`, or nil while there is none."
  [rt]
  {:attempted (or (user-snapshots/restored (:machine rt)) (promise)), :source (atom nil)})

(defn- note! [rt f]
  (swap! (:source (progress rt)) f)
  (deliver (:attempted (progress rt)) true))

(defn no-snapshot!
  "Records that the node starts from its initial state."
  [rt]
  (note! rt (constantly :initial-state)))

(defn attempted!
  "Records an attempt to load a snapshot. After a failure, an initial state to which no entry was applied is not known
  to have been the cluster's. Any other state is only stale."
  [{:keys [^AtomicLong applied] :as rt} loaded?]
  (note! rt (fn [source]
              (cond
                loaded?                                         :snapshot
                (or (= :snapshot source) (pos? (.get applied))) source))))

(defn loaded?
  "True if the node has a state to show."
  [rt]
  (some? @(:source (progress rt))))

(defn- version-known?
  "The engine sends a snapshot's machine version after the snapshot, and only then counts it as applied."
  [{:keys [config] :as rt}]
  (let [{:keys [snapshot-term applied-log-index]} (when (:machine-version config) (node/status rt))]
    ;; The applied index is 0 while nothing is applied, and the entry with that index is the only one of term 0.
    (or (zero? (long (or snapshot-term 0))) (pos? (long (or applied-log-index 0))))))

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
