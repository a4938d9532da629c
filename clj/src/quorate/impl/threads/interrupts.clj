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

(defn join-all!
  "Joins `threads`, except the current one, for `ms` in total. Returns those that are still running."
  [threads ms]
  (let [deadline (+ (System/nanoTime) (* 1000000 (long ms)))
        others   (into [] (remove #{(Thread/currentThread)}) threads)]
    (run! #(join! % (max 1 (quot (- deadline (System/nanoTime)) 1000000))) others)
    (filterv #(.isAlive ^Thread %) others)))
