(ns quorate.impl.machine.capture
  "Captures a state between two entries, so that its snapshot has exactly that index even if the state is mutable.

  A lazy sequence that throws, or overflows the stack, loses its elements: Clojure has already cleared its locals, so
  the next traversal succeeds with fewer of them. A retried snapshot would make that permanent. Each machine therefore
  has an atom, `damage`, that keeps the exception and stops its snapshots from then on, until the state is replaced."
  (:require [clojure.string :as str]
            [quorate.impl.codec.errors :as errors])
  (:import (quorate.impl Failures Sequences$Broken StateCopy)))

(set! *warn-on-reflection* true)

(defn explained
  "The exception `t`, or a wrapper that explains it if it has no message; nil for nil."
  [^Throwable t]
  (some-> t Failures/explained))

(defn- from-lazy-sequence?
  "True if `t` may have passed through a lazy sequence that a state machine's code was realizing."
  [^Throwable t]
  (let [classes (map #(.getClassName ^StackTraceElement %) (.getStackTrace t))
        callers (drop-while #(not= "clojure.lang.LazySeq" %) classes)]
    (cond
      (instance? Sequences$Broken t)   true
      ;; The JVM omits the trace of its own exceptions once they are frequent.
      (empty? classes)                 (= "java.lang" (.getPackageName (class t)))
      (instance? StackOverflowError t) (seq callers)
      ;; Otherwise the sequence is that of a program that starts its servers lazily.
      :else                            (some #(str/starts-with? % "quorate.impl.machine") callers))))

(defn note-failure!
  "Records in `damage` if the traversal of a state failed with `t` because a lazy sequence threw."
  [damage t]
  (when-let [thrown (first (filter from-lazy-sequence? (take-while some? (iterate ex-cause t))))]
    (compare-and-set! damage nil thrown)))

(defn- check-intact [damage]
  (when-let [thrown @damage]
    (throw (errors/error :raft/snapshot
                         (str "A lazy sequence in the state failed: "
                              (str/replace (ex-message (explained thrown)) #"\.?$" "") ". The sequence may have lost"
                              " elements in memory, so this server takes no snapshots and keeps its log. Restart it"
                              " with the corrected code.")
                         nil
                         thrown))))

(defn- guarded
  "Returns `(f)`, unless there is `damage` before or after it: a digest may fail meanwhile."
  [damage f]
  (check-intact damage)
  (let [result (try
                 (f)
                 (catch Throwable t
                   (check-intact damage)
                   (throw (explained t))))]
    (check-intact damage)
    result))

(defn- captured [damage types state encode!]
  (let [value (state)
        copy  (StateCopy/of value (:written types))]
    ;; Either way, all sequences have been realized before `:finish!`.
    (if (identical? StateCopy/IMPOSSIBLE copy)
      (let [complete! (encode! value)]
        {:value value, :live? true, :finish! #(guarded damage complete!)})
      {:value copy, :live? false, :finish! (fn [] (guarded damage #((encode! copy))))})))

(defn capture!
  "Captures the result of `(state)`; call it on the apply thread. `(encode! value)` must write the value and return a
  function that completes the file. Returns a map of

      :value    a copy of the state, or the state itself
      :live?    true if it could not be copied, so later entries may change it. It has then been encoded already
      :finish!  a function that does the rest of the work, on any thread"
  [damage types state encode!]
  (guarded damage
           #(try
              (captured damage types state encode!)
              (catch Throwable t
                (note-failure! damage t)
                (throw t)))))
