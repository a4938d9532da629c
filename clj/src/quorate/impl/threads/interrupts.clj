(ns quorate.impl.threads.interrupts
  "Uninterruptible waits. Programs often close resources on interrupted threads, and an aborted close would leak them.")

(set! *warn-on-reflection* true)

(defn uninterrupted
  "Calls `f`, retrying on InterruptedException, and restores the thread's interrupt status afterwards."
  [f]
  (let [interrupted? (volatile! (Thread/interrupted))]
    (try
      (loop []
        (let [value (try (f) (catch InterruptedException _ ::interrupted))]
          (if (identical? ::interrupted value)
            (do (vreset! interrupted? true)
                (recur))
            value)))
      (finally
        (when @interrupted?
          (.interrupt (Thread/currentThread)))))))

(defn join!
  "Joins `thread` uninterruptibly. The optional positive timeout `ms` restarts after each interrupt."
  ([^Thread thread] (uninterrupted (fn [] (.join thread))))
  ([^Thread thread ms] (uninterrupted (fn [] (.join thread (long ms))))))
