(ns quorate.impl.threads.backpressure
  "Keeps the events thread from copying large responses into the heap faster than the callbacks thread consumes them.
  The others wait in the engine's queue, which refuses further requests when it is full."
  (:require [quorate.impl.threads.runner :as runner])
  (:import (java.util.concurrent Semaphore TimeUnit)
           (java.util.concurrent.atomic AtomicLong)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const small-bytes "Responses up to this size are only limited in number." 65536)

(def wait-ms "The longest pause. Blocked callbacks must not hold up other events, such as the loss of a lock." 1000)

(def backlog-bytes
  "How many bytes may wait for callbacks: half the heap, since HTTP responses may fill the other half, less 64 MiB for
  the program itself."
  (max (* 2 1024 1024) (- (quot (.maxMemory (Runtime/getRuntime)) 2) (* 64 1024 1024))))

(defn window
  "The state of one events thread. It fills half of the backlog while the callbacks consume the other half."
  []
  {:bytes (AtomicLong.), :previous (volatile! (Semaphore. 1))})

(defn add!
  "Counts a response of `n` bytes."
  [window ^long n]
  (when (< small-bytes n)
    (.addAndGet ^AtomicLong (:bytes window) n)))

(defn pause!
  "If `window` is full, waits until the runner `callbacks` has consumed the previous one. Call it once the counted
  responses are queued there."
  [{:keys [^AtomicLong bytes previous]} callbacks]
  (when (<= (long backlog-bytes) (* 2 (.get bytes)))
    (let [^Semaphore before @previous
          consumed          (Semaphore. 0)]
      (.set bytes 0)
      (vreset! previous consumed)
      (when (runner/offer! callbacks #(.release consumed))
        (.tryAcquire before (long wait-ms) TimeUnit/MILLISECONDS)))))
