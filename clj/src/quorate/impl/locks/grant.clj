(ns quorate.impl.locks.grant
  "Getting in line for a lock, holding it, and giving it back.

  The commands of a lock have a day to be answered, whatever the caller's timeout is: the engine sends them again until the cluster has
  decided, so nobody stays in line whose caller has given up."
  (:require [clojure.tools.logging :as log]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.kv-op :as kv-op]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.locks.wait-queue :as wait-queue]
            [quorate.impl.node :as node]
            [quorate.impl.reloadable :refer [defrecord-once]]
            [quorate.impl.threads.report :as report]
            [quorate.impl.threads.runner :as runner]
            [quorate.kv :as kv])
  (:import (java.io Closeable Writer)
           (java.util UUID)
           (java.util.concurrent CancellationException CompletableFuture TimeoutException TimeUnit)
           (java.util.function BiConsumer)
           (quorate.impl Answer)))

(set! *warn-on-reflection* true)

(def ^:private ^:const decided-ms "How long the engine tries to get a command decided." 86400000)
(def ^:private ^:const again-ms "The pause before the next attempt to leave the line." 500)
(def ^:private ^:const look-ms "How often a grant with :on-lost is checked." 500)
(def ^:private ^:const begin-ms "How long a session lasts at least after a write that belongs to it: SESSION_MS in `limits.rs`." 10000)

(defn- runtime [store]
  (:quorate.raft/runtime store))

(defn- when-complete! [^CompletableFuture future f]
  (.whenComplete future (reify BiConsumer (accept [_ result failure] (f result failure)))))

(defn- closed? [failure]
  (= :raft/shutdown (:error (ex-data failure))))

;; --------------------------------------------------------------------------------------------- leaving the line

(defn- delete!
  "Not by `kv/txn!`, which a transaction refuses: [[held?]] may notice a loss within one."
  [store entry guards]
  (node/request! (runtime store) wire/command :txn (kv-op/command kv-op/typed {:if guards, :then [[:delete entry]]}) decided-ms
                 (fn [payload] (kv-op/outcome (::kv/coder store) payload))))

