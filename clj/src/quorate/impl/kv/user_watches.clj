(ns quorate.impl.kv.user-watches
  "Starts, lists and ends a program's own watches, as opposed to those of shared data, queues and logs."
  (:require [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.kv-op :as kv-op]
            [quorate.impl.kv.calls :refer [coder-of runtime]]
            [quorate.impl.kv.cursors :as cursors]
            [quorate.impl.kv.watch-start :as watch-start]
            [quorate.impl.kv.watches :as watches]
            [quorate.impl.node :as node]
            [quorate.impl.node.coordination :as coordination]
            [quorate.impl.per-node :refer [defstate]]))

(set! *warn-on-reflection* true)

(defstate ^:private described
  "An atom of the descriptions of the watches that [[watch!]] has started, by number."
  [_]
  (atom {}))

(defn watch!
  "See `quorate.kv/watch!`, which has checked the options."
  [store key {:keys [prefix? from-revision cursor] :or {from-revision 0}} f]
  (let [rt     (runtime store)
        coder  (coder-of store)
        stored ((if prefix? kv-op/prefix-bytes kv-op/key-bytes) coder key)]
    (when-not (ifn? f)
      (throw (errors/error :raft/invalid (str "A watch must be a function, not " (pr-str f) "."))))
    (when (and cursor (pos? (long from-revision)))
      (throw (errors/error :raft/invalid "Pass either :cursor or :from-revision, not both." {:key :cursor})))
    (when (and (nil? cursor) (zero? (long from-revision)))
      (watch-start/catch-up! rt stored prefix?))
    (let [watch (if cursor
                  (cursors/watch! rt coder (cursors/selection coder key prefix?) cursor f)
                  (watches/watch! rt coder key prefix? from-revision f))]
      (coordination/probe! rt watch stored prefix?)
      (swap! (described rt) assoc watch {:watch watch, :key key, :prefix? (boolean prefix?)})
      watch)))

(defn listed
  "See `quorate.kv/watches`."
  [rt]
  (if (node/closed? rt) [] (vec (sort-by :watch (vals @(described rt))))))

(defn unwatch!
  "See `quorate.kv/unwatch!`."
  [rt watch]
  (swap! (described rt) dissoc watch)
  (watches/unwatch! rt watch))
