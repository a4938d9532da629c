(ns quorate.impl.locks.grant
  "Acquiring, holding and releasing a lock.

  Lock commands use a one-day timeout regardless of the caller's. The engine resends them until their outcome is known,
  so a caller that gives up never leaves an orphaned key in the wait queue."
  (:require [clojure.tools.logging :as log]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.kv-op :as kv-op]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.locks.lease :as lease]
            [quorate.impl.locks.wait-queue :as wait-queue]
            [quorate.impl.node :as node]
            [quorate.impl.reloadable :refer [defrecord-once]]
            [quorate.impl.threads.background :as background]
            [quorate.impl.threads.report :as report]
            [quorate.impl.threads.runner :as runner]
            [quorate.kv :as kv])
  (:import (java.io Closeable Writer)
           (java.util UUID)
           (java.util.concurrent CancellationException CompletableFuture)
           (java.util.function BiConsumer)
           (quorate.impl Answer)))

(set! *warn-on-reflection* true)

(def ^:private ^:const command-timeout-ms "How long the engine retries a lock command." 86400000)
(def ^:private ^:const retry-ms "Delay before retrying a failed command." 500)
(def ^:private ^:const poll-ms "How often a grant with :on-lost is checked." 500)

(def no-deadline "As the `wait-ms` of [[acquire!]], disables the timeout." Long/MAX_VALUE)

(defn- runtime [store]
  (:quorate.raft/runtime store))

(defn- when-complete! [^CompletableFuture future f]
  (.whenComplete future (reify BiConsumer (accept [_ result failure] (f result failure)))))

(defn- closed? [failure]
  (= :raft/shutdown (:error (ex-data failure))))

;; ------------------------------------------------------------------------------------------------ removing keys

(defn- delete!
  "Bypasses `kv/txn!`, which is not allowed in a transaction, because [[held?]] may detect a loss inside one."
  [store entry guards]
  (node/request! (runtime store) wire/command :txn (kv-op/command kv-op/typed {:if guards, :then [[:delete entry]]})
                 command-timeout-ms
                 (fn [payload] (kv-op/outcome (::kv/coder store) payload))))

(defn- remove-step! [store entry token ^Answer out]
  (let [failed! (fn [failure]
                  (if (closed? failure)
                    (.completeExceptionally out failure)
                    (do (log/debug failure "Failed to remove a lock key; retrying.")
                        (background/later! (runtime store) retry-ms (fn [] (remove-step! store entry token out))))))
        guards  (when token [[:create-revision entry token]])]
    (try
      (when-complete! (delete! store entry guards)
                      (fn [result failure]
                        (if failure
                          (failed! failure)
                          (.complete out (boolean (and (:succeeded? result) (:existed? (first (:results result)))))))))
      (catch clojure.lang.ExceptionInfo e
        (failed! e)))))

(defn- remove!
  "Deletes `entry`, created at revision `token` (nil if unknown). Returns a future of whether it existed. Fails only if
  the node is closed, which also deletes the entry."
  ^Answer [store entry token]
  (let [out (node/answer (runtime store))]
    (remove-step! store entry token out)
    out))

;; ------------------------------------------------------------------------------------------------------- grants

(defn- certain? [{:keys [token inside]}]
  (lease/alive? (runtime (:store inside)) token (:since-ns inside)))

(defn- end!
  "Moves a held grant to `state` and unregisters it from the wait queue. Returns true if it was held."
  [{:keys [entry inside]} state]
  (when (compare-and-set! (:state inside) :held state)
    (wait-queue/forget! (:queue inside) entry)
    (wait-queue/leave! (:queue inside))
    true))

(defn- lose!
  "Marks the grant lost. Also deletes its key, which may still exist if this process merely lost contact."
  [{:keys [entry token inside] :as grant}]
  (when (end! grant :lost)
    (remove! (:store inside) entry token)
    (when-let [on-lost (:on-lost inside)]
      (let [rt (runtime (:store inside))]
        (background/later! rt 0 (fn [] (report/reported [rt :on-lost] (on-lost grant))))))))

(defn held?
  "See [[quorate.locks/held?]]."
  [{:keys [inside] :as grant}]
  (and (= :held @(:state inside))
       (or (and (not (node/closed? (runtime (:store inside)))) (certain? grant))
           (do (lose! grant)
               false))))

(defn release!
  "See [[quorate.locks/release!]]."
  ^Answer [{:keys [entry token inside] :as grant}]
  (if (end! grant :released)
    (remove! (:store inside) entry token)
    (doto (node/answer (runtime (:store inside)))
      (.complete false))))

(defrecord-once Grant [name token entry inside]
  Closeable
  (close [this]
    (release! this)
    nil))

(defmethod print-method Grant [{:keys [name token inside]} ^Writer out]
  (.write out (str "#<quorate.locks/Grant " (pr-str name) " " token " " (clojure.core/name @(:state inside)) ">")))

