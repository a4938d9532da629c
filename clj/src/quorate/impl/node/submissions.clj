(ns quorate.impl.node.submissions
  "Hands the outcome of an entry to its caller: as a future, or in the convention of fluree/raft's README."
  (:require [quorate.impl.codec.abi :as abi]
            [quorate.impl.node.commands :as commands]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.config.conventions :as conventions]
            [quorate.impl.node :as node]
            [quorate.impl.per-node :refer [defstate]]
            [quorate.impl.threads.report :as report])
  (:import (quorate.impl Answer)))

(set! *warn-on-reflection* true)

(defn- failure?
  "True if `x` is a Quorate error, which callbacks receive in place of a result."
  [x]
  (let [error (:error (ex-data x))]
    (and (qualified-keyword? error)
         (= "raft" (namespace error)))))

(defstate ^:private readme
  "Has a function that reports a failure under `:report!`, if the node's functions follow fluree/raft's README."
  [{:keys [config] :as rt}]
  {:report! (when (and (not (node/strict? rt)) (= :readme (conventions/convention config :snapshot-write)))
              (report/often rt))})

(defn callback-for
  "`callback` for `new-entry`. fluree/raft's README calls its argument `success?`, so programs that follow it get false
  for a failure, and `:error-fn` gets the ex-info."
  [{:keys [config] :as rt} callback]
  (if-let [report! (and (:state-machine config) (ifn? callback) (:report! (readme rt)))]
    (fn [result]
      (if (failure? result)
        (do (report! :new-entry result nil)
            (callback false))
        (callback result)))
    callback))

(defn submit!
  "Submits `entry`, with the user's `id` unless that is nil. Returns a CompletableFuture of its result. `command-of` is
  for the monitor. Throws like [[commands/submit!]], and `:raft/shutdown`."
  ^Answer [rt entry id timeout-ms command-of]
  (let [answer       (node/answer rt)
        closed-error #(node/closed-error rt (errors/from-code abi/code-closed "The node is closed."))]
    (when (node/closed? rt)
      (throw (closed-error)))
    (commands/submit! rt entry id
                      (fn [result]
                        (if (failure? result)
                          (.completeExceptionally answer result)
                          (.complete answer result)))
                      ;; With `:compat :strict` only the persist callback gets :raft/not-leader.
                      (fn [persisted]
                        (when (failure? persisted)
                          (.completeExceptionally answer persisted)))
                      timeout-ms command-of)
    ;; With `:compat :strict` a node that was closed meanwhile silently ignores the entry.
    (when (and (node/strict? rt) (node/closed? rt))
      (.completeExceptionally answer (closed-error)))
    answer))
