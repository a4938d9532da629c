(ns quorate.impl.node.loading
  "Keeps a reducer's state hidden unless it is the cluster's present one: while the snapshot loads, while the log is
  replayed, and while the state is known to be wrong. The engine decides; its consent is cached until it reports a
  problem."
  (:require [clojure.tools.logging :as log]
            [quorate.impl.codec :as codec]
            [quorate.impl.codec.abi :as abi]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.config :as config]
            [quorate.impl.engine :as engine]
            [quorate.impl.machine :as machine]
            [quorate.impl.machine.snapshot-files :as files]
            [quorate.impl.machine.user-snapshots :as user-snapshots]
            [quorate.impl.node :as node]
            [quorate.impl.per-node :refer [defstate]])
  (:import (java.util.concurrent.atomic AtomicLong)
           (quorate.impl StateView)))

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

(defn- loaded?
  "True if the node has a state, however old."
  [rt]
  (some? @(:source (progress rt))))

;; -------------------------------------------------------------------------------------------------- visibility

(defstate ^:private consent
  "The count of `:doubts` about the state, what it was when the engine last `:cleared` the state, and an atom of the
  `:recovery` in progress."
  [_]
  {:doubts (AtomicLong. 1), :cleared (AtomicLong.), :recovery (atom nil)})

(defn doubt!
  "Makes the next read ask the engine."
  [rt]
  (.incrementAndGet ^AtomicLong (:doubts (consent rt))))

(defn hide!
  "Hides the state, also from diagnosis, until [[show!]]. Call it before the state is dropped."
  [rt cause]
  (reset! (:recovery (consent rt)) (str "This server is out of service. " cause))
  (doubt! rt))

(defn show!
  "Ends [[hide!]]."
  [rt]
  (reset! (:recovery (consent rt)) nil))

(defn- visibility
  "See `Op::Visibility` in the engine."
  [{:keys [handle config ^AtomicLong applied] :as rt}]
  (if-let [cause @(:recovery (consent rt))]
    {:hidden :waiting, :message cause, :term 0}
    (when-not (= :echo (:engine config))
      (try
        (codec/read-text (engine/control handle abi/op-visibility (wire/built (wire/u64! (wire/sink) (.get applied)))))
        (catch clojure.lang.ExceptionInfo e
          (if (errors/closed? e) {:hidden :closed, :term 0} (throw e)))))))

(defn- view-or
  "The reducer's current `machine/view`; or if that is hidden, `(otherwise visibility)`. Never waits."
  [{:keys [machine] :as rt} otherwise]
  (let [{:keys [^AtomicLong doubts ^AtomicLong cleared]} (consent rt)]
    (loop []
      (let [doubt  (.get doubts)
            answer (when-not (== doubt (.get cleared))
                     (let [answer (visibility rt)]
                       (when-not (:hidden answer)
                         (.set cleared doubt))
                       answer))
            view   (machine/view machine)]
        (cond
          (:hidden answer)         (otherwise answer)
          (== doubt (.get doubts)) view
          :else                    (recur))))))

(defn refresh!
  "Asks the engine now, so that its consent outlasts it."
  [{:keys [config] :as rt}]
  (when (:reducer config)
    (view-or rt identity)))

(defn- refuse [{:keys [hidden message]}]
  (throw (if (= :closed hidden)
           (errors/error :raft/shutdown "The node was closed while it had no state to show.")
           (errors/error :raft/unavailable message))))

(defn view
  "The reducer's current state with its index and version. Never waits. Throws ex-info `:raft/unavailable` while it is
  hidden."
  ^StateView [rt]
  (view-or rt refuse))

(defn state
  "The state of the [[view]]."
  [rt]
  (.-state (view rt)))

(defn state-or
  "Like [[state]], but returns `default` while it is hidden."
  [rt default]
  (if-let [^StateView shown (view-or rt (constantly nil))] (.-state shown) default))

(defn state-for-diagnosis
  "Like [[state]], but a server that is out of service shows what it has."
  [{:keys [machine] :as rt}]
  (let [despite #(if (and (= :out-of-service (:hidden %)) (loaded? rt)) (machine/view machine) (refuse %))]
    (.-state ^StateView (view-or rt despite))))

(defn may-lead?
  "False while the leader of `term` would act on the past: its reducer has not applied that term's first entry."
  [{:keys [config] :as rt} term]
  (or (not (:reducer config)) (= term (:term (visibility rt) term))))

;; ---------------------------------------------------------------------------------------------------- starting

(defn- settled?
  "True once the log is replayed, or if that takes another server or an operator."
  [{:keys [machine] :as rt}]
  (or (not= :starting (:hidden (visibility rt)))
      ;; The snapshot has failed to load, or its parts must be fetched.
      (and (realized? (:attempted (progress rt))) (not (loaded? rt)) (not (user-snapshots/has-state? machine)))))

(defn await-replay!
  "Waits until the snapshot is loaded and the log after it is replayed, for `:snapshot-timeout-ms` at most."
  [{:keys [config machine] :as rt}]
  (when machine
    (let [timeout-ms (long (:snapshot-timeout-ms config config/snapshot-timeout-ms-default))
          start      (System/nanoTime)
          attempted? #(or (realized? (:attempted (progress rt))) (:out-of-service (node/status rt)))]
      (loop []
        (when-not (and (or (not (or (:reducer config) (config/user-snapshots? config))) (attempted?)) (settled? rt))
          (if (< (quot (- (System/nanoTime) start) 1000000) timeout-ms)
            (do (Thread/sleep (long poll-ms))
                (recur))
            (log/warn "The newest snapshot is still loading, or the log after it is still being replayed;"
                      "the node is starting without waiting for that.")))))))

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
