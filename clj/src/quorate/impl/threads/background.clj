(ns quorate.impl.threads.background
  "Timers and threads that belong to a node and end with it, so that none keeps running, or pins the class loader,
  after an application is undeployed."
  (:require [clojure.tools.logging :as log]
            [quorate.impl.threads.interrupts :as interrupts]
            [quorate.impl.threads.runner :as runner])
  (:import (java.util Map Set)
           (java.util.concurrent CancellationException CompletableFuture ConcurrentHashMap)
           (java.util.function BiConsumer)))

(set! *warn-on-reflection* true)

(defn registry
  "The `:background` of a new runtime."
  []
  {:timers (ConcurrentHashMap.), :threads (ConcurrentHashMap/newKeySet)})

(defn later!
  "Like [[runner/later!]], but `f` is called early if the node closes. It must not reschedule itself then."
  ^CompletableFuture [{{:keys [^Map timers]} :background} ms f]
  (let [timer (runner/later! ms f)]
    (.put timers timer f)
    (.whenComplete timer (reify BiConsumer (accept [_ _ _] (.remove timers timer))))
    timer))

(defn fire-timers!
  "Runs all pending timers now, as callbacks. Merely cancelling them would strand the callers that wait for them."
  [{{:keys [timers]} :background, :keys [callbacks]}]
  ;; Unlike cancel, completeExceptionally returns false for a timer that was already cancelled.
  (let [claim (fn [[^CompletableFuture timer f]] (when (.completeExceptionally timer (CancellationException.)) f))]
    (runner/offer-each! callbacks runner/run-due! (into [] (keep claim) timers))))

(defn start-thread!
  "Starts and returns a daemon thread that calls `f`, which should return once the node is closed or it is interrupted."
  ^Thread [{{:keys [^Set threads]} :background} thread-name f]
  (let [thread (runner/daemon thread-name
                              (fn []
                                (try
                                  (f)
                                  (catch InterruptedException _ nil)
                                  (finally (.remove threads (Thread/currentThread))))))]
    (.add threads thread)
    (doto thread .start)))

(defn mine?
  "True on a thread started by [[start-thread!]]."
  [{{:keys [^Set threads]} :background}]
  (.contains threads (Thread/currentThread)))

(defn stop-threads!
  "Waits `grace-ms` for the node's threads other than this one, interrupts the rest, and waits `join-ms` for those."
  [{{:keys [threads]} :background} grace-ms join-ms]
  (let [running (interrupts/join-all! threads grace-ms)]
    (run! #(.interrupt ^Thread %) running)
    (doseq [^Thread thread (interrupts/join-all! running join-ms)]
      (log/warn "The thread" (.getName thread) "ignored an interrupt; the node is closing without waiting for it."))))
