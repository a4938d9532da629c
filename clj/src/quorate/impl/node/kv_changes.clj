(ns quorate.impl.node.kv-changes
  "Changes of keys for clients that ask again and again, such as those of HTTP: nothing stays open between two calls."
  (:require [quorate.impl.codec.kv-op :as kv-op]
            [quorate.impl.node :as node]
            [quorate.impl.node.kv-watches :as kv-watches]
            [quorate.impl.threads.runner :as runner])
  (:import (java.util.concurrent CompletableFuture)
           (java.util.function BiConsumer Function)
           (quorate.impl Answer)))

(set! *warn-on-reflection* true)

(def ^:private ^:const changes-max "An answer ends with the transaction with which it has so many changes." 1000)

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
    (.whenComplete out (reify BiConsumer
                         (accept [_ _ _]
                           (.cancel ^CompletableFuture timer false)
                           (kv-watches/unwatch! rt watch))))
    out))

(defn since!
  "A CompletableFuture of the changes of keys that begin with the byte array `prefix` after the revision `after`, as [[kv-op/event]] has them, and the revision for
  the next call: `{:changes [..] :next n}`. Transactions are whole. Waits up to `wait-ms` for the first change. `:compacted? true` says that the store no longer
  knows all changes after `after`; it does from `:next` on. So it does if the cluster, asked within `timeout-ms`, has not reached `after`: it was
  restored from a backup, or is another one."
  ^CompletableFuture [rt prefix after wait-ms timeout-ms]
  (let [index (:index (node/live-status rt))]
    (if (<= (long after) (long index))
      (watched! rt prefix after wait-ms index)
      (.thenCompose (node/barrier! rt {:timeout-ms timeout-ms})
                    (reify Function
                      (apply [_ index]
                        (if (<= (long after) (long index))
                          (watched! rt prefix after wait-ms index)
                          (CompletableFuture/completedFuture {:changes [], :compacted? true, :next index}))))))))
