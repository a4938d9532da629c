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

(def ^:private ^ThreadLocal update-holds
  "If the current transaction only serves an update such as `swap!`: the thread's locks, a vector that may be empty."
  (ThreadLocal.))

(defn as-update
  "Calls `f`, the body of a transaction that the program has not asked for. `holds` are the thread's locks, or nil."
  [holds f]
  (try
    (.set update-holds (vec holds))
    (f)
    (finally
      (.remove update-holds))))

(defn refuse!
  "Throws IllegalStateException, which says why `what` is in a transaction."
  [what]
  (let [[{:keys [grant]} :as holds] (.get update-holds)]
    (throw (IllegalStateException.
            (str what " cannot take part in "
                 (cond
                   grant (str "an update (such as swap! or compute) while this thread holds the lock "
                              (pr-str (:name grant)) ". The update is then a transaction")
                   holds "an update that runs as a transaction, such as one that reads a whole map"
                   :else "a transaction (d/dosync or atomically)")
                 ", which may run several times; call it before or after.")))))

(defn updating?
  "True inside [[as-update]]."
  []
  (some? (.get update-holds)))

(defn check-outside
  "Throws IllegalStateException inside a transaction. `what` names the disallowed operation."
  [what]
  (when (.get running)
    (refuse! what)))

(defn beside-update
  "Calls the idempotent `f` outside a transaction that only serves an update, whose function could call it if there were
  none. In any other, throws like [[check-outside]]."
  [what f]
  (when-not (updating?)
    (check-outside what))
  (suspended f))
