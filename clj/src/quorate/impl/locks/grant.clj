(ns quorate.impl.locks.grant
  "Acquiring, holding and releasing a lock.

  Lock commands ignore the caller's timeout and are retried until their outcome is known, so a caller that gives up
  never leaves an orphaned key in the wait queue. Much of this runs on the thread that polls the engine, and must
  neither block nor call user code."
  (:require [clojure.tools.logging :as log]
            [quorate.impl.codec.abi :as abi]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.keys :as keys]
            [quorate.impl.codec.kv-txn :as txn]
            [quorate.impl.data.visibility :as visibility]
            [quorate.impl.futures :as futures]
            [quorate.impl.locks.entries :as entries]
            [quorate.impl.locks.outage :as outage]
            [quorate.impl.locks.permits :as permits]
            [quorate.impl.locks.ticker :as ticker]
            [quorate.impl.locks.wait-queues :as wait-queues]
            [quorate.impl.node :as node]
            [quorate.impl.node.coordination :as coordination]
            [quorate.impl.printing :as printing]
            [quorate.impl.reloadable :refer [defrecord-once]]
            [quorate.impl.threads.background :as background]
            [quorate.impl.threads.in-transaction :as in-transaction]
            [quorate.impl.threads.pending :as pending]
            [quorate.impl.threads.report :as report]
            [quorate.impl.threads.runner :as runner]
            [quorate.impl.threads.scopes :as scopes])
  (:import (java.io Closeable)
           (quorate.impl Answer)
           (quorate.impl.threads.pending Immediate)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def no-deadline "As the `wait-ms` of [[acquire!]], disables the timeout." Long/MAX_VALUE)

(def ^:private command-timeout-ms
  "How long the engine resends a lock command before we submit a new one."
  abi/timeout-ms-max)
(def ^:private ^:const retry-ms "Delay before retrying a failed command." 500)
(def ^:private ^:const long-wait-ns "After a shorter wait, the time of the request stands for the grant's." 1000000000)

(defn- submit!
  "Submits `write`, whose key and value are encoded. Throws ex-info if it is not accepted."
  [rt write waiter]
  (when (node/closed? rt)
    (throw (node/closed-error rt)))
  (let [command (txn/command entries/encoded {:then [write]})]
    (node/register! rt abi/kind-command command command-timeout-ms waiter)))

;; ------------------------------------------------------------------------------------------------ removing keys

