(ns quorate.impl.node.snapshots
  "Requests snapshots, and holds back those of a state machine until the node has applied the baseline cluster version.

  A server that starts on the data of a release before 0.6.0 is below the baseline until a leader raises the version.
  Meanwhile it can still go back to that release, which could not read a snapshot that keeps its types."
  (:require [quorate.impl.codec.abi :as abi]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.futures :as futures]
            [quorate.impl.node :as node]
            [quorate.impl.node.observers :as observers]
            [quorate.impl.threads.background :as background])
  (:import (quorate.impl Answer)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const poll-ms "The interval at which a request checks the cluster version." 20)

(defn too-early
  "The ex-info that says why the state machine of `rt` may not be snapshotted yet, or nil."
  [rt]
  (when (and (:machine rt) (< (node/cluster-version rt) abi/baseline-cluster-version))
    (errors/error :raft/unavailable
                  (str "This server takes no snapshot until it has applied cluster version "
                       abi/baseline-cluster-version ", which needs a quorum on this release. Start or upgrade the"
                       " other servers; the log is kept until then."))))

(defn refusal
  "[[too-early]], for a snapshot that the engine asks for. Recovery is exempt: it needs its snapshot before consensus
  starts, and only consensus can raise the version."
  [rt]
  ;; The status describes the log only while consensus runs.
  (when (contains? (node/status rt) :last-log-index)
    (too-early rt)))

(defn once-allowed
  "The future that `(request! left-ms)` returns, as soon as `rt` may take a snapshot. Fails with [[too-early]] after
  `timeout-ms`. If there is no need to wait, this throws what `request!` throws."
  ^Answer [rt ^long timeout-ms request!]
  (let [end     (+ (System/nanoTime) (* 1000000 (min timeout-ms abi/timeout-ms-max)))
        left-ms #(quot (- end (System/nanoTime)) 1000000)
        out     (node/answer rt)]
    (letfn [(check! []
              (let [failure (if (node/closed? rt) (node/closed-error rt) (too-early rt))
                    left    (long (left-ms))]
                (cond
                  (nil? failure)                     (futures/relay! (futures/attempt #(request! (max 1 left))) out)
                  (or (node/closed? rt) (<= left 0)) (.completeExceptionally out failure)
                  (not (.isDone out))                (background/later! rt poll-ms check!))))]
      (if (too-early rt)
        (do (check!) out)
        (request! timeout-ms)))))

(defn take!
  "Takes a snapshot. Returns a CompletableFuture of its index."
  ^Answer [rt timeout-ms]
  (once-allowed rt timeout-ms #(node/request-snapshot! rt % identity)))

(defn take-last!
  "Like [[take!]], for close, which checks [[too-early]] itself. It bypasses the callbacks thread, whose callbacks may
  be waiting for that close."
  ^Answer [rt timeout-ms]
  (node/request-snapshot! rt timeout-ms observers/immediate))
