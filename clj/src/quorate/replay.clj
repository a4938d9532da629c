(ns quorate.replay
  "Record and replay: test a new version of a reducer against real entries before deploying it.

      (replay/record! node \"friday.rec\" {:from 100000 :to 200000})   ; on a server of the cluster
      (replay/run \"friday.rec\" new-reducer)                          ; anywhere; needs no cluster
      ;; => {:ok? false, :index 123456, :differs :result, :entry {:op :pay ..}, :result {:error ..}}

  `quorate.raft/history` reads entries without a file, and `quorate.raft/state-at` returns a past state."
  (:require [quorate.impl.codec :as codec]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.config.options :as options]
            [quorate.impl.machine :as machine]
            [quorate.impl.machine.digests :as digests]
            [quorate.impl.replay.history :as history]
            [quorate.impl.replay.recording :as recording]
            [quorate.impl.replay.versions :as versions])
  (:import (quorate.impl.codec.records Entry)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(defn record!
  "Records the entries of `node` to `file`, with the preceding state and hashes of the reducer's output. `node` may
  also be the path of a stopped node's data directory; `opts` must then include its `:reducer` and any
  `:initial-state`, `:readers`, `:writers`, `:machine-version` and `:migrate`.

  `opts`: `:from` and `:to`, an inclusive index range (by default, everything since the oldest retained state).

  Reapplies the entries on the calling thread while the node keeps serving. Returns `{:from :to :entries n}`. Throws
  ex-info `:raft/compacted` if the log does not go back far enough (see `:keep-history`), or `:raft/invalid` without a
  reducer."
  ([node file] (record! node file nil))
  ([node file opts]
   (let [{:keys [from to] :as opts} (options/check! `record!
                                                    #{:from :to :reducer :initial-state :readers :writers
                                                      :machine-version :migrate}
                                                    opts)
         source (history/source node (dissoc opts :from :to))
         _      (history/check-range from to)
         from   (long (or from (min (inc (history/first-state source)) (long (or to Long/MAX_VALUE)))))
         m      (history/machine-at source (dec from))
         [n last-index] (recording/write! file from (recording/rules (:config source)) m
                                          (history/entries source from to))]
     {:from from, :to last-index, :entries n})))

(defn- difference
  "Applies a recorded item to `m` and returns the difference, or nil. `same` is the last index at which the states
  matched; it is nil for the first item, which always has a state hash."
  [{:keys [types writers] :as rules} m {:keys [^Entry entry version result-hash state-hash]} same]
  (when version
    (versions/prepare! m rules (.-index entry) version))
  (let [result (machine/step! m entry)
        rules  (assoc rules :version (machine/version m))
        found  (fn [what] (cond-> {:ok? false, :index (.-index entry), :differs what,
                                   :entry (codec/decode-span types (.-body entry)), :result result}
                            (and (= :state what)
                                 same
                                 (< (inc (long same)) (.-index entry))) (assoc :since (inc (long same)))))]
    (cond
      (not (digests/same-result? rules result-hash result))
      (found :result)

      (and state-hash (not= state-hash (digests/state-hash (machine/current m) writers (:version rules))))
      (found :state))))

(defn- first-difference
  "Replays the items that `next-item` returns on `m`, and returns what [[run]] does."
  [rules m next-item]
  (loop [n 0, same nil]
    (let [{:keys [first-version entry state-hash] :as item} (next-item)]
      (cond
        (nil? item)   {:ok? true, :entries n}
        first-version (do (versions/assume! m rules first-version)
                          (recur n same))
        :else         (or (difference rules m item same)
                          (recur (inc n) (if state-hash (.-index ^Entry entry) same)))))))

(defn run
  "Replays the recording `file` through `reducer`. Returns `{:ok? true :entries n}` if all states and results match,
  and otherwise the first difference:

      :ok?       false
      :index     the entry's index
      :differs   :result or :state
      :entry     the entry
      :result    what `reducer` returned for it
      :since     the first entry that may be responsible, if the state was too large to hash after every entry

  Exceptions and results that EDN cannot represent are compared by class. Each entry has the machine version that it had
  in the cluster, so new code can be checked against the version that it will replace. `opts`: `:readers`, `:writers`,
  `:machine-version` and `:migrate`, as in the node's configuration.

  Throws ex-info `:raft/invalid` if the file is not a recording, `:raft/corrupt` if it is damaged, `:raft/refused` if it
  is newer than `:machine-version`, or `:raft/state-machine` if `:migrate` throws."
  ([file reducer] (run file reducer nil))
  ([file reducer opts]
   (let [opts (options/check! `run #{:readers :writers :machine-version :migrate} opts)
         {:keys [types] :as rules} (recording/rules opts)]
     (when-not (ifn? reducer)
       (throw (errors/error :raft/invalid "The reducer must be a function (fn [state entry ctx] [state' result]).")))
     (recording/reading file types
                        (fn [state next-item]
                          (let [m (machine/reducer-machine "replay" reducer state types (fn [_ _]) (:migrate opts))]
                            (first-difference rules m next-item)))))))
