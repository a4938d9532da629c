(ns quorate.impl.queues.notifier
  "Signals changes under a prefix without decoding the events."
  (:require [quorate.impl.codec.kv-op :as kv-op]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.data.encoded :as encoded]
            [quorate.impl.node :as node]
            [quorate.impl.node.kv-watches :as kv-watches]
            [quorate.impl.threads.pending :as pending]))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const written "The first byte of a put event." 1)
(def ^:private ^:const deleted "The first byte of a delete event." 2)

(defn register!
  "Calls `(notify)` after each put under `prefix` (each delete, with `deletions?`) and when events are dropped. It runs
  on the events thread and must not block. Returns an id for [[remove!]]. Throws ex-info `:raft/overloaded` or
  `:raft/shutdown`."
  [{:keys [kv-watches] :as rt} prefix deletions? notify]
  (let [request (kv-op/watch-request encoded/coder 0 true false prefix)
        other   (if deletions? written deleted)]
    (pending/shared (:pending rt)
                    (fn []
                      (let [watch (.getLong (wire/buffer (node/control rt wire/op-watch request)))]
                        (swap! kv-watches assoc watch (fn [^bytes event]
                                                        (when-not (= (long other) (long (aget event 0)))
                                                          (notify))))
                        watch)))))

(defn remove!
  "Removes a watch created by [[register!]]."
  [rt watch]
  (when-not (node/closed? rt)
    (kv-watches/unwatch! rt watch)))
