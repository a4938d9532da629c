(ns quorate.impl.threads.outcomes
  "Waits for work that a handler has returned instead of finishing it."
  (:require [quorate.impl.optional :as optional])
  (:import (clojure.core Eduction)
           (clojure.lang Cons IDeref IPending LazySeq PersistentHashSet)
           (java.util List)
           (java.util.concurrent CompletionStage ExecutionException Future)
           (quorate.impl Runner)))

(set! *warn-on-reflection* true)

(defn- value-of
  "An interrupt cancels `future`, as it would have stopped a handler that did the work itself."
  [^Future future]
  (try
    (when-not (.isDone future)
      (Runner/aboutToWait))
    (.get future)
    (catch ExecutionException e
      (throw (or (ex-cause e) e)))
    (catch InterruptedException e
      (.cancel future true)
      (throw e))))

(defn- channel?
  "A program that has a channel has loaded core.async, which is optional."
  [x]
  (when-let [port (optional/loaded-var 'clojure.core.async.impl.protocols/ReadPort)]
    (instance? (:on-interface @port) x)))

(defn- take-from [channel]
  (let [x ((optional/resolve-var 'clojure.core.async/<!!) channel)]
    (if (instance? Throwable x) (throw x) x)))

(defn- elements?
  "Other seqs, such as those of `range` and `cycle`, may be endless. A map or a shared set is a result, and not work."
  [x]
  (if (seq? x)
    (or (instance? LazySeq x) (instance? Cons x) (list? x))
    (or (instance? List x) (instance? PersistentHashSet x) (instance? Eduction x))))

(defn await!
  "Waits for `result` if it is a future, promise or channel, and realizes it if it is a lazy sequence; then likewise for
  what that yields, and for the elements of a vector, list or set. Throws the failure of a future, or an exception that
  a channel delivers."
  [result]
  (cond
    (nil? result)                      nil
    (instance? CompletionStage result) (recur (value-of (.toCompletableFuture ^CompletionStage result)))
    (instance? Future result)          (recur (value-of result))

    (elements? result)
    ;; Collected first, so that futures run at the same time.
    (run! await! (into [] (filter (fn [x]
                                    (when (Thread/interrupted)
                                      (throw (InterruptedException.)))
                                    (some? x)))
                       result))

    (and (instance? IPending result) (instance? IDeref result)) (do @result nil)
    (channel? result)                                           (recur (take-from result))))
