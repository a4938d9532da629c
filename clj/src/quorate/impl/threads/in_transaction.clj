(ns quorate.impl.threads.in-transaction
  "Whether a thread runs the body of a `d/dosync`.")

(set! *warn-on-reflection* true)

(def ^ThreadLocal running "The transaction of each thread, see `quorate.impl.data.transaction`." (ThreadLocal.))

(defn check-outside
  "Throws an IllegalStateException in a transaction. `what` names the function that cannot take part in it."
  [what]
  (when (.get running)
    (throw (IllegalStateException. (str what " cannot take part in d/dosync or a swap! of a whole map, which may run several times; call it before or after.")))))
