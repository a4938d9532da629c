(ns quorate.impl.queues.workers.async-results
  "Notices a handler that returns a future or a channel instead of waiting for it.

  Its job is acknowledged all the same: many handlers return one by chance, and it may never complete."
  (:require [clojure.tools.logging :as log]
            [quorate.impl.queues.consuming.job :as job])
  (:import (java.util.concurrent CancellationException CompletionException CompletionStage ExecutionException Future)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(defn- cause [failure]
  (or (when (or (instance? CompletionException failure) (instance? ExecutionException failure))
        (ex-cause failure))
      failure))

(defn- channel?
  "By name, because core.async is optional."
  [result]
  (= "clojure.core.async.impl.channels.ManyToManyChannel" (.getName (class result))))

(defn- failure-of [^Future done]
  (try
    (.get done)
    nil
    (catch ExecutionException e (cause e))
    (catch CancellationException e e)
    (catch InterruptedException _ (.interrupt (Thread/currentThread)))))

(defn- warn-once! [warned? job]
  (when (compare-and-set! warned? false true)
    (log/warn (str "The handler of the " (job/label job) " returned an unfinished future or a channel. A job is"
                   " acknowledged when its handler returns, and is not retried if that work fails. Wait for the result"
                   " in the handler, or return nil. These workers do not repeat this warning."))))

(defn watch!
  "Calls `(failed! exception)` if `result`, which the handler of `job` returned, is a future that fails. Warns instead
  if that cannot be observed, unless the atom `warned?` is true."
  [result job warned? failed!]
  (cond
    (instance? CompletionStage result)
    ;; Not on the completing thread, which may be the store's.
    (.whenCompleteAsync ^CompletionStage result (fn [_ failure] (some-> failure cause failed!)))

    (instance? Future result)
    (if (.isDone ^Future result)
      (some-> (failure-of result) failed!)
      (warn-once! warned? job))

    (channel? result)
    (warn-once! warned? job)))