(defn- remove-step! [store entry token ^Answer out]
  (let [failed! (fn [failure]
                  (if (closed? failure)
                    (.completeExceptionally out failure)
                    (do (log/debug failure "A lock's entry could not be removed yet.")
                        (runner/later! again-ms (fn [] (remove-step! store entry token out))))))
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
  "Removes `entry`, written at the revision `token`, or nil if that is unknown. Returns a future: whether it was there. Only closing the node
  makes it fail, and that removes the entry, too."
  ^Answer [store entry token]
  (let [out (node/answer (runtime store))]
    (remove-step! store entry token out)
    out))

;; ------------------------------------------------------------------------------------------------------- grants

(defn- session-left
  "How long this process's session certainly lasts, in ms, and the revision at which it began."
  [rt]
  (let [in (wire/buffer (node/control rt wire/op-session-left (byte-array 0)))]
    [(.getLong in) (.getLong in)]))

(defn- certain?
  "True if the session to which the grant belongs cannot have ended yet."
  [{:keys [token inside]}]
  (let [rt    (runtime (:store inside))
        fresh (min (long begin-ms) (long (:session-ms (:config rt) begin-ms)))]
    (or (< (- (System/nanoTime) (long (:since-ns inside))) (* 1000000 fresh))
        (try
          (let [[left began] (session-left rt)]
            (and (pos? (long left)) (>= (long token) (long began))))
          (catch clojure.lang.ExceptionInfo _
            false)))))

(defn- end!
  "Takes the grant out of the line's books, if its state was :held. Returns whether it was."
  [{:keys [entry inside]} state]
  (when (compare-and-set! (:state inside) :held state)
    (wait-queue/forget! (:line inside) entry)
    (wait-queue/leave! (:line inside))
    true))

(defn- lose!
  "The grant is over. Its entry may still be there, if only this process cannot tell."
  [{:keys [entry token inside] :as grant}]
  (when (end! grant :lost)
    (remove! (:store inside) entry token)
    (when-let [on-lost (:on-lost inside)]
      (runner/later! 0 (fn [] (report/reported [(runtime (:store inside)) :on-lost] (on-lost grant)))))))

(defn held?
  "See [[quorate.locks/held?]]."
  [{:keys [inside] :as grant}]
  (and (= :held @(:state inside))
       (or (certain? grant)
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

(defn- watch-over!
  "Looks from time to time whether the grant is still held, so that :on-lost runs even when no event arrives."
  [grant]
  (runner/later! look-ms (fn []
                    (when (held? grant)
                      (watch-over! grant)))))

;; ---------------------------------------------------------------------------------------------- getting in line

(declare enter!)

(defn- enter-again! [{:keys [^CompletableFuture turn] :as attempt}]
  (when-not (.isDone turn)
    (try
      (enter! attempt)
      (catch clojure.lang.ExceptionInfo e
        (.completeExceptionally turn e)))))

(defn- grant! [{:keys [on-lost ^CompletableFuture turn granted]} grant]
  (reset! granted grant)
  (cond
    (not (.complete turn grant)) (reset! (:state (:inside grant)) :released)
    on-lost                      (watch-over! grant)))

(defn- turn!
  "It is this attempt's turn. So it seems, too, while a session ends: its entries go one after the other, and this one may be the next."
  [{:keys [store lock-name line on-lost ^CompletableFuture turn] :as attempt} entry token since-ns]
  (let [grant (->Grant lock-name token entry {:store store, :line line, :state (atom :held), :on-lost on-lost, :since-ns since-ns})]
    (cond
      (node/closed? (runtime store)) (.completeExceptionally turn (errors/error :raft/shutdown "The store was closed."))
      (certain? grant)               (grant! attempt grant)
      :else                          (do (wait-queue/forget! line entry)
                                         (remove! store entry token)
                                         (enter-again! attempt)))))

(defn- told! [{:keys [^CompletableFuture turn granted] :as attempt} entry token since-ns what]
  (case what
    :turn    (turn! attempt entry token since-ns)
    :not-now (.complete turn nil)
    :lost    (if-let [grant @granted]
               (lose! grant)
               ;; The session ended while it waited.
               (enter-again! attempt))))

(defn- entered!
  "The attempt's entry was written at the revision `token`."
  [{:keys [store line permits now? ^CompletableFuture turn place granted] :as attempt} entry token since-ns]
  (reset! place [entry token])
  (when-not (.isDone turn)
    (wait-queue/join! line entry token permits now? (fn [what] (told! attempt entry token since-ns what))))
  ;; If the time was up before its place was known, nobody else removes it.
  (when (and (.isDone turn) (nil? @granted))
    (wait-queue/forget! line entry)
    (remove! store entry token)))

(defn- enter!
  "Writes an entry at the end of the line."
  [{:keys [store lock-name value ^CompletableFuture turn] :as attempt}]
  (let [entry    (conj (wait-queue/prefix lock-name) (UUID/randomUUID))
        since-ns (System/nanoTime)]
    (when-complete! (kv/txn! store {:then [[:put entry value {:while-alive? true}]]} {:timeout-ms decided-ms})
                    (fn [{:keys [revision]} failure]
                      (cond
                        (nil? failure)
                        (entered! attempt entry revision since-ns)

                        ;; Refused: this process's former session is still ending.
                        (= :raft/unavailable (:error (ex-data failure)))
                        (runner/later! again-ms (fn [] (enter-again! attempt)))

                        :else
                        (do (when-not (closed? failure)
                              (remove! store entry nil))
                            (.completeExceptionally turn failure)))))))

(defn- too-late [{:keys [lock-name place]} wait-ms]
  (errors/error :locks/timeout
                (str "The lock " (pr-str lock-name) " was not acquired within " wait-ms " ms: "
                     (if @place
                       "others hold it."
                       "the cluster did not answer. The status of the node says why, and whether servers must be upgraded first."))
                {:name lock-name}))

(defn- done!
  "The attempt is over: passes its result to `out`, or leaves the line."
  [{:keys [store line place] :as attempt} wait-ms ^Answer out grant failure]
  (if grant
    ;; Not on the thread that tells the line's members, for what depends on `out` may take long.
    (runner/offer-each! (:callbacks (runtime store))
                        (fn [grant] (when-not (.complete out grant) (release! grant)))
                        [grant])
    (do (when-let [[entry token] @place]
          (wait-queue/forget! line entry)
          (remove! store entry token))
        (wait-queue/leave! line)
        (if failure
          (.completeExceptionally out (if (instance? TimeoutException failure) (too-late attempt wait-ms) failure))
          (.complete out nil)))))

(defn acquire!
  "See [[quorate.locks/acquire!]]. `wait-ms` is how long to wait; with `now?` it bounds only the cluster's answer."
  ^Answer [store lock-name wait-ms {:keys [permits note on-lost now?] :or {permits 1}}]
  (let [rt      (runtime store)
        turn    (CompletableFuture.)
        out     (Answer/claim)
        line    (wait-queue/use! store lock-name)
        attempt {:store store, :lock-name lock-name, :line line, :permits permits, :now? now?, :on-lost on-lost, :turn turn,
                 :value {:server (:this-server rt), :note note}, :place (atom nil), :granted (atom nil)}]
    (try
      (enter! attempt)
      (catch Throwable t
        (wait-queue/leave! line)
        (throw t)))
    (.orTimeout turn wait-ms TimeUnit/MILLISECONDS)
    (when-complete! out (fn [_ failure]
                          (when (instance? CancellationException failure)
                            (.cancel turn true))))
    (when-complete! turn (fn [grant failure]
                           (if (instance? TimeoutException failure)
                             ;; The JVM has one thread for all timeouts, where callers' functions must not run.
                             (runner/later! 0 (fn [] (done! attempt wait-ms out nil failure)))
                             (done! attempt wait-ms out grant failure))))
    out))