(defn- remove!
  "Deletes the key `k`. Returns a future of whether it existed, which fails only if retrying cannot help. It
  may complete on the events thread, so that `unlock` does not wait for the callbacks thread."
  ([rt k] (remove! rt k (node/answer rt)))
  ([rt k ^Answer out]
   (let [retry! (fn [failure]
                  (if (or (errors/closed? failure) (= :raft/denied (:error (ex-data failure))))
                    (.completeExceptionally out failure)
                    (do (log/debug failure "Failed to remove a lock key; retrying.")
                        (background/later! rt retry-ms #(remove! rt k out)))))]
     (try
       (submit! rt [:delete k]
                (reify
                  Immediate
                  pending/Waiter
                  (done! [_ payload]
                    (.complete out (:existed? (nth (:results (txn/outcome entries/encoded payload)) 0))))
                  (failed! [_ _ code message]
                    (retry! (errors/from-code code message)))))
       (catch clojure.lang.ExceptionInfo e
         (retry! e)))
     out)))

;; ------------------------------------------------------------------------------------------------------- grants

;; `state` is an atom that moves from :waiting through :held to :released or :lost. It may skip :held. The atom
;; `reported?` is true from the report of a loss until that turns out to be a false alarm.
(defrecord-once Ticket [rt key id state reported? on-lost sent-ns])

(defn- certain? [{:keys [token inside]}]
  (coordination/alive? (:rt inside) token (:sent-ns inside)))

(defn- end!
  "If the grant's state is `from`, sets it to `to` and returns the future of deleting its key. Even the key of a lost
  grant may still exist, if this process merely lost contact."
  [grant from to]
  (let [ticket (:inside grant)]
    (when (compare-and-set! (:state ticket) from to)
      (let [removed (remove! (:rt ticket) (:key ticket))]
        (ticker/remove! (:rt ticket) (:id ticket))
        (wait-queues/forget! (:rt ticket) (:id ticket))
        removed))))

(defn- loss-error [{:keys [name token]} cause]
  (errors/error :locks/lost
                (str "The lock " (pr-str name) " with the fencing token " token
                     (case cause
                       :revoked " was lost: this process's session expired, or the lock's key was deleted."
                       :session " may have been lost: this process could not renew its session in time.")
                     " Another process may hold it now. Stop the work that it protects, and acquire it again.")
                {:name name, :token token, :cause cause}))

(defn- report-loss!
  "Reports the loss once, unless the program has caused it by closing the store."
  [{:keys [name token], {:keys [rt reported?]} :inside, :as grant} cause]
  (when (and (or (not (node/closed? rt)) @(:failure rt))
             (not (entries/internal? name))
             (compare-and-set! reported? false true))
    (background/later! rt 0 #(report/warning! rt :lock-lost (loss-error grant cause) {:key name, :token token}))))

(defn- lose! [{{:keys [rt on-lost]} :inside, :as grant} cause]
  (when (end! grant :held :lost)
    (report-loss! grant cause)
    (when on-lost
      (background/later! rt 0 (fn [] (report/reported [rt :on-lost] (on-lost grant)))))))

(defn held?
  "See [[quorate.locks/held?]]."
  [grant]
  (and (= :held @(:state (:inside grant)))
       (or (certain? grant)
           (do (lose! grant :session)
               false))))

(defn fence-thread!
  "Fences this thread's writes by `grant`, until the scope that this returns ends."
  [grant]
  (scopes/open! (:rt (:inside grant)) {:grant grant, :held? held?}))

(defn release-if-held!
  "Like [[release!]], but returns nil if `grant` has already ended."
  [{{:keys [rt]} :inside, :as grant}]
  (when-let [removed (end! grant :held :released)]
    (let [out       (node/answer rt)
          complete! (fn [[held? failure]] (if failure (.completeExceptionally out failure) (.complete out held?)))]
      (futures/on-complete! removed #(runner/offer-each! (:callbacks rt) complete! [[%1 %2]]))
      out)))

(defn release!
  "See [[quorate.locks/release!]]."
  ^Answer [grant]
  (or (release-if-held! grant)
      (doto (node/answer (:rt (:inside grant)))
        (.complete false))))

(defn- await-release
  "Whether the key still existed, or nil if that is not known in time."
  [rt removed]
  (try
    (outage/await-briefly rt removed)
    (catch clojure.lang.ExceptionInfo e
      (log/debug e "Failed to release a lock; it ends with the session."))))

(defn release-and-wait!
  "Releases `grant` and waits briefly for the commit, so that others find the lock free. Returns false if the grant had
  ended or may have been lost. Never throws."
  [grant]
  (let [sure?   (certain? grant)
        removed (end! grant :held :released)
        loss    (when removed
                  (cond
                    (not sure?)                                            :session
                    (false? (await-release (:rt (:inside grant)) removed)) :revoked))]
    (some->> loss (report-loss! grant))
    (and (some? removed) (nil? loss))))

(defrecord-once Grant [name token entry inside]
  Closeable
  (close [this]
    (release! this)
    nil))

(printing/print-as! Grant (fn [{:keys [token inside], lock-name :name}]
                            (str "quorate.locks/Grant " (pr-str lock-name) " " token " " (name @(:state inside)))))

(defn- owner-check
  "Returns a function that warns once if `thread`, which alone can unlock `grant`, has ended. The lock is not released,
  because a program may take it for the life of the process."
  [{:keys [name], {:keys [state]} :inside} ^Thread thread]
  (let [warning (delay (log/warn (str "The thread " (pr-str (.getName thread)) " has ended without unlocking the lock "
                                      (pr-str name) ", which stays held until the store is closed. Unlock it in a "
                                      "finally block.")))]
    ;; It may have unlocked just before it ended.
    #(when (and thread (not (.isAlive thread)) (= :held @state)) @warning)))

(defn- monitor!
  "Polls the session, so that a loss is noticed even if no event arrives. Without :on-lost, nothing stops the holder,
  so it keeps the lock in case the session has survived, as it does when the whole cluster is down."
  [{:keys [name], {:keys [rt id state reported? on-lost]} :inside, :as grant} check-owner]
  (ticker/add! rt id
               (fn []
                 (check-owner)
                 (cond
                   (not= :held @state) nil
                   (certain? grant)    (when (and (= :held @state) (compare-and-set! reported? true false))
                                         (log/info "The session has survived; the lock" (pr-str name) "is still held."))
                   on-lost             (lose! grant :session)
                   :else               (report-loss! grant :session))))
  ;; The grant, or the node, may have ended before it was registered.
  (when (or (not= :held @state) (node/closed? rt))
    (lose! grant :session)
    (ticker/remove! rt id)))

;; ---------------------------------------------------------------------------------------------------- acquiring

;; One call of acquire!. `queued` is an atom of the grant for its latest key, and `done` an atom of whether the result
;; for the future `out` has been decided.
(defrecord-once Attempt [rt store lock-name lock-id value opts out queued done])

(defn- finish!
  "Returns true for the first caller, which decides the result."
  [attempt]
  (when (compare-and-set! (:done attempt) false true)
    (ticker/remove! (:rt attempt) (:out attempt))
    true))

(defn- answer!
  "Calls `complete!` with the attempt's future, on the callback thread if user code may depend on it."
  [attempt complete!]
  (if (:blocking? (:opts attempt))
    (complete! (:out attempt))
    (runner/offer-each! (:callbacks (:rt attempt)) complete! [(:out attempt)])))

(defn- give-up!
  "Leaves the wait queue. The result is `failure`, or nil. It is delayed briefly until the key is gone, or a later
  caller could find a free lock taken by this one."
  [{:keys [rt ^Answer out] :as attempt} failure]
  (when (finish! attempt)
    (let [removed (some-> @(:queued attempt) (end! :waiting :released))
          reply!  (fn [& _] (answer! attempt #(if failure
                                                (.completeExceptionally ^Answer % failure)
                                                (.complete ^Answer % nil))))]
      (cond
        (.isDone out)
        nil

        (and removed (coordination/leader rt))
        (do (runner/cancel-with! out (background/later! rt outage/brief-ms reply!))
            (futures/on-complete! removed reply!))

        :else
        (reply!)))))

(declare enqueue!)

(defn- requeue! [attempt]
  (when-not @(:done attempt)
    (try
      (enqueue! attempt)
      (catch clojure.lang.ExceptionInfo e
        (give-up! attempt e)))))

(defn- restamp!
  "Records for inspection that the lock is held from now on. The guard keeps a released key from coming back."
  [{:keys [rt store opts]} {:keys [token], {k :key, :keys [state]} :inside}]
  (let [command (fn []
                  (txn/command entries/encoded
                               {:if   [[:create-revision k token]]
                                :then [[:put k (entries/value-bytes store opts) {:while-alive? true}]]}))]
    (when (= :held @state)
      (futures/on-complete! (futures/attempt #(node/request! rt abi/kind-command :lock (command)
                                                             (node/timeout-of rt nil) (constantly nil)))
                            (fn [_ failure] (some-> failure (log/debug "Failed to record the time of a grant.")))))))

(defn- grant! [attempt grant]
  (when (compare-and-set! (:state (:inside grant)) :waiting :held)
    (if (finish! attempt)
      (do (monitor! grant (owner-check grant (:owner (:opts attempt))))
          (when (< long-wait-ns (- (System/nanoTime) (long (:sent-ns (:inside grant)))))
            ;; Delayed, so that a long line of brief holders writes nothing.
            (background/later! (:rt attempt) retry-ms #(restamp! attempt grant)))
          (answer! attempt (fn [^Answer out] (when-not (.complete out grant) (release! grant)))))
      (release! grant))))

(defn- grant-if-certain!
  "An expired session's keys are deleted one by one, so a key may reach the front just before its own deletion."
  [attempt grant]
  (cond
    (certain? grant)            (grant! attempt grant)
    (end! grant :waiting :lost) (requeue! attempt)))

(defn- when-visible!
  "Calls `proceed!` once earlier holders' writes are visible, or `retry!` if that is impossible for now."
  [{:keys [rt done queued] :as attempt} proceed! retry!]
  (if-let [caught-up (visibility/catch-up! rt #(not @done))]
    (do (swap! queued assoc :catching-up? true)
        (futures/on-complete! caught-up (fn [_ failure]
                                          (cond
                                            (nil? failure)                          (proceed!)
                                            (visibility/transient-failure? failure) (retry!)
                                            :else                                   (give-up! attempt failure)))))
    (proceed!)))

(defn- stand-aside!
  "Stays out of the wait queue until this process has caught up, so that it does not block those that have."
  [attempt]
  (when-not @(:done attempt)
    (background/later! (:rt attempt) retry-ms
                       (fn [] (when-visible! attempt #(requeue! attempt) #(stand-aside! attempt))))))

(defn- on-notice! [attempt grant what]
  (case what
    :turn    (when-visible! attempt
                            #(grant-if-certain! attempt grant)
                            #(when (end! grant :waiting :lost) (stand-aside! attempt)))
    :not-now (give-up! attempt nil)
    :lost    (if (end! grant :waiting :lost)
               (requeue! attempt)
               (lose! grant :revoked))))

(defn- on-enqueued! [{:keys [rt opts] :as attempt} {:keys [token], {:keys [id]} :inside, :as grant}]
  ;; First, because another thread can end the grant from the next line on.
  (wait-queues/listen! rt id #(on-notice! attempt grant %))
  (reset! (:queued attempt) grant)
  (if @(:done attempt)
    (end! grant :waiting :released)
    (do (wait-queues/claim! rt id token (:permits opts 1) (:now? opts))
        (permits/compare! rt (:lock-name attempt) (:permits opts 1)))))

(defn- on-failure! [{:keys [rt] :as attempt} ticket failure]
  (remove! rt (:key ticket))
  (wait-queues/forget! rt (:id ticket))
  ;; :raft/unavailable means that the previous session is still being cleaned up.
  (if (contains? #{:raft/unavailable :raft/command-timeout} (:error (ex-data failure)))
    (background/later! rt retry-ms #(requeue! attempt))
    (give-up! attempt failure)))

(defn- enqueue!
  "Appends an ephemeral key to the wait queue."
  [{:keys [rt lock-name] :as attempt}]
  (let [uuid   (wait-queues/next-id rt)
        k      (entries/key-bytes (:lock-id attempt) uuid)
        ticket (->Ticket rt k uuid (atom :waiting) (atom false) (:on-lost (:opts attempt)) (System/nanoTime))]
    (wait-queues/track! rt uuid k)
    (try
      (submit! rt [:put k (:value attempt) {:while-alive? true}]
               (reify
                 Immediate
                 pending/Waiter
                 (done! [_ payload]
                   (let [token (:revision (txn/outcome entries/encoded payload))]
                     (on-enqueued! attempt (->Grant lock-name token [:quorate.locks/line lock-name uuid] ticket))))
                 (failed! [_ _ code message]
                   (on-failure! attempt ticket (errors/from-code code message)))))
      (catch Throwable t
        (wait-queues/forget! rt uuid)
        (throw t)))))

(defn- timeout-error [{:keys [lock-name queued]} wait-ms]
  (errors/error :locks/timeout
                (str "The lock " (pr-str lock-name) " was not acquired within " wait-ms " ms: "
                     (cond
                       (:catching-up? @queued)
                       "this process has atoms, maps or sets open in a partition that did not respond; see the status."

                       @queued
                       "it is held by others."

                       :else
                       "the cluster did not respond; the node's status says why."))
                {:name lock-name}))

(defn- deadline-check
  "Returns the function that fails the attempt after `wait-ms` or on close. It sets a timer only when the deadline is
  near, which spares most attempts the cost."
  [{:keys [rt out opts] :as attempt} ^long wait-ms deferred?]
  (let [began  (System/nanoTime)
        armed  (atom false)
        expire #(give-up! attempt (if (node/closed? rt) (node/closed-error rt) (timeout-error attempt %)))]
    (fn []
      (let [waited-ms (quot (- (System/nanoTime) began) 1000000)
            left-ms   (- wait-ms waited-ms)]
        (when (and @deferred? (coordination/leader rt) (compare-and-set! deferred? true false))
          (requeue! attempt))
        (cond
          (or (node/closed? rt)
              (and (:now? opts) (<= (long (:outage-ms opts 0)) waited-ms) (coordination/outage? rt began)))
          (expire waited-ms)

          (and (< left-ms (* 2 ticker/tick-ms)) (compare-and-set! armed false true))
          (runner/cancel-with! out (background/later! rt (max 0 left-ms) #(expire wait-ms))))))))

(defn acquire!
  "See [[quorate.locks/acquire!]]. With `:now?`, `wait-ms` bounds only the round trip to the cluster, and an
  outage ends the attempt after `:outage-ms` (0). `:blocking?` promises that the caller only waits for the future, which
  saves a thread switch. `:owner` is the thread that must release the grant, if no other can."
  ^Answer [store lock-name wait-ms opts]
  (in-transaction/check-outside "Acquiring a lock")
  (let [rt      (:quorate.raft/runtime store)
        lock-id (entries/lock-id (keys/check-key lock-name))
        value   (entries/value-bytes store opts)
        out     (Answer/claim)
        attempt (->Attempt rt store lock-name lock-id value opts out (atom nil) (atom false))
        ;; Commands that callers have given up on would pile up during an outage.
        defer?  (and (:now? opts) (coordination/outage? rt (System/nanoTime)))
        check   (deadline-check attempt (long wait-ms) (atom (boolean defer?)))]
    (ticker/add! rt out check)
    ;; The caller may cancel the future, or complete it, as orTimeout does.
    (futures/on-complete! out (fn [_ _] (give-up! attempt nil)))
    (try
      (when-not defer?
        (enqueue! attempt))
      (catch Throwable t
        (finish! attempt)
        (throw t)))
    (check)
    out))
