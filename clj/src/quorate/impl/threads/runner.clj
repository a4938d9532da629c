(ns quorate.impl.threads.runner
  "Daemon threads that run tasks in order. User code runs here, not on the polling threads.

  Exceptions of a task are logged. The queue for callbacks is limited by `quorate.impl.threads.pending`, all others by
  their capacity."
  (:require [clojure.tools.logging :as log]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.failures :as failures]
            [quorate.impl.futures :as futures]
            [quorate.impl.threads.interrupts :as interrupts])
  (:import (java.lang Thread$Builder)
           (java.util.concurrent CompletableFuture ForkJoinPool ForkJoinPool$ForkJoinWorkerThreadFactory
                                 ScheduledThreadPoolExecutor ThreadFactory TimeUnit)
           (quorate.impl Items Runner)))

(set! *warn-on-reflection* true)

(defmacro guarded
  "Evaluates `body`. If it throws, logs the exception with the message `what` and returns nil."
  [what & body]
  `(try
     ~@body
     (catch Throwable t#
       (failures/log-error! t# ~what))))

(defn daemons
  "A builder of daemon threads named `thread-name`."
  ^Thread$Builder [^String thread-name]
  (-> (Thread/ofPlatform) .daemon (.name thread-name)))

(defn daemon
  "A daemon thread named `thread-name` that runs `f`; not started yet."
  ^Thread [thread-name f]
  (.unstarted (daemons thread-name) f))

(def ^:const deep-stack-bytes
  "The stack of the threads that run a state machine. How much of it a call takes depends on the JIT, so it must be so
  large that only endless recursion overflows it. It takes memory only as far as it is used."
  (* 128 1024 1024))

(defn daemon-with-stack
  "A [[daemon]] with a stack of `bytes`, or 0 for the JVM's default."
  ^Thread [^String thread-name bytes f]
  (-> (Thread/ofPlatform) .daemon (.name thread-name) (.stackSize (long bytes)) (.unstarted f)))

(defn on-stack
  "Returns `(f)` or throws as it does, but calls it on a [[daemon-with-stack]]. Passes an interrupt on."
  [thread-name bytes f]
  (let [task (java.util.concurrent.FutureTask. ^Callable (bound-fn* f))]
    (.start (daemon-with-stack thread-name bytes task))
    (try
      (.get task)
      (catch java.util.concurrent.ExecutionException e
        (throw (.getCause e)))
      (finally
        (.cancel task true)))))

(def ^:private ^:const idle-ms "Idle timer threads exit after this time, releasing Quorate's class loader." 2000)

(def ^:private ^ClassLoader own-loader (.getClassLoader Runner))

(def ^:private ^ScheduledThreadPoolExecutor scheduler
  "Replaces CompletableFuture's delay scheduler, whose thread never exits and pins the class loader that started it."
  (doto (ScheduledThreadPoolExecutor. 1 (reify ThreadFactory
                                          (newThread [_ task]
                                            (doto (daemon "quorate-scheduler" task)
                                              (.setContextClassLoader own-loader)))))
    (.setRemoveOnCancelPolicy true)
    (.setKeepAliveTime idle-ms TimeUnit/MILLISECONDS)
    (.allowCoreThreadTimeOut true)))

(def ^:private ^ForkJoinPool timers
  "Runs the tasks of [[later!]]. Not the common pool, which an application may keep busy indefinitely."
  (ForkJoinPool. Runner/HELD_UP_MAX
                 (reify ForkJoinPool$ForkJoinWorkerThreadFactory
                   (newThread [_ pool]
                     (doto (.newThread ForkJoinPool/defaultForkJoinWorkerThreadFactory pool)
                       (.setName "quorate-timer")
                       (.setContextClassLoader own-loader))))
                 ;; Apart from FIFO mode and the keepalive, these are the JDK's defaults.
                 nil true 0 0x7fff 1 nil idle-ms TimeUnit/MILLISECONDS))

(defn run-due!
  "Calls a timer's function `f` and logs what it throws."
  [f]
  (try
    (f)
    (catch Throwable t
      ;; Timers outlive their node.
      (when-not (errors/closed? t)
        (failures/log-error! t "A timer's task threw.")))))

(defn later!
  "Calls `f` after `ms` on another thread, and logs what it throws. Returns a CompletableFuture of nil, which completes
  when the time has come; cancelling it before then leaves `f` out."
  ^CompletableFuture [ms f]
  (let [due (CompletableFuture.)]
    (.thenRunAsync due ^Runnable (fn [] (run-due! f)) timers)
    (let [^Runnable fire (fn [] (.complete due nil))
          scheduled      (.schedule scheduler fire (long ms) TimeUnit/MILLISECONDS)]
      (futures/on-complete! due (fn [_ _] (.cancel scheduled false))))
    due))

(defn cancel-with!
  "Cancels `timer`, a result of [[later!]], when `future` completes."
  [^CompletableFuture future ^CompletableFuture timer]
  (futures/on-complete! future (fn [_ _] (.cancel timer false))))

(defn- started [thread-name capacity meanwhile]
  (Runner/start thread-name (int capacity) meanwhile
                (fn [t] (failures/log-error! t "A callback threw."))
                (fn [] (log/warn (str Runner/HELD_UP_MAX " functions on " thread-name
                                      " are blocked; further ones wait until one of them returns.")))))

(defn runner
  "A running thread named `thread-name` whose queue holds at most `capacity` tasks."
  [thread-name capacity]
  (started thread-name capacity nil))

(defn relay
  "A [[runner]] whose tasks may wait for each other: if a task blocks for more than a moment, another thread continues
  with the next ones, in order. `(meanwhile relay)`, which must not block, is called every 25 ms while there is work,
  and when a task says that it will wait."
  ([thread-name capacity] (relay thread-name capacity (fn [_])))
  ([thread-name capacity meanwhile]
   ;; Nobody can give it work before this returns.
   (let [self (volatile! nil)]
     (vreset! self (started thread-name capacity #(meanwhile @self))))))

(defn offer!
  "Queues `task`, a function without arguments. Returns false if the queue is full or the runner is stopping; never
  blocks."
  [^Runner r task]
  (.offer r (Items/one task)))

(defn offer-items!
  "Queues a task of `n` items, or runs it on this thread if the runner has stopped. `work`, a function of an [[Items]],
  claims items one by one, by number, until none is left. Another thread may take over the remaining ones by calling the
  same function."
  [^Runner r ^long n work]
  (let [items (Items/of n work)]
    (when-not (.offer r items)
      (.run items))))

(defmacro each-item
  "Claims the remaining `items` one by one and evaluates `body` for each, with `i` bound to its number."
  [[i items] & body]
  `(let [^Items items# ~items]
     (loop []
       (let [~i (.claim items#)]
         (when-not (neg? ~i)
           ~@body
           (recur))))))

(defn offer-each!
  "Calls `(f x)` for each x of the vector `xs`, each as an item of its own, see [[offer-items!]]. For completing
  futures, on which users' functions may wait."
  [r f xs]
  (when (seq xs)
    (offer-items! r (count xs) (fn [items] (each-item [i items] (guarded "A callback threw." (f (nth xs i))))))))

(defn expect!
  "While `tasks?` is true, the `meanwhile` of the [[relay]] `r` is called even if there is no work."
  [^Runner r tasks?]
  (.expect r (boolean tasks?)))

(defn backlog
  "The number of queued tasks."
  ^long [^Runner r]
  (.backlog r))

(defn mine?
  "True on the runner's own threads."
  [^Runner r]
  (.isMine r))

(defn stop!
  "Accepts no more tasks, and waits up to `wait-ms` until the queued ones have run. Returns true if the threads have
  ended; on one of them it returns false at once."
  [^Runner r ^long wait-ms]
  (interrupts/uninterrupted (fn [] (.stop r wait-ms))))
