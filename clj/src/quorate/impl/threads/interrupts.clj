(ns quorate.impl.threads.interrupts
  "Waiting that an interrupt must not end. Programs close things on interrupted threads, on their way out, and what is closed half-way is never closed.")

(set! *warn-on-reflection* true)

(defn uninterrupted
  "The value of `(f)`, which is called again whenever an interrupt ends it. The thread is interrupted again afterwards if it was before or meanwhile."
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
  "Waits until `thread` has ended, [[uninterrupted]]; with `ms`, which is positive, that long at most after the last interrupt."
  ([^Thread thread] (uninterrupted (fn [] (.join thread))))
  ([^Thread thread ms] (uninterrupted (fn [] (.join thread (long ms))))))
