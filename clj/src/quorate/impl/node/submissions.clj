(ns quorate.impl.node.submissions
  "Submits entries and returns futures of their results."
  (:require [quorate.impl.codec.abi :as abi]
            [quorate.impl.node.commands :as commands]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.node :as node])
  (:import (quorate.impl Answer)))

(set! *warn-on-reflection* true)

(defn- failure?
  "True if `x` is a Quorate error, which callbacks receive in place of a result."
  [x]
  (let [error (:error (ex-data x))]
    (and (qualified-keyword? error)
         (= "raft" (namespace error)))))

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