(defn- monitor!
  "Polls the grant, so that :on-lost runs even if no event arrives."
  [grant]
  (background/later! (runtime (:store (:inside grant))) poll-ms #(when (held? grant) (monitor! grant))))

;; ---------------------------------------------------------------------------------------------------- acquiring

(declare enqueue!)

(defn- requeue! [{:keys [^CompletableFuture turn] :as attempt}]
  (when-not (.isDone turn)
    (try
      (enqueue! attempt)
      (catch clojure.lang.ExceptionInfo e
        (.completeExceptionally turn e)))))

(defn- grant! [{:keys [on-lost ^CompletableFuture turn granted]} grant]
  (reset! granted grant)
  (cond
    (not (.complete turn grant)) (reset! (:state (:inside grant)) :released)
    on-lost                      (monitor! grant)))

(defn- on-turn!
  "Handles reaching the front of the queue. The session is checked first: an expired session's keys are deleted one by
  one, so this key may reach the front just before its own deletion."
  [{:keys [store lock-name queue on-lost ^CompletableFuture turn] :as attempt} entry token since-ns]
  (let [grant (->Grant lock-name token entry
                       {:store store, :queue queue, :state (atom :held), :on-lost on-lost, :since-ns since-ns})]
    (cond
      (node/closed? (runtime store)) (.completeExceptionally turn (errors/error :raft/shutdown "The store was closed."))
      (certain? grant)               (grant! attempt grant)
      :else                          (do (wait-queue/forget! queue entry)
                                         (remove! store entry token)
                                         (requeue! attempt)))))

(defn- on-notice! [{:keys [^CompletableFuture turn granted] :as attempt} entry token since-ns what]
  (case what
    :turn    (on-turn! attempt entry token since-ns)
    :not-now (.complete turn nil)
    :lost    (if-let [grant @granted]
               (lose! grant)
               ;; The session expired while waiting.
               (requeue! attempt))))

(defn- on-enqueued!
  "Handles the creation of the attempt's key at revision `token`."
  [{:keys [store queue permits now? ^CompletableFuture turn position granted] :as attempt} entry token since-ns]
  (reset! position [entry token])
  (when-not (.isDone turn)
    (wait-queue/join! queue entry token permits now? (fn [what] (on-notice! attempt entry token since-ns what))))
  ;; If the attempt timed out before its position was known, the key must be removed here.
  (when (and (.isDone turn) (nil? @granted))
    (wait-queue/forget! queue entry)
    (remove! store entry token)))

(defn- enqueue!
  "Appends an ephemeral key to the wait queue."
  [{:keys [store lock-name value ^CompletableFuture turn] :as attempt}]
  (let [entry    (conj (wait-queue/prefix lock-name) (UUID/randomUUID))
        since-ns (System/nanoTime)]
    (when-complete! (kv/txn! store {:then [[:put entry value {:while-alive? true}]]} {:timeout-ms command-timeout-ms})
                    (fn [{:keys [revision]} failure]
                      (cond
                        (nil? failure)
                        (on-enqueued! attempt entry revision since-ns)

                        ;; The previous session is still being cleaned up.
                        (= :raft/unavailable (:error (ex-data failure)))
                        (background/later! (runtime store) retry-ms (fn [] (requeue! attempt)))

                        :else
                        (do (when-not (closed? failure)
                              (remove! store entry nil))
                            (.completeExceptionally turn failure)))))))

(defn- timeout-error [{:keys [lock-name position]} wait-ms]
  (errors/error :locks/timeout
                (str "The lock " (pr-str lock-name) " was not acquired within " wait-ms " ms: "
                     (if @position
                       "it is held by others."
                       "the cluster did not respond; the node's status says why, and if servers must be upgraded."))
                {:name lock-name}))

(defn- time-out! [{:keys [store ^CompletableFuture turn] :as attempt} wait-ms]
  (.completeExceptionally turn (if (node/closed? (runtime store))
                                 (errors/error :raft/shutdown "The store was closed.")
                                 (timeout-error attempt wait-ms))))

(defn- done!
  "Completes `out` with the attempt's result, leaving the wait queue unless the lock was granted."
  [{:keys [store queue position]} ^Answer out grant failure]
  (if grant
    ;; Dependent stages of `out` may be slow, so keep them off the thread that notifies waiters.
    (runner/offer-each! (:callbacks (runtime store))
                        (fn [grant] (when-not (.complete out grant) (release! grant)))
                        [grant])
    (do (when-let [[entry token] @position]
          (wait-queue/forget! queue entry)
          (remove! store entry token))
        (wait-queue/leave! queue)
        (if failure
          (.completeExceptionally out failure)
          (.complete out nil)))))

(defn acquire!
  "See [[quorate.locks/acquire!]]. With `now?`, `wait-ms` bounds only the round trip to the cluster."
  ^Answer [store lock-name wait-ms {:keys [permits note on-lost now?] :or {permits 1}}]
  (let [rt      (runtime store)
        turn    (CompletableFuture.)
        out     (Answer/claim)
        queue   (wait-queue/use! store lock-name)
        attempt {:store store, :lock-name lock-name, :queue queue, :permits permits, :now? now?, :on-lost on-lost,
                 :turn turn, :value {:server (:this-server rt), :note note}, :position (atom nil), :granted (atom nil)}]
    (try
      (enqueue! attempt)
      (catch Throwable t
        (wait-queue/leave! queue)
        (throw t)))
    (runner/cancel-with! turn (background/later! rt wait-ms #(time-out! attempt wait-ms)))
    (when-complete! out (fn [_ failure]
                          (when (instance? CancellationException failure)
                            (.cancel turn true))))
    (when-complete! turn (partial done! attempt out))
    out))
