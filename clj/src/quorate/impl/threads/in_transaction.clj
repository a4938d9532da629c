(ns quorate.impl.threads.in-transaction
  "Tracks whether the current thread is inside a `d/dosync`.")

(set! *warn-on-reflection* true)

(def ^ThreadLocal running "The current transaction; see `quorate.impl.data.transaction`." (ThreadLocal.))

(defn suspended
  "Calls `f` outside the current transaction, if there is one."
  [f]
  (let [t (.get running)]
    (try
      (.remove running)
      (f)
      (finally
        (some->> t (.set running))))))

(defn check-outside
  "Throws IllegalStateException inside a transaction. `what` names the disallowed operation."
  [what]
  (when (.get running)
    (throw (IllegalStateException. (str what
                                        " cannot take part in d/dosync or a swap! of a whole map, "
                                        "which may run several times; call it before or after.")))))
