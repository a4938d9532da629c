(ns quorate.impl.kv.changes
  "Long polling for key changes, as used over HTTP. No state is kept between calls."
  (:require [quorate.impl.codec.abi :as abi]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.kv-op :as kv-op]
            [quorate.impl.codec.kv-read :as read]
            [quorate.impl.codec.kv-watch :as watch]
            [quorate.impl.codec.split-keys :as split-keys]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.futures :as futures :refer [then]]
            [quorate.impl.kv.cursors :as cursors]
            [quorate.impl.kv.ranges :as ranges]
            [quorate.impl.kv.watches :as kv-watches]
            [quorate.impl.node :as node]
            [quorate.impl.threads.background :as background]
            [quorate.impl.threads.runner :as runner])
  (:import (clojure.lang ExceptionInfo)
           (java.util.concurrent CompletableFuture)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private limit {:changes 1000, :bytes (* 16 1024 1024)})

(def ^:private ^:const replay-ms
  "How long a response waits for the partitions' past changes. Without that, a busy one would starve the others."
  1000)

(def ^:private ^:const recheck-ms "Nothing announces a partition that has caught up without a matching change." 10)

(defn- after-ms ^CompletableFuture [rt ms]
  (let [due (CompletableFuture.)]
    (runner/cancel-with! due (background/later! rt ms #(.complete due nil)))
    due))

(defn- caught-up!
  "A future of the next batch of the watch `number`; see `cursors/take!` for `mode`."
  [rt selected number mode]
  (let [deadline-ns (+ (System/nanoTime) (* 1000000 replay-ms))]
    (futures/iterate! (fn [mode]
                        (let [batch (cursors/take! rt selected number mode)]
                          (if (or batch (= :at-once mode))
                            (futures/done (reduced batch))
                            (then (after-ms rt recheck-ms)
                                  (fn [_] (if (< (System/nanoTime) deadline-ns) :caught-up :at-once))))))
                      mode)))

(defn- watched!
  "A future of the first batch after `after` that has news, or of an empty one after `wait-ms`. Completing it ends the
  wait. nil if this process does not know of `after`."
  ^CompletableFuture [rt selected after wait-ms timeout-ms]
  (let [woken (atom (CompletableFuture.))
        wake! #(.complete ^CompletableFuture @woken nil)]
    (when-let [number (cursors/open! rt selected after limit (constantly #(runner/offer! (:watches rt) wake!)))]
      (let [out    (node/answer rt)
            late   (after-ms rt wait-ms)
            settle (fn [batch]
                     (cond (or (seq (:events batch)) (:more? batch) (.isDone out))
                           (reduced batch)

                           ;; An isolated server also sees no changes, so an empty answer needs a quorum.
                           (.isDone late)
                           (-> (cursors/confirm! rt selected timeout-ms)
                               (then (fn [_] (caught-up! rt selected number :caught-up-again)))
                               (then reduced))))
            step   (fn [_]
                     (-> (CompletableFuture/anyOf (into-array CompletableFuture [@woken late]))
                         (then (fn [_]
                                 (reset! woken (CompletableFuture.))
                                 (caught-up! rt selected number :caught-up)))
                         (then settle)))]
        (futures/on-complete! out (fn [_ _] (.cancel late false) (kv-watches/unwatch! rt number)))
        (futures/relay! (futures/iterate! step nil) out)
        out))))

(defn- present!
  "A future of the position after every acknowledged write: a revision if `number?` and one will do, else a cursor."
  [rt {:keys [key] :as selected} number? timeout-ms]
  (let [cursor! #(cursors/present! rt selected timeout-ms)
        spans?  #(ranges/split-key-within rt key)]
    (if (or (not number?) (spans?))
      (cursor!)
      ;; Unlike a barrier, a scan waits for any split of these keys that has begun its cutover.
      (then (node/request! rt abi/kind-read :scan
                           (read/scan-request kv-op/encoded (node/consistency-of nil) key {:limit 1, :keys-only? true})
                           timeout-ms #(.getLong (wire/buffer %)))
            #(if (spans?) (cursor!) %)))))

(defn- ambiguous [rt {:keys [key]} prefix]
  (let [split-key (when (seq prefix) (ranges/split-key-within rt key))]
    (errors/error :raft/cross-partition
                  (str "Revisions are per partition, and "
                       (if split-key
                         (str "this prefix spans the split key " (pr-str (split-keys/readable split-key)))
                         "these keys span several")
                       ": omit after to start now, or take it from a listing with watch=true."))))

(defn since!
  "Returns a CompletableFuture of `{:changes [..] :next position}`: the changes (see [[kv-watch/event]]) under `prefix`
  after the position `after`, and the one for the next call. Transactions are never split within a partition. Waits up
  to `wait-ms` for the first change; completing or cancelling the future ends the wait.

  `after` is a revision or a cursor; `:next` is of the same kind, except that a cursor replaces a revision once the
  prefix spans partitions. For nil and `:now` there are no changes, and `:next` is the present revision or cursor.

  `:compacted? true` means that changes before `:next` are missing. It is also set if the cluster never reached `after`,
  for example after a restore. Without a quorum, fails within `timeout-ms` rather than reporting no changes."
  ^CompletableFuture [rt coder prefix after wait-ms timeout-ms]
  (let [selected (cursors/selection coder prefix true)
        number?  (not (or (string? after) (= :now after)))
        ended    (CompletableFuture.)
        answer   (fn [{:keys [events lost? revision cursor]}]
                   (cond-> {:changes (mapv #(watch/event coder %) events), :next (or (when number? revision) cursor)}
                     lost? (assoc :compacted? true)))
        poll!    (fn []
                   (when-let [wait (try (watched! rt selected after wait-ms timeout-ms)
                                        (catch ExceptionInfo e
                                          (throw (if (= :raft/cross-partition (:error (ex-data e)))
                                                   (ambiguous rt selected prefix)
                                                   e))))]
                     (runner/cancel-with! ended wait)
                     (then wait answer)))
        start!   (fn [fields] (then (present! rt selected number? timeout-ms) #(assoc fields :changes [], :next %)))
        result   (if (contains? #{nil :now} after)
                   (start! {})
                   (or (poll!)
                       (then (cursors/confirm! rt selected timeout-ms)
                             (fn [_] (or (poll!) (start! {:compacted? true}))))))]
    (futures/on-complete! result (fn [_ _] (.complete ended nil)))
    result))
