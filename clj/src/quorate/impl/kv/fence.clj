(ns quorate.impl.kv.fence
  "Fenced writes, which commit only if a lock's key still exists with the same fencing token.

  A *fence* is the grant that a program passed as `:while`, or what [[of]] makes of it and the locks of the thread. It
  is determined on the calling thread, because a write's later steps run on others."
  (:require [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.keys :as keys]
            [quorate.impl.codec.kv-op :as kv-op]
            [quorate.impl.node.partitions :as partitions]
            [quorate.impl.threads.in-transaction :as in-transaction]
            [quorate.impl.threads.scopes :as scopes]))

(set! *warn-on-reflection* true)

(defn- refuse! [message]
  (throw (errors/error :raft/invalid message {:key :while})))

(defn- grants [fence]
  (or (::grants fence) [fence]))

(defn of
  "The fence for a write of this thread to the store `rt` with `grant`, or nil. `grant` may be nil.

  With partitions, a thread's lock turns its writes into cross-partition commits, which would overtake and block each
  other. So each first waits for the earlier ones."
  [rt grant]
  (if-let [holds (scopes/holds rt)]
    (do (when (partitions/partitioned? rt)
          (scopes/await-fenced!))
        {::grants (into [] (distinct) (cond->> (map :grant holds) grant (cons grant)))})
    grant))

(defn with-holds
  "`opts` with the fence [[of]] their `:while`. A transaction adds the thread's locks itself, when it commits."
  [rt opts]
  (if (and (scopes/holds rt) (nil? (.get in-transaction/running)))
    (assoc opts :while (of rt (:while opts)))
    opts))

(defn lost
  "The error for a write that `fence` has refused."
  [fence]
  (let [[{:keys [name]} & more] (grants fence)]
    (errors/error :locks/lost (str (if more "A lock" "The lock") (when (and name (not more)) (str " " (pr-str name)))
                                   " was lost before this write, so nothing was written. Acquire it again."))))

(defn check-held!
  "For a write that cannot carry a fence. Throws ex-info `:locks/lost` if this thread may have lost a lock of `rt`."
  [rt]
  (doseq [{:keys [grant held?]} (scopes/holds rt)]
    (when-not (held? grant)
      (throw (lost grant)))))

(defn guards
  "The guards that the locks of `fence` are still held. Throws ex-info `:raft/invalid`."
  [fence]
  (mapv (fn [{:keys [entry token] :as grant}]
          (when-not (and entry token)
            (refuse! (str ":while must be a grant from quorate.locks, not " (pr-str (class grant)) ".")))
          [:create-revision entry token])
        (grants fence)))

(defn encoded-guards
  "[[guards]] with encoded keys."
  [fence]
  (mapv #(update % 1 (partial keys/encode kv-op/typed-space)) (guards fence)))

(defn guarded
  "Prepends the [[guards]] of `fence` to those of `txn`. Throws ex-info `:raft/invalid`."
  [txn fence]
  (let [added (guards fence)]
    (when (seq (:else txn))
      (refuse! "A transaction with :while cannot have :else, which would be written without the lock."))
    (update txn :if #(concat added %))))

(defn outcome
  "Hides the guards of `fence`, which may be nil, from `outcome`. Throws ex-info `:locks/lost` if one of them failed."
  [fence {:keys [failed-guard] :as outcome}]
  (if (and fence failed-guard)
    (let [place (- (long failed-guard) (count (grants fence)))]
      (if (neg? place)
        (throw (lost (nth (grants fence) failed-guard)))
        (assoc outcome :failed-guard place)))
    outcome))
