(ns quorate.impl.kv.fence
  "Fenced writes (`:while`), which commit only if the grant's key still exists with the same fencing token."
  (:require [quorate.impl.codec.errors :as errors]))

(set! *warn-on-reflection* true)

(defn- refuse! [message]
  (throw (errors/error :raft/invalid message {:key :while})))

(defn guarded
  "Adds a guard to `txn` that `grant` is still held. Throws ex-info `:raft/invalid`."
  [txn {:keys [entry token] :as grant}]
  (when-not (and entry token)
    (refuse! (str ":while must be a grant from quorate.locks, not " (pr-str (class grant)) ".")))
  (when (seq (:else txn))
    (refuse! "A transaction with :while cannot have :else, which would be written without the lock."))
  (update txn :if #(cons [:create-revision entry token] %)))

(defn outcome
  "Hides the guard added by [[guarded]] from `outcome`. Throws ex-info `:locks/lost` if that guard failed."
  [{:keys [failed-guard] :as outcome}]
  (cond
    (nil? failed-guard) outcome
    (zero? (long failed-guard))
    (throw (errors/error :locks/lost "The lock was lost before this write, so nothing was written. Acquire it again."))
    :else               (update outcome :failed-guard dec)))
