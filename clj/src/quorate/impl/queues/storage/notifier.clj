(ns quorate.impl.queues.storage.notifier
  "Signals changes under a prefix without decoding the events."
  (:require [quorate.impl.data.subscription :as subscription]
            [quorate.impl.node :as node]))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:const written "The first byte of a put event." 1)
(def ^:const deleted "The first byte of a delete event." 2)

(defn register!
  "Calls `(notify)` after each put under `prefix` (each delete, with `deletions?`) and when events are dropped. It runs
  on the events thread and must not block. Returns an id for [[remove!]]. Throws ex-info `:raft/overloaded` or
  `:raft/shutdown`."
  [rt prefix deletions? notify]
  (let [other (if deletions? written deleted)]
    (subscription/watch-keys! rt prefix #(when-not (== (long other) (long (aget ^bytes % 0))) (notify)))))

(defn remove!
  "Removes a watch created by [[register!]]."
  [rt watch]
  (when-not (node/closed? rt)
    (subscription/unwatch! rt watch)))
