(ns quorate.impl.node.kv-changes
  "Long polling for key changes, as used over HTTP. No state is kept between calls."
  (:require [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.kv-op :as kv-op]
            [quorate.impl.codec.split-keys :as split-keys]
            [quorate.impl.futures :as futures]
            [quorate.impl.node :as node]
            [quorate.impl.node.barriers :as barriers]
            [quorate.impl.node.kv-watches :as kv-watches]
            [quorate.impl.node.partitions :as partitions]
            [quorate.impl.threads.background :as background]
            [quorate.impl.threads.runner :as runner])
  (:import (java.util.concurrent CompletableFuture)
           (quorate.impl Answer)))

(set! *warn-on-reflection* true)

(def ^:private ^:const changes-max "A response ends at the first transaction boundary after this many changes." 1000)

(def ^:private ^:const replay-ms
  "Extra time for a partition's leader to replay past changes; it may fail while doing so."
  1000)

(defn check-prefix
  "Throws ex-info `:raft/cross-partition` unless the keys that begin with `prefix` are in one partition."
  [rt coder prefix]
  (when-let [split-key (partitions/split-key-within rt (kv-op/prefix-bytes coder prefix))]
    (throw (errors/error :raft/cross-partition
                         (str "Revisions are per partition, "
                              (if (seq prefix)
                                (str "and this prefix spans the split key " (pr-str (split-keys/readable split-key)))
                                "so changes need a prefix")
                              ": use a prefix within one partition.")))))

(defn- watched!
  "Implements [[since!]] once this node has applied `index`, which is at least `after`."
  ^CompletableFuture [rt coder prefix after wait-ms index]
  (let [out     (node/answer rt)
        ;; Confined to the watch's thread.
        found   (volatile! [])
        ;; The engine replays past changes before reporting progress. An empty response must wait for that report.
        replay? (< (long after) (long index))
        state   (atom {:upto after, :known? (not replay?), :late? false})
        answer! (fn [changes revision] (.complete ^Answer out {:changes changes, :next revision}))
        change! (fn [{:keys [revision] :as change}]
                  (let [changes @found, last-revision (:revision (peek changes))]
                    (if (and (<= (long changes-max) (count changes)) (not= revision last-revision))
                      (answer! changes last-revision)
                      (vreset! found (conj changes change)))))
        watch   (kv-watches/watch! rt coder prefix true (inc (long after)) true
                                   (fn [{:keys [type revision oldest] :as event}]
                                     (when-not (.isDone out)
                                       (case type
                                         (:put :delete) (change! event)
                                         :progress      (if (seq @found)
                                                          (answer! @found revision)
                                                          (when (:late? (swap! state assoc :upto revision,
                                                                               :known? true))
                                                            (answer! [] revision)))
                                         :compacted     (.complete ^Answer out {:changes [], :compacted? true,
                                                                                :next (max 0 (dec (long oldest)))})
                                         nil))))
        timer   (background/later! rt wait-ms (fn []
                                                (let [{:keys [upto known?]} (swap! state assoc :late? true)]
                                                  (if known?
                                                    (answer! [] upto)
                                                    (node/fail-on-close! rt out)))))]
    (when (partitions/partitioned? rt)
      (runner/cancel-with! out (background/later! rt (+ (long wait-ms) replay-ms) #(answer! [] after))))
    (futures/on-complete! out
                          (fn [_ _]
                            (.cancel ^CompletableFuture timer false)
                            (kv-watches/unwatch! rt watch)))
    out))

(defn- barrier! [rt stored timeout-ms]
  (node/barrier! rt {:timeout-ms timeout-ms} (barriers/scoped rt stored [stored])))

(defn- require-quorum
  "Confirms an empty `answer` with a read barrier for the key `stored`, because an isolated node also sees no changes."
  ^CompletableFuture [answer rt stored timeout-ms]
  (futures/then-compose answer
                        (fn [{:keys [changes compacted?] :as found}]
                          (if (or compacted? (seq changes))
                            (futures/done found)
                            (futures/then (barrier! rt stored timeout-ms) (constantly found))))))

(defn since!
  "Returns a CompletableFuture of `{:changes [..] :next n}`: the changes (see [[kv-watch/event]]) under
  `prefix` after revision `after`, and the revision for the next call. Transactions are never split. Waits up to
  `wait-ms` for the first change; completing or cancelling the future ends the wait.

  `:compacted? true` means that history is only available from `:next`. It is also set if `after` is ahead of the
  cluster, for example after a restore. Without a quorum, fails within `timeout-ms` rather than reporting no changes."
  ^CompletableFuture [rt coder prefix after wait-ms timeout-ms]
  (let [stored (kv-op/prefix-bytes coder prefix)
        ;; The status reports the root group's index, not the partition's.
        index  (when-not (partitions/partitioned? rt) (:index (node/live-status rt)))
        ended  (CompletableFuture.)
        watch! (fn [index]
                 (let [wait (watched! rt coder prefix after wait-ms index)]
                   (runner/cancel-with! ended wait)
                   (require-quorum wait rt stored timeout-ms)))
        result (if (and index (<= (long after) (long index)))
                 (watch! index)
                 (futures/then-compose (barrier! rt stored timeout-ms)
                                       (fn [index]
                                         (if (<= (long after) (long index))
                                           (watch! index)
                                           (futures/done {:changes [], :compacted? true, :next index})))))]
    (futures/on-complete! result (fn [_ _] (.complete ended nil)))
    result))
