(ns quorate.replay
  "Recordings of what happened, to try another version of a reducer on them before it is deployed.

      (replay/record! node \"friday.rec\" {:from 100000 :to 200000})   ; on a server of the cluster
      (replay/run \"friday.rec\" new-reducer)                          ; anywhere; needs no cluster
      ;; => {:ok? false, :index 123456, :differs :result, :entry {:op :pay ..}, :result {:error ..}}

  `quorate.raft/history` reads entries without a file, and `quorate.raft/state-at` shows a former state."
  (:require [quorate.impl.codec :as codec]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.config.options :as options]
            [quorate.impl.machine :as machine]
            [quorate.impl.machine.digests :as digests]
            [quorate.impl.replay.history :as history]
            [quorate.impl.replay.recording :as recording])
  (:import (quorate.impl.codec.records Entry)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(defn record!
  "Writes the entries of `node` to `file`, with the state before them, and with what its reducer makes of them. `node` may also be the path of a stopped
  node's data directory; then `opts` needs its `:reducer`, and its `:initial-state`, `:readers` and `:writers`, if it had any.

  `opts`: `:from` and `:to`, the first and the last index (all since the oldest state that is kept). Blocks, and applies the entries once more on this thread; the node goes
  on meanwhile. Returns `{:from :to :entries n}`. Throws ex-info `:raft/compacted` when the log does not reach back that far, see `:keep-history`, and
  `:raft/invalid` without a reducer."
  ([node file] (record! node file nil))
  ([node file opts]
   (let [{:keys [from to] :as opts} (options/check! `record! #{:from :to :reducer :initial-state :readers :writers} opts)
         source (history/source node (dissoc opts :from :to))
         _      (history/check-range from to)
         from   (long (or from (min (inc (history/first-state source)) (long (or to Long/MAX_VALUE)))))
         m      (history/machine-at source (dec from))
         [n last-index] (recording/write! file from (recording/rules (:config source)) m (history/entries source from to))]
     {:from from, :to last-index, :entries n})))

(defn- difference
  "What `m` does differently with an item of a recording, or nil. `same` is the last index with the same state; nil at the first item, which always has its state."
  [{:keys [types writers] :as rules} m {:keys [^Entry entry result-hash state-hash]} same]
  (let [result (machine/step! m entry)
        found  (fn [what] (cond-> {:ok? false, :index (.-index entry), :differs what, :entry (codec/decode-span types (.-body entry)), :result result}
                            (and (= :state what) same (< (inc (long same)) (.-index entry))) (assoc :since (inc (long same)))))]
    (cond
      (not= result-hash (digests/result-hash rules result))                                 (found :result)
      (and state-hash (not= state-hash (digests/state-hash (machine/current m) writers))) (found :state))))

(defn run
  "Lets `reducer` apply the entries of the recording in `file`. Returns `{:ok? true :entries n}` if it gives the same states and results as the reducer that
  was recorded, otherwise the first difference:

      :ok?      false
      :index    the index of the entry
      :differs  :result or :state
      :entry    the entry
      :result   what `reducer` returned for it
      :since    with :state, if the states in between were not recorded because they are large: the first entry that may have made the difference

  Results that EDN cannot hold, and exceptions, are compared by their class. `opts`: `:readers` and `:writers`, as in the node's configuration. Throws
  ex-info `:raft/invalid` when the file is no recording, `:raft/corrupt` when it is damaged."
  ([file reducer] (run file reducer nil))
  ([file reducer opts]
   (let [opts (options/check! `run #{:readers :writers} opts)
         {:keys [types] :as rules} (recording/rules opts)]
     (when-not (ifn? reducer)
       (throw (errors/error :raft/invalid "The reducer must be a function (fn [state entry ctx] [state' result]).")))
     (recording/reading file types
                        (fn [state next-item]
                          (let [m (machine/reducer-machine "replay" reducer state types (fn [_ _]))]
                            (loop [n 0, same nil]
                              (if-let [item (next-item)]
                                (or (difference rules m item same)
                                    (recur (inc n) (if (:state-hash item) (.-index ^Entry (:entry item)) same)))
                                {:ok? true, :entries n}))))))))
