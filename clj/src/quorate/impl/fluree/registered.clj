(ns quorate.impl.fluree.registered
  "Implements `register-callback`: callbacks that wait until this node applies the entry with a user's id, sent from any
  node.

  They are kept by id until the entry is applied, their timeout is over, or the node is closed. Each is called once."
  (:require [quorate.impl.codec.errors :as errors]
            [quorate.impl.reloadable :refer [deftype-once]]
            [quorate.impl.threads.runner :as runner])
  (:import (clojure.lang Atom)
           (java.util.concurrent Future RejectedExecutionException ScheduledThreadPoolExecutor TimeUnit)
           (java.util.concurrent.atomic AtomicBoolean)))

(set! *warn-on-reflection* true)

(def ^:const waiting-max "Waiting callbacks of one node." 65536)
(def ^:const default-ms "Default timeout (as in fluree)." 5000)

(deftype-once Waiter [callback ^AtomicBoolean answered timer])
(deftype-once Registered [waiting timers])

(defn- timers
  "One daemon thread for all timeouts of a node."
  [thread-name]
  (doto (ScheduledThreadPoolExecutor. 1 (.factory (runner/daemons thread-name)))
    (.setRemoveOnCancelPolicy true)))

;; The initial value. As long as the atom holds it, there is nothing to look up.
(def ^:private nobody {:n 0, :by-id {}})

(defn registered
  "An empty registry. `thread-name` names the thread for timeouts, which starts with the first callback."
  [thread-name]
  (Registered. (atom nobody) (delay (timers thread-name))))

(defn ids
  "The number of waiting callbacks by id; nil if there are none."
  [^Registered r]
  (not-empty (update-vals (:by-id @(.-waiting r)) count)))

(defn- without
  "`all` without `waiter` for `id`."
  [{:keys [by-id] :as all} id waiter]
  (let [before (get by-id id)
        after  (filterv #(not (identical? waiter %)) before)]
    (assoc all
           :n     (- (long (:n all)) (- (count before) (count after)))
           :by-id (if (seq after) (assoc by-id id after) (dissoc by-id id)))))

(defn- answer!
  "Passes `answer` to `pass!` for `waiter`, unless it was answered before."
  [^Waiter waiter pass! answer]
  (when (.compareAndSet ^AtomicBoolean (.-answered waiter) false true)
    (some-> ^Future @(.-timer waiter) (.cancel false))
    (pass! (.-callback waiter) answer)))

(defn- timed-out [id]
  (errors/error :raft/command-timeout "Command timed out." {:operation :new-command, :id id}))

(defn- too-many [id]
  (errors/error :raft/overloaded (str "Too many registered callbacks are waiting (" waiting-max
                                      "). Wait for some to finish, then retry.")
                {:operation :register-callback, :id id, :limit waiting-max}))

(defn- ended [id]
  (errors/error :raft/shutdown "Raft server shut down." {:operation :new-command, :id id}))

(defn- schedule! [^Registered r ^Waiter waiter id timeout-ms pass!]
  (let [over! (fn [outcome]
                (swap! (.-waiting r) without id waiter)
                (answer! waiter pass! (outcome id)))
        ^ScheduledThreadPoolExecutor timers @(.-timers r)]
    (try
      (reset! (.-timer waiter)
              (.schedule timers ^Runnable (fn [] (over! timed-out)) (long timeout-ms) TimeUnit/MILLISECONDS))
      (catch RejectedExecutionException _
        (over! ended)))))

(defn- add [{:keys [n] :as all} id waiter]
  (if (>= (long n) waiting-max)
    all
    (-> all
        (update :n inc)
        (update-in [:by-id id] (fnil conj []) waiter))))

(defn register!
  "Calls `(pass! callback answer)` once: with the result of the entry with `id` when this node applies it, or with an
  ex-info: `:raft/command-timeout` after `timeout-ms`, `:raft/shutdown` when the node is closed, `:raft/overloaded` at
  once if too many callbacks are waiting."
  [^Registered r id timeout-ms callback pass!]
  (let [waiter (Waiter. callback (AtomicBoolean.) (atom nil))
        before (swap-vals! (.-waiting r) add id waiter)]
    (if (identical? (first before) (second before))
      (pass! callback (too-many id))
      (schedule! r waiter id timeout-ms pass!))))

(defn waiting?
  "True if any callback is waiting. Cheap, because it is called for each entry."
  [^Registered r]
  (let [all (.deref ^Atom (.-waiting r))]
    (and (not (identical? nobody all))
         (pos? (long (:n all))))))

(defn- take! [^Registered r id]
  (let [[before _] (swap-vals! (.-waiting r)
                               (fn [{:keys [n by-id] :as all}]
                                 (assoc all :n (- (long n) (count (get by-id id))) :by-id (dissoc by-id id))))]
    (get-in before [:by-id id])))

(defn applied!
  "Answers the callbacks for `id` with `result`, after this node applied the entry."
  [^Registered r id result pass!]
  (when (contains? (:by-id @(.-waiting r)) id)
    (run! #(answer! % pass! result) (take! r id))))

(defn stop!
  "Answers all waiting callbacks with ex-info `:raft/shutdown`, and ends the thread."
  [^Registered r pass!]
  (let [[before _] (reset-vals! (.-waiting r) nobody)]
    (doseq [[id waiters] (:by-id before), waiter waiters]
      (answer! waiter pass! (ended id))))
  (.shutdownNow ^ScheduledThreadPoolExecutor @(.-timers r)))
