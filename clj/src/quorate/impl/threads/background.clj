(ns quorate.impl.threads.background
  "Timers and threads that belong to a node and end with it, so that none keeps running, or pins the class loader,
  after an application is undeployed."
  (:require [clojure.tools.logging :as log]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.futures :as futures]
            [quorate.impl.threads.interrupts :as interrupts]
            [quorate.impl.threads.runner :as runner])
  (:import (java.util Map)
           (java.util.concurrent CancellationException CompletableFuture ConcurrentHashMap ThreadFactory)))

(set! *warn-on-reflection* true)

(defn registry
  "The `:background` of a new runtime. `:phase` advances from :open through :draining to :ended."
  []
  {:timers (ConcurrentHashMap.), :threads (ConcurrentHashMap.), :phase (atom :open)})

(defn begin-close!
  "Returns true for the first caller, which must then close the node."
  [{{:keys [phase]} :background}]
  (compare-and-set! phase :open :draining))

;; ------------------------------------------------------------------------------------------------------- timers

(defn- fire!
  "Runs those of `timers` that are still pending as callbacks. Merely cancelling them would strand their waiters."
  [{:keys [callbacks]} timers]
  ;; Unlike cancel, completeExceptionally returns false for a timer that was already cancelled.
  (let [claim (fn [[^CompletableFuture timer {:keys [f]}]]
                (when (.completeExceptionally timer (CancellationException.)) f))]
    (runner/offer-each! callbacks runner/run-due! (into [] (keep claim) timers))))

(defn later!
  "Like [[runner/later!]], but `f` is called early if the node closes, and at once, possibly on this thread, if it has
  closed. It must not reschedule itself then."
  ^CompletableFuture [{{:keys [^Map timers phase]} :background, :as rt} ms f]
  (let [done (CompletableFuture.)
        task {:f f, :done done, :thread (volatile! nil)}
        run  (fn []
               (vreset! (:thread task) (Thread/currentThread))
               (try (f) (finally (.complete done nil))))
        ^CompletableFuture timer (if (= :ended @phase) (CompletableFuture.) (runner/later! ms run))]
    (.put timers timer task)
    (.thenRun done (fn [] (.remove timers timer)))
    (futures/on-complete! timer (fn [_ cancelled] (when cancelled (.complete done nil))))
    ;; Checked after registering, so either this call or close sees the timer.
    (when (= :ended @phase)
      (fire! rt {timer task}))
    timer))

(defn- running-here? [task]
  (identical? (Thread/currentThread) @(:thread task)))

(defn- await-timers! [timers ms]
  (let [all (CompletableFuture/allOf (into-array CompletableFuture (map :done (remove running-here? (vals timers)))))]
    (when (= ::busy (interrupts/uninterrupted #(deref all ms ::busy)))
      (log/warn "A timer's callback is still running; the node is closing without waiting for it."))))

;; ------------------------------------------------------------------------------------------------------ threads

(defn- new-thread ^Thread [^ThreadFactory factory thread-name f]
  (if factory
    (or (.newThread factory f)
        (throw (errors/error :raft/invalid "The thread factory returned no thread; raise its limit, or use fewer.")))
    (runner/daemon thread-name f)))

(defn start-thread!
  "Starts and returns a daemon thread that calls `f`. When the node starts closing, `(stop! thread)` asks `f` to return;
  it must be idempotent and must not block. `opts` can give the thread its own `:grace-ms`, an `(abort! thread)`
  that replaces the interrupt at the end of that period, and a `:factory` that creates and names it."
  (^Thread [rt thread-name f stop!] (start-thread! rt thread-name f stop! nil))
  (^Thread [{{:keys [^Map threads phase]} :background} thread-name f stop! opts]
   (let [thread (new-thread (:factory opts) thread-name
                            (fn []
                              (try
                                (f)
                                (catch InterruptedException _ nil)
                                (finally (.remove threads (Thread/currentThread))))))]
     (.put threads thread (merge {:stop! stop!, :abort! #(.interrupt ^Thread %)} opts))
     (.start thread)
     (when-not (= :open @phase)
       (stop! thread))
     thread)))

(defn detach!
  "Closing the node no longer stops or waits for `thread`. The caller must end it."
  [{{:keys [^Map threads]} :background} thread]
  (.remove threads thread))

(defn await-threads!
  "Like [[interrupts/join-all!]], for any `ms` that a user may choose."
  [threads ms]
  (interrupts/join-all! threads (min (long ms) (long Integer/MAX_VALUE))))

(defn mine?
  "True on a thread started by [[start-thread!]], or in a timer."
  [{{:keys [^Map threads timers]} :background}]
  (or (.containsKey threads (Thread/currentThread)) (boolean (some running-here? (vals timers)))))

(defn- others [threads]
  (dissoc (into {} threads) (Thread/currentThread)))

(defn- interrupt-and-join! [threads ms]
  (run! #(.interrupt ^Thread %) threads)
  (interrupts/join-all! threads ms))

(defn drain!
  "Asks the node's other threads to stop while the engine still runs. Aborts each one that outlasts its grace period,
  by default `grace-ms`, and then waits another `grace-ms`."
  [{{:keys [threads]} :background} grace-ms]
  (let [stopping (others threads)
        start    (System/nanoTime)]
    (doseq [[thread {:keys [stop!]}] stopping]
      (stop! thread))
    (doseq [[ms group] (sort-by key (group-by #(or (:grace-ms (stopping %)) grace-ms) (keys stopping)))
            thread     (await-threads! group (- (long ms) (quot (- (System/nanoTime) start) 1000000)))]
      ((:abort! (stopping thread)) thread))
    (interrupts/join-all! (keys stopping) grace-ms)))

(defn end!
  "Fires the timers and interrupts any remaining threads once the engine has closed. Waits `join-ms` for each kind."
  [{{:keys [threads timers phase]} :background, :as rt} join-ms]
  (reset! phase :ended)
  (fire! rt timers)
  (doseq [^Thread thread (interrupt-and-join! (keys (others threads)) join-ms)]
    (log/warn "The thread" (.getName thread) "ignored an interrupt; the node is closing without waiting for it."))
  (await-timers! timers join-ms))
