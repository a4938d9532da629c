(ns quorate.impl.node.migrations
  "Carries out the engine's changes of the machine version, and the dry runs that precede them. The engine decides when
  either happens."
  (:require [clojure.tools.logging :as log]
            [quorate.impl.codec.abi :as abi]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.engine :as engine]
            [quorate.impl.failures :as failures]
            [quorate.impl.log-queue :as log-queue]
            [quorate.impl.machine :as machine]
            [quorate.impl.machine.digests :as digests]
            [quorate.impl.per-node :refer [defstate]]
            [quorate.impl.threads.gate :as gate]
            [quorate.impl.threads.report :as report]))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(defstate ^:private notes
  "An atom of whether the state was `:migrated?` since the start, the version `:migrated-from` which it has changed by
  migrations only, and the `:reported` failure of a dry run."
  [_]
  (atom {}))

(defn migrated?
  "True if the state was migrated since the node started. That changes the state but not its index."
  [rt]
  (:migrated? @(notes rt) false))

(defn leads-here?
  "True if a state of the machine `version` becomes this node's by entries, and by migrations that this code has run."
  [{:keys [machine] :as rt} version]
  (let [current (long (machine/version machine))]
    (<= (long (:migrated-from @(notes rt) current)) (long version) current)))

(defn- answer! [{:keys [handle]} ticket failure]
  (try
    (engine/control handle abi/op-migration-done (wire/snapshot-answer ticket (when failure "")))
    (catch clojure.lang.ExceptionInfo e
      ;; The node is closed, or the engine no longer waits for this dry run.
      (log-queue/later (log/debug e "The engine rejected the outcome of a migration.")))))

(defn- report! [rt failure message data]
  (let [error (errors/error :raft/state-machine (str message " Cause: " (machine/said failure)) data failure)]
    (log-queue/later (failures/log-error! failure (str (:name rt) ": " (ex-message error))))
    (report/notify! rt :migrate error data)))

(defn change!
  "Moves the machine to the version `to`, migrating its state if `migrate?`. Call it on the apply thread."
  [{:keys [machine] :as rt} {:keys [ticket index from to migrate?]}]
  (let [failure (machine/failure-of #(if migrate? (machine/migrate! machine to) (machine/set-version! machine to)))]
    (when-not (gate/refusal? failure)
      (cond
        failure  (report! rt failure
                          (str "The migration from machine version " from " to " to " failed after entry " index
                               ". Restart this server with a corrected :migrate.")
                          {:index index, :from from, :to to, :dry-run? false})
        migrate? (swap! (notes rt) #(merge {:migrated-from from} % {:migrated? true}))
        :else    (swap! (notes rt) dissoc :migrated-from))
      ;; A digest of the old state must not reach the engine after this answer.
      (locking machine
        (answer! rt ticket failure)))))

(defn- news?
  "The engine repeats a dry run while the upgrade is pending, so the same failure is reported only once."
  [rt failure]
  (let [summary   (some-> failure ((juxt class ex-message)))
        [old new] (swap-vals! (notes rt) assoc :reported summary)]
    (and failure (not= old new))))

(defn dry-run!
  "Tries the migration to the version `to` in the background. Call it on the apply thread."
  [{:keys [machine config] :as rt} {:keys [ticket index from to]}]
  (machine/try-migration!
   machine to (partial digests/hash-if-any config to)
   (fn [failure]
     (when-not (gate/refusal? failure)
       (when (news? rt failure)
         (report! rt failure
                  (str "A dry run of the migration from machine version " from " to " to " failed, so the cluster"
                       " stays at " from ". Deploy a corrected :migrate, or roll this server back.")
                  {:index index, :from from, :to to, :dry-run? true}))
       (answer! rt ticket failure)))))
