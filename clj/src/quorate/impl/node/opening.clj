(ns quorate.impl.node.opening
  "Starts a node: its engine, its runtime and its threads."
  (:require [quorate.impl.config :as config]
            [quorate.impl.engine :as engine]
            [quorate.impl.fluree.watches :as watches]
            [quorate.impl.machine :as machine]
            [quorate.impl.machine.digests :as digests]
            [quorate.impl.machine.restoring :as restoring]
            [quorate.impl.machine.user-snapshots :as user-snapshots]
            [quorate.impl.node :as node]
            [quorate.impl.node.closing :as closing]
            [quorate.impl.node.events :as events]
            [quorate.impl.node.exceptions :as exceptions]
            [quorate.impl.node.loading :as loading]
            [quorate.impl.node.polling :as polling]
            [quorate.impl.node.restarts :as restarts]
            [quorate.impl.node.runtime :as runtime]))

(set! *warn-on-reflection* true)

(defn- watch-leader! [rt]
  (when-let [f (:leader-change-fn (:config rt))]
    (watches/add! rt watches/default-key f nil)))

(defn- start-threads! [{:keys [threads machine] :as rt}]
  (let [polled (into rt (events/handlers rt))]
    (swap! threads conj (polling/start-events! polled))
    (when machine
      (swap! threads conj (polling/start-applies! polled)))))

(def ^:private ^:const disk-wait-ms "How long start waits until an existing log is open." 10000)
(def ^:private ^:const disk-look-ms "The interval of its checks." 2)

(defn- read-from-disk?
  "True if `status` has the data from the disk, or never will. A node without a cluster has no data yet. A problem ends
  the wait, unless it may come from a user's snapshot, which does not prevent opening the log."
  [{:keys [cluster-id problem term last-log-index] :as status} users-snapshot?]
  (or (nil? cluster-id)
      (and (some? problem) (not users-snapshot?))
      (and (contains? status :last-log-index)
           (or (nil? last-log-index) (pos? (long term))))))

(defn- await-disk!
  "Waits until the status has the data from the disk, for [[disk-wait-ms]] at most."
  [rt users-snapshot?]
  (let [end (+ (System/nanoTime) (* 1000000 (long disk-wait-ms)))]
    (loop []
      (when-not (or (read-from-disk? (node/status rt) users-snapshot?) (> (System/nanoTime) end))
        (Thread/sleep (long disk-look-ms))
        (recur)))))

(defn- snapshot?
  "True if the node starts from a snapshot. A reducer's may precede the first entry."
  [rt]
  (let [{:keys [snapshot-index snapshot-term] :or {snapshot-index 0}} (node/status rt)]
    (or (pos? (long snapshot-index))
        (and (some? snapshot-term) (some? (:reducer (:config rt)))))))

(defn- begin!
  "Starts the threads of `rt`, and waits until it has its state."
  [{:keys [config] :as rt}]
  (watch-leader! rt)
  (reset! (:last-raft-state rt) (node/raft-state rt))
  (let [snapshot? (snapshot? rt)]
    (when-not snapshot?
      (loading/check-initial-state! rt)
      (loading/no-snapshot! rt))
    (exceptions/recall! rt snapshot?)
    (let [threw? (exceptions/threw? rt)]
      (start-threads! rt)
      (await-disk! rt (and snapshot? (user-snapshots/present? config)))
      (loading/await-replay! rt)
      (when threw?
        (exceptions/warn! rt)))))

(defn start
  "Opens the engine for `config`, [[config/checked]], and starts the node's threads. Returns the runtime, with
  the `extension`. Throws ex-info; then nothing of it is left."
  [config extension]
  (user-snapshots/check! config)
  (restarts/await-previous! config)
  (let [{:keys [hash failure]} (digests/of-initial-state config)
        opened (cond-> (config/for-engine config) hash (assoc :initial-state-digest hash))
        handle (polling/logging-meanwhile #(engine/open opened))
        rt     (try
                 (restoring/clean-up! (:log-directory config))
                 (runtime/create (config/redacted config) handle extension)
                 (catch Throwable t
                   (engine/close! handle)
                   (throw t)))]
    (try
      (some->> failure (machine/digest-failed! (:machine rt)))
      (doto rt begin!)
      (catch Throwable t
        ;; The user's channels may serve another attempt.
        (closing/close! (update rt :config dissoc :command-chan :event-chan) true)
        (throw t)))))

(defn begin-client!
  "Starts the threads of the client `rt`. `leader` is the latest leader event from before it had a runtime, or nil."
  [rt leader]
  (watch-leader! rt)
  (reset! (:last-raft-state rt) (assoc (node/raft-state rt) :leader nil))
  (some->> leader (events/leader-event! rt))
  (start-threads! rt))
