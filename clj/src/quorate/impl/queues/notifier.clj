(ns quorate.impl.queues.notifier
  "Tells when something was written below a prefix. Nobody needs to know what, so the events are not read."
  (:require [quorate.impl.codec.kv-op :as kv-op]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.data.encoded :as encoded]
            [quorate.impl.node :as node]
            [quorate.impl.node.kv-watches :as kv-watches]
            [quorate.impl.threads.pending :as pending]))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const written "The first byte of the event of a write." 1)
(def ^:private ^:const deleted "That of the event of a deletion." 2)

(defn hang!
  "Calls `(ring)` on the events thread, which must not wait, after each write below `prefix`, or with `deletions?` after each deletion, and when events
  were lost. Returns a number for [[remove!]]. Throws ex-info `:raft/overloaded`, `:raft/shutdown`."
  [{:keys [kv-watches] :as rt} prefix deletions? ring]
  (let [request (kv-op/watch-request encoded/coder 0 true false prefix)
        other   (if deletions? written deleted)]
    (pending/shared (:pending rt)
                    (fn []
                      (let [watch (.getLong (wire/buffer (node/control rt wire/op-watch request)))]
                        (swap! kv-watches assoc watch (fn [^bytes event]
                                                        (when-not (= (long other) (long (aget event 0)))
                                                          (ring))))
                        watch)))))

(defn remove!
  "Ends a [[hang!]]."
  [rt watch]
  (when-not (node/closed? rt)
    (kv-watches/unwatch! rt watch)))
