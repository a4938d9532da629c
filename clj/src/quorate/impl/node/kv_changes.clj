(ns quorate.impl.node.kv-changes
  "Changes of keys for clients that ask again and again, such as those of HTTP: nothing stays open between two calls."
  (:require [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.kv-op :as kv-op]
            [quorate.impl.codec.split-keys :as split-keys]
            [quorate.impl.node :as node]
            [quorate.impl.node.kv-watches :as kv-watches]
            [quorate.impl.node.partitions :as partitions]
            [quorate.impl.threads.runner :as runner])
  (:import (java.util.concurrent CompletableFuture TimeUnit)
           (java.util.function BiConsumer Function)
           (quorate.impl Answer)))

(set! *warn-on-reflection* true)

(def ^:private ^:const changes-max "An answer ends with the transaction with which it has so many changes." 1000)

(def ^:private ^:const past-ms "How long past changes may take to come from the leader of a partition, which may die meanwhile." 1000)

(defn check-prefix
  "Throws ex-info `:raft/cross-partition` unless the keys that begin with the byte array `prefix` are in one partition."
  [rt prefix]
  (when-let [border (partitions/border-within rt (kv-op/prefix-bytes kv-op/raw prefix))]
    (throw (errors/error :raft/cross-partition
                         (str "Each partition has revisions of its own, "
                              (if (seq prefix)
                                (str "and this prefix reaches over the border " (pr-str (split-keys/readable border)))
                                "so changes need a prefix")
                              ": give one whose keys are in one partition.")))))

(defn- watched!
  "[[since!]] on a node that has applied everything up to `index`, which is not less than `after`."
  ^CompletableFuture [rt prefix after wait-ms index]
  (let [out     (node/answer rt)
        ;; Only used on the thread of this watch.
        found   (volatile! [])
        ;; If there is a past, the engine sends it first, and then progress. Until then nobody knows whether there are changes.
        past?   (< (long after) (long index))
        state   (atom {:upto after, :known? (not past?), :late? false})
        answer! (fn [changes revision] (.complete ^Answer out {:changes changes, :next revision}))
        change! (fn [{:keys [revision] :as change}]
                  (let [changes @found, last-revision (:revision (peek changes))]
                    (if (and (<= (long changes-max) (count changes)) (not= revision last-revision))
                      (answer! changes last-revision)
                      (vreset! found (conj changes change)))))
        watch   (kv-watches/watch! rt kv-op/raw prefix true (inc (long after)) true
                                   (fn [{:keys [type revision oldest] :as event}]
                                     (when-not (.isDone out)
                                       (case type
                                         (:put :delete) (change! event)
                                         :progress      (if (seq @found)
                                                          (answer! @found revision)
                                                          (when (:late? (swap! state assoc :upto revision, :known? true))
                                                            (answer! [] revision)))
                                         :compacted     (.complete ^Answer out {:changes [], :compacted? true, :next (dec (long oldest))})
                                         nil))))
        timer   (runner/later! wait-ms (fn []
                                          (let [{:keys [upto known?]} (swap! state assoc :late? true)]
                                            (when known?
                                              (answer! [] upto)))))]
    (when (partitions/partitioned? rt)
      (.completeOnTimeout out {:changes [], :next after} (+ (long wait-ms) past-ms) TimeUnit/MILLISECONDS))
    (.whenComplete out (reify BiConsumer
                         (accept [_ _ _]
                           (.cancel ^CompletableFuture timer false)
                           (kv-watches/unwatch! rt watch))))
    out))

(defn- unless-cut-off
  "`answer`, a future. Without changes it needs a quorum for the key `stored`: a node that is cut off hears of none."
  ^CompletableFuture [^CompletableFuture answer rt stored timeout-ms]
  (.thenCompose answer
                (reify Function
                  (apply [_ {:keys [changes compacted?] :as found}]
                    (if (or compacted? (seq changes))
                      (CompletableFuture/completedFuture found)
                      (.thenApply (node/barrier! rt {:timeout-ms timeout-ms} stored)
                                  (reify Function (apply [_ _] found))))))))

(defn since!
  "A CompletableFuture of the changes of keys that begin with the byte array `prefix` after the revision `after`, as [[kv-op/event]] has them, and the revision for
  the next call: `{:changes [..] :next n}`. Transactions are whole. Waits up to `wait-ms` for the first change. `:compacted? true` says that the store no longer
  knows all changes after `after`; it does from `:next` on. So it does if the cluster, asked within `timeout-ms`, has not reached `after`: it was
  restored from a backup, or is another one. Fails instead of reporting no changes if this node has no quorum."
  ^CompletableFuture [rt prefix after wait-ms timeout-ms]
  (let [stored (when (partitions/partitioned? rt) (kv-op/prefix-bytes kv-op/raw prefix))
        ;; The index in the status is not that of a partition.
        index  (when-not stored (:index (node/live-status rt)))
        watch! #(unless-cut-off (watched! rt prefix after wait-ms %) rt stored timeout-ms)]
    (if (and index (<= (long after) (long index)))
      (watch! index)
      (.thenCompose (node/barrier! rt {:timeout-ms timeout-ms} stored)
                    (reify Function
                      (apply [_ index]
                        (if (<= (long after) (long index))
                          (watch! index)
                          (CompletableFuture/completedFuture {:changes [], :compacted? true, :next index}))))))))
