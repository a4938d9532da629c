(ns quorate.impl.data.committed
  "Finds the state of a map or set that a commit was applied to.

  Guards cover only the entries that a function looked up, so that updates of different entries do not conflict. But its
  caller may get the whole collection. The other entries therefore come from the state just before the commit, which the
  cache passes through before the command is acknowledged."
  (:require [quorate.impl.data.cache :as cache]
            [quorate.impl.data.observer :as observer]
            [quorate.impl.data.view :as view])
  (:import (quorate.impl.data Notes)
           (quorate.impl.data.cache State)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(defn record!
  "Starts collecting the states of `source`, until [[stop!]]. Call it before sending the command."
  [cache source]
  (let [ready (cache/ready source)]
    {:cache cache, :source source, :ready (when (.isDone ready) ready)
     :observer (cache/observe! cache source (fn [_]))}))

(defn stop! [{:keys [cache source observer]}]
  (cache/ignore! cache source observer))

(defn- recorded-before [o revision]
  (loop [^State state (observer/seen o)]
    (let [[_ ^State later] (observer/take! o 0)]
      (cond
        (and later (< (.-changed later) (long revision))) (recur later)
        (observer/skipped-before? o (long revision))      nil
        :else                                             (.-cells state)))))

(defn cells-before!
  "The cells just before `revision`. If that is nil, or a reload or a full backlog has skipped them, the current ones,
  which are at least not stale."
  [{:keys [source ready observer]} revision]
  (or (when (and revision (identical? ready (cache/ready source)))
        (recorded-before observer revision))
      (.-cells (cache/state source))))

(defn rebase!
  "Makes the values that are tracked by `notes` show the cells `(before)` in the entries that were not looked up."
  [^Notes notes before]
  (when-not (.isWhole notes)
    (.rebase notes (delay (view/with-changes (before) (.seen notes))))))
