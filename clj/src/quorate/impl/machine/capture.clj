(ns quorate.impl.machine.capture
  "Captures a state between two entries, so that its snapshot has exactly that index even if the state is mutable.

  A lazy sequence that overflows the stack loses its elements: Clojure has already cleared its locals, so the next
  traversal succeeds with fewer of them. A retried snapshot would make that permanent. Each machine therefore has an
  atom, `overflowed`, that stops its snapshots from then on, until the state is replaced."
  (:require [quorate.impl.codec.errors :as errors])
  (:import (quorate.impl Failures StateCopy)))

(set! *warn-on-reflection* true)

(defn explained
  "The exception `t`, or a wrapper that explains it if it has no message; nil for nil."
  [^Throwable t]
  (some-> t Failures/explained))

(defn- lazy-overflow? [^Throwable t]
  (and (instance? StackOverflowError t)
       (let [classes (map #(.getClassName ^StackTraceElement %) (.getStackTrace t))]
         (or (empty? classes) (some #{"clojure.lang.LazySeq"} classes)))))

(defn note-failure!
  "Records in `overflowed` if the traversal of a state failed with `t` because a lazy sequence overflowed the stack."
  [overflowed t]
  (when (some lazy-overflow? (take-while some? (iterate ex-cause t)))
    (reset! overflowed true)))

(defn- check-intact [overflowed]
  (when @overflowed
    (throw (errors/error :raft/snapshot
                         (str (ex-message (explained (StackOverflowError.)))
                              " The sequence may have lost elements in memory, so this server takes no snapshots and"
                              " keeps its log. Restart it with the corrected code.")))))

(defn- guarded [overflowed f]
  (check-intact overflowed)
  (let [result (try
                 (f)
                 (catch Throwable t
                   (note-failure! overflowed t)
                   (check-intact overflowed)
                   (throw (explained t))))]
    ;; A digest may have overflowed meanwhile.
    (check-intact overflowed)
    result))

(defn capture!
  "Captures the result of `(state)`; call it on the apply thread. `(encode! value)` must write the value and return a
  function that completes the file. Returns a map of

      :value    a copy of the state, or the state itself
      :live?    true if it could not be copied, so later entries may change it. It has then been encoded already
      :finish!  a function that does the rest of the work, on any thread"
  [overflowed types state encode!]
  (guarded overflowed
           (fn []
             (let [value (state)
                   copy  (StateCopy/of value (:written types))]
               (if (identical? StateCopy/IMPOSSIBLE copy)
                 (let [complete! (encode! value)]
                   {:value value, :live? true, :finish! #(guarded overflowed complete!)})
                 {:value copy, :live? false, :finish! (fn [] (guarded overflowed #((encode! copy))))})))))
