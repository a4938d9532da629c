(ns quorate.impl.threads.gate
  "Guards the calls of a node's state machine, reducer and snapshot functions, so that none begins after close.

  Close shuts the gate, then waits for the threads inside it, since one may have passed the check without having begun
  its call. The apply thread is inside for its whole life, so an entry costs only the check."
  (:require [quorate.impl.codec.errors :as errors]
            [quorate.impl.threads.interrupts :as interrupts])
  (:import (java.util Map)
           (java.util.concurrent ConcurrentHashMap CountDownLatch TimeUnit)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(defn gate
  "An open gate. `:inside` maps each thread to a latch that opens when it leaves."
  []
  {:open (CountDownLatch. 1), :inside (ConcurrentHashMap.)})

(defn shut!
  "Refuses all further calls."
  [{:keys [^CountDownLatch open]}]
  (.countDown open))

(defn shut? [{:keys [^CountDownLatch open]}]
  (zero? (.getCount open)))

(defn await-shut!
  "Waits up to `ms` for [[shut!]]."
  [{:keys [^CountDownLatch open]} ms]
  (interrupts/uninterrupted #(.await open (long ms) TimeUnit/MILLISECONDS)))

(defn- refusal []
  (errors/error :raft/shutdown "The node is closed." {::refused? true}))

(defn refusal?
  "True if the gate threw `t` instead of calling a function."
  [t]
  (true? (::refused? (ex-data t))))

(defn inside?
  "True on a thread that is within [[inside]]."
  [{:keys [^Map inside]}]
  (.containsKey inside (Thread/currentThread)))

(defn inside
  "Calls `f`. [[await-others!]] waits until it has returned."
  [{:keys [^Map inside]} f]
  (let [thread (Thread/currentThread)
        left   (CountDownLatch. 1)]
    (if (.putIfAbsent inside thread left)
      (f)
      (try
        (f)
        (finally
          (.remove inside thread)
          (.countDown left))))))

(defn busy?
  "True if any thread is inside."
  [{:keys [^Map inside]}]
  (not (.isEmpty inside)))

(defn await-others!
  "Waits until the other threads have left, for `ms` in total. Returns the names of those that have not."
  [{:keys [inside]} ms]
  (let [deadline (+ (System/nanoTime) (* 1000000 (long ms)))]
    (into []
          (keep (fn [[^Thread thread ^CountDownLatch left]]
                  (when-not (interrupts/uninterrupted
                             #(.await left (- deadline (System/nanoTime)) TimeUnit/NANOSECONDS))
                    (.getName thread))))
          (dissoc (into {} inside) (Thread/currentThread)))))

(defmacro ^:private checked
  "Evaluates `call` unless the gate is shut. An interrupt concerns only the call during which it arrives: it would
  otherwise fail the next entry, or Quorate's own I/O."
  [open call]
  `(do (Thread/interrupted)
       (when (zero? (.getCount ~open))
         (throw (refusal)))
       (try ~call (finally (Thread/interrupted)))))

(defn step-fn
  "`f`, a state machine or a reducer, for a thread that is already inside. Throws a refusal once the gate is shut."
  [{:keys [^CountDownLatch open]} f]
  (fn
    ([entry raft-state] (checked open (f entry raft-state)))
    ([state entry ctx] (checked open (f state entry ctx)))))

(defn guarded
  "`f` for any of the node's threads. Throws a refusal once the gate is shut."
  [{:keys [^CountDownLatch open] :as gate} f]
  (fn [& args]
    (inside gate #(checked open (apply f args)))))
