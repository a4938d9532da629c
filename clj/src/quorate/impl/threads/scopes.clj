(ns quorate.impl.threads.scopes
  "The writes that a thread begins for a job or log entry, or under a lock; see `quorate.impl.Scope`."
  (:require [quorate.impl.threads.interrupts :as interrupts])
  (:import (clojure.lang ExceptionInfo)
           (java.util.function BooleanSupplier)
           (quorate.impl Answer Scope)))

(set! *warn-on-reflection* true)

(defn open!
  "Opens a scope on this thread. `hold` is nil, or the lock that fences its writes to the store `rt`: a map of the
  `:grant` and its function `:held?`."
  ^Scope [rt hold]
  (Scope/open (some-> hold (assoc :rt rt))
              (reify BooleanSupplier
                (getAsBoolean [_] (boolean ((:closed? rt)))))))

(defn begun!
  "Every public write passes its future, which may be nil, through this function."
  ^Answer [write]
  (Scope/note write))

(defn holds
  "The holds of this thread's scopes on the store `rt`, as a vector, or nil."
  [rt]
  (when-let [all (Scope/fences)]
    (not-empty (filterv #(identical? rt (:rt %)) all))))

(defn await-fenced!
  "Waits uninterruptibly for the writes that this thread has begun under a lock."
  []
  (interrupts/uninterrupted #(Scope/awaitFenced)))

(defn under
  "Calls `f` with the [[holds]] of another thread."
  [holds f]
  (let [opened (mapv #(open! (:rt %) %) holds)]
    (try
      (f)
      (finally
        (run! Scope/.close opened)))))

(defn- explained [failure]
  (if (instance? ExceptionInfo failure)
    (ex-info (str "A write has failed unnoticed. " (ex-message failure)
                  " To ignore that, add exceptionally to the write itself; one on allOf does not count.")
             (ex-data failure) failure)
    failure))

(defn check!
  "Waits for the writes of `scope`, which may be nil, and throws a failure that the program has not asked for. Does
  nothing on another thread."
  [^Scope scope]
  (some-> scope .await explained throw))

(defn end!
  "Waits uninterruptibly for the writes of `scope`, and closes it. Returns what [[check!]] would throw, or nil."
  [^Scope scope]
  (try
    (explained (interrupts/uninterrupted #(.await scope)))
    (finally
      (.close scope))))
