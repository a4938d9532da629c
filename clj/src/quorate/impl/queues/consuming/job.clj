(ns quorate.impl.queues.consuming.job
  "A job that this process holds until it is *settled*: acknowledged, retried, dead-lettered or released.

  Settling is one command, guarded by the revision at which the job was taken, so it cannot affect a job that has since
  been redelivered."
  (:require [clojure.tools.logging :as log]
            [quorate.impl.codec :as codec]
            [quorate.impl.codec.abi :as abi]
            [quorate.impl.codec.dead-letter :as dead-letter]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.data.transaction :as transaction]
            [quorate.impl.futures :as futures]
            [quorate.impl.log-queue :as log-queue]
            [quorate.impl.node :as node]
            [quorate.impl.node.coordination :as coordination]
            [quorate.impl.printing :as printing]
            [quorate.impl.queues.consuming.reasons :as reasons]
            [quorate.impl.queues.consuming.takers :as takers]
            [quorate.impl.queues.storage.entries :as entries]
            [quorate.impl.queues.storage.layout :as layout]
            [quorate.impl.queues.storage.ops :as ops]
            [quorate.impl.reloadable :refer [defrecord-once]]
            [quorate.impl.threads.background :as background]
            [quorate.impl.threads.scopes :as scopes])
  (:import (clojure.lang IDeref)
           (java.io Closeable)
           (quorate.impl Answer)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:const background-timeout-ms
  "How long the engine retries a command that no caller is waiting for."
  abi/timeout-ms-max)
(def ^:private ^:const resend-ms "Delay before such a command is resubmitted after a failure." 500)

;; A job's `:state` is an atom of:
;;     :phase      :held, :ending (a command is in flight), :ended or :lost
;;     :intent     an action whose command failed, and may or may not have been applied
;;     :dropped?   the holder has moved on, so a failure of the command in flight must not leave the job held
;;     :enlisted   :now while a transaction is settling the job, and :earlier afterwards
;;     :outage?    the cluster failed that transaction, so the attempt does not count
;;     :refused?   a fenced or rejected action failed, so the job must not be acknowledged by default
;;     :aborted?   its worker is closing
;;     :undecodable?   decoding its own value failed
;;     :timer      the visibility timeout
;;     :scope      has the writes that a worker's handler began, or the thread that took it
;;     :let-go     see `takers/hold!`
;;     :on-lost    a worker's callback, `(fn [job error])`
;;     :outlast-outage?   its worker keeps it while the session is in doubt, unless it asks `held?`

(defn- state [job] (:state (:inside job)))
(defn- queue [job] (:queue (:inside job)))
(defn- runtime [job] (:rt (queue job)))

(defn label
  "Names `job` in the log, after \"the\"."
  [{:keys [id attempt] :as job}]
  (str "job " (pr-str id) " of the queue " (pr-str (:name (queue job))) " (attempt " attempt ")"))

(defn- lost-error [{:keys [id] :as job} cause text]
  (let [queue-name (:name (queue job))]
    (errors/error :queues/lost (str "The " (label job) " " text)
                  {:queue queue-name, :id id, :cause cause})))

(defn- not-held [job]
  (lost-error job :not-held
              "is no longer held by this process: it was finished, requeued or cancelled. Nothing was written."))

;; ------------------------------------------------------------------------------------------------------ actions

(def done {:kind :done})
(def release {:kind :release})

(def ^:private closed-reason "The job was closed unfinished on its last attempt.")

(def closed
  {:kind :retry, :ms nil, :reason (codec/encode closed-reason)})

(def failed
  "A retry that needs no code of the program, and no memory, to be described."
  {:kind :retry, :ms nil, :reason (codec/encode "The worker failed while handling the job; see its process's log.")})

(defn last-error
  "The stored `reason` of a job that has attempts left, as it is shown. Only the cluster knows which attempt is the
  last, so consumers word their reasons for the dead letter."
  [reason]
  (condp = reason
    closed-reason                                   "The job was closed unfinished."
    "A retry was requested after the last attempt." "A retry was requested."
    reason))

(defn- encode-reason [job reason]
  (reasons/encode (:types (queue job)) reason))

(defn retry
  "The action that retries after `ms`, or after the queue's backoff if that is nil."
  [job ms reason]
  {:kind :retry, :ms ms, :reason (encode-reason job reason)})

(defn last-retry
  "Like [[retry]] after the last attempt, but the dead letter keeps the stack trace of `failure`."
  [failure]
  {:kind :retry, :ms nil, :reason (reasons/encode-with-trace failure)})

(defn skip
  "The action that leaves `job` to others for `ms`. From `limit-ms` after its first skip, that is a [[retry]]."
  [job ms limit-ms reason]
  {:kind :skip, :ms ms, :limit-ms limit-ms, :reason (encode-reason job reason)})

(defn dead [job reason]
  {:kind :dead, :reason (encode-reason job reason)})

;; ----------------------------------------------------------------------------------------------------- settling

(defn guard [{:keys [inside]}]
  [:mod-revision (:held inside) (:token inside)])

(defn- writes [job action]
  [(ops/settle (queue job) (:place (:inside job)) action)])

(defn- submit! ^Answer [job {:keys [kind] :as action} timeout-ms grant]
  (futures/attempt #(entries/submit! (runtime job) (if (= :lease kind) :take kind) [(guard job)] (writes job action)
                                     timeout-ms grant)))

(defn- begin!
  "Moves a held job to the phase :ending. Returns its state, or nil if it was not held."
  [job]
  (let [[before] (swap-vals! (state job) #(cond-> % (= :held (:phase %)) (assoc :phase :ending)))]
    (when (= :held (:phase before))
      (force (:let-go before))
      before)))

(defn- end! [job phase]
  (let [{:keys [timer let-go]} (swap! (state job) assoc :phase phase)]
    (some-> timer future-cancel)
    (force let-go))
  (when-let [forget! (:forget! (:inside job))]
    (forget! job)))

(defn- denied? [failure]
  (= :raft/denied (:error (ex-data failure))))

(defn- log-if-dead!
  "Only the cluster knows which attempt was the last."
  [job {:keys [succeeded? results]}]
  (when (and succeeded? (= ops/dead-lettered (:value (first results))))
    (log-queue/later
     (log/warn (str "The " (label job) " is now a dead letter, and does not run again unless it is retried.")))))

(defn- persist!
  "Resubmits `action` until it has an outcome or the node closes. If `repeated?`, a job that is no longer held was
  probably settled by the earlier command."
  [job action repeated? ^Answer out]
  (futures/on-complete! (submit! job action background-timeout-ms nil)
                        (fn [{:keys [succeeded?] :as outcome} failure]
                          (log-if-dead! job outcome)
                          (if (and failure (not (node/closed? (runtime job))) (not (denied? failure)))
                            (do (log/log (if repeated? :debug :warn) failure
                                         (str "Failed to settle " (pr-str job) "; retrying."))
                                (background/later! (runtime job) resend-ms #(persist! job action true out)))
                            (do (end! job (if succeeded? :ended :lost))
                                (cond
                                  (denied? failure)                 (.completeExceptionally out failure)
                                  (or succeeded? repeated? failure) (.complete out nil)
                                  :else                             (.completeExceptionally out (not-held job)))))))
  out)

(defn- final-action [{:keys [intent aborted? outage? refused?]} action]
  (cond
    intent                         intent
    (or aborted? outage?)          release
    (and refused? (= done action)) closed
    :else                          action))

(defn settlement
  "The first half of [[finish!]], or nil if there is nothing to do. The caller must [[send!]] it, or else apply its
  `:action`, call [[applied!]] and complete `:out`."
  [job action]
  (swap! (state job) assoc :dropped? true)
  (when-let [{:keys [intent enlisted] :as before} (begin! job)]
    {:job job, :action (final-action before action), :repeated? (or intent enlisted), :out (Answer.)}))

(defn send! ^Answer [{:keys [job action repeated? out]}]
  (persist! job action repeated? out))

(defn applied! [{:keys [job]}]
  (end! job :ended))

(defn finish!
  "Settles `job` for a holder that has moved on, however long that takes. An action that the holder already asked for
  takes precedence. Returns a future, which fails with ex-info `:queues/lost`, or nil if there is nothing to do."
  ^Answer [job action]
  (some-> (settlement job action) send!))

(defn abandon!
  "Ends `job` without a command and returns true, unless its holder has asked to settle it. The caller releases it."
  [job]
  (let [idle? #(and (= :held (:phase %)) (nil? (:intent %)))]
    (when (idle? (first (swap-vals! (state job) #(cond-> % (idle? %) (assoc :phase :ending)))))
      (end! job :ended)
      true)))

(defn- settle-failed! [job {:keys [kind] :as action} grant failure]
  ;; A fenced action must not be repeated without its lock, and a rejected one would only be rejected again.
  (let [intent (cond
                 (= :lease kind)                              release
                 (not (or grant (entries/rejected? failure))) action)]
    (when (or (:dropped? (swap! (state job) assoc :phase :held, :intent intent, :refused? (nil? intent)))
              (= release intent))
      (finish! job closed))))

(defn- enlist! [t job action grant]
  (let [earlier (some #(when (identical? (state job) (:state (:settles %))) (:action %)) (transaction/participants t))]
    (when (or (not= :held (:phase @(state job))) (and earlier (not= done earlier action)))
      (throw (not-held job)))
    (entries/join! t (runtime job) grant
                   {:settles (:inside job)
                    :action  action
                    :first?  true
                    :guards  [(guard job)]
                    :writes  (when-not earlier (writes job action))
                    :refused (fn [_]
                               (end! job :lost)
                               (throw (not-held job)))
                    :done    #(end! job :ended)
                    :failed  #(swap! (state job) assoc :outage? (entries/outage? %))
                    :finally #(swap! (state job) assoc :enlisted :earlier)})
    (swap! (state job) assoc :enlisted :now)
    nil))

(defn handled-in!
  "Makes acknowledging `job` on this thread wait for the writes of `scope`."
  [job scope]
  (swap! (state job) assoc :scope scope))

(defn taken-here!
  "Like [[handled-in!]], for the thread that has taken `job` itself. Idempotent."
  [job]
  (when-not (:scope @(state job))
    (let [{:keys [phase let-go]} (swap! (state job) merge (takers/hold! (runtime job)))]
      (when-not (= :held phase)
        (force let-go)))))

(defn check-writes!
  "Throws if this thread works on `job`, and a write that it began for it fails unnoticed."
  [job]
  (scopes/check! (:scope @(state job))))

(defn settle!
  "Applies `action` to `job`. Returns a future of `(result outcome)`, by default true, or nil in a transaction."
  (^Answer [job action opts] (settle! job action opts :succeeded?))
  (^Answer [job action {:keys [timeout-ms], grant :while} result]
   (if-let [t (transaction/running-here)]
     (enlist! t job action grant)
     (if (begin! job)
       (futures/handle (submit! job action (or timeout-ms (:timeout-ms (queue job))) grant)
                       (fn [outcome failure]
                         (cond
                           failure               (do (settle-failed! job action grant failure) (throw failure))
                           (:succeeded? outcome) (do (log-if-dead! job outcome) (end! job :ended) (result outcome))
                           :else                 (do (end! job :lost) (throw (not-held job))))))
       (futures/failed (if (node/closed? (runtime job))
                         (node/closed-error (runtime job))
                         (not-held job)))))))

;; ---------------------------------------------------------------------------------------------------- ownership

(defn- session-alive? [{{:keys [token sent-ns]} :inside, :as job}]
  ;; A leased job does not belong to a session.
  (or (nil? sent-ns) (coordination/alive? (runtime job) token sent-ns)))

(defn runnable?
  "True if work on `job` may start."
  [job]
  (and (= :held (:phase @(state job))) (session-alive? job)))

(defn in-use?
  "True if `job` has reached a consumer, and is not being settled."
  [job]
  (let [current @(state job)]
    (and (= :held (:phase current)) (contains? current :on-lost))))

(defn undecided?
  "True if [[finish!]] will apply the action that it is given."
  [job]
  (let [{:keys [phase intent aborted? outage?]} @(state job)]
    (and (= :held phase) (not (or intent aborted? outage?)))))

(defn abort!
  "Makes [[finish!]] refund the attempt, however the holder ends."
  [job]
  (swap! (state job) assoc :aborted? true))

(defn- revoke!
  "Takes `job` from its holder, which is told before the job can be redelivered."
  [job action error]
  (swap! (state job) assoc :dropped? true)
  (when-let [{:keys [on-lost] :as before} (begin! job)]
    (when on-lost
      (on-lost job error))
    (persist! job (final-action before action) true (Answer.))))

(defn- confirm-session!
  "Returns false, and stops the worker on `job`, if the cluster may have given it to another. Other holders keep the
  job, in case the session has survived."
  [job]
  (let [alive? (session-alive? job)]
    (when (and (not alive?) (:on-lost @(state job)))
      (revoke! job release
               (lost-error job :session (str "was given up because this server lost contact with the cluster and its"
                                             " session may have expired. If it has, this attempt counts: the job runs"
                                             " again if it has attempts left, and otherwise becomes a dead letter."))))
    alive?))

(defn check-session!
  "The periodic [[confirm-session!]]."
  [job]
  (or (:outlast-outage? @(state job)) (confirm-session! job)))

(defn held?
  "See [[quorate.queues/held?]]. For a worker, false is final: a handler that returns because of it has not succeeded."
  [job]
  (let [{:keys [phase aborted?]} @(state job)]
    (and (= :held phase) (not aborted?) (confirm-session! job))))

(defn gone!
  "Records that the store no longer has `job` as it was taken, unless a command in flight may explain that."
  [job]
  (let [lost?    #(and (= :held (:phase %)) (not= :now (:enlisted %)))
        [before] (swap-vals! (state job) #(cond-> % (lost? %) (assoc :phase :lost)))]
    (when (lost? before)
      (end! job :lost)
      (when-let [on-lost (when-not (:intent before) (:on-lost before))]
        (on-lost job (lost-error job :revoked (str "is no longer held by this process: it was cancelled, its queue"
                                                   " was deleted, or this server's session expired.")))))))

(defn- time-out! [job ms worker?]
  (let [error (lost-error job :timeout (str "exceeded its visibility timeout of " ms
                                            " ms, so this attempt has failed. Raise the timeout if jobs need longer."))]
    (revoke! job (retry job (when-not worker? 0) (ex-message error)) error)))

(defn assign!
  "Prepares `job` for a consumer with the handle `queue`, replacing any earlier assignment, and returns it."
  [job queue {:keys [within-ms on-lost outlast-outage?]}]
  (let [timer (when within-ms (background/later! (:rt queue) within-ms #(time-out! job within-ms (some? on-lost))))]
    (some-> (swap-vals! (state job)
                        #(-> % (assoc :timer timer) (assoc :on-lost on-lost) (assoc :outlast-outage? outlast-outage?)))
            (nth 0) :timer future-cancel)
    (assoc job :inside (assoc (:inside job) :queue queue))))

(defn decode
  "Returns `(f value)`, where `f` is a further stage of decoding the value of `job`, such as a Java codec. If either
  stage throws, the job is [[undecodable?]]."
  [job f]
  (try
    (f @(:value (:inside job)))
    (catch Throwable t
      ;; A missing class is a LinkageError.
      (when (or (instance? LinkageError t) (and (instance? Exception t) (not (instance? InterruptedException t))))
        (swap! (state job) assoc :undecodable? true))
      (throw t))))

(defn undecodable? [job]
  (true? (:undecodable? @(state job))))

(defn has-unknown-tag?
  "True if the value of `job` has been decoded, and contains a tag for which this process has no reader."
  [{{:keys [value]} :inside}]
  ;; The handler's failure, which may be that of decoding, is reported by the caller.
  (let [decoded (when (realized? value) (try @value (catch Throwable _ nil)))]
    (boolean (some tagged-literal? (tree-seq coll? seq decoded)))))

(defrecord-once Inside [queue held place token sent-ns forget! value state])

(defrecord-once Job [id attempt inside]
  IDeref
  (deref [this] (decode this identity))
  Closeable
  (close [this]
    (transaction/check-outside "Closing a job")
    ;; A worker settles its job by the handler's outcome.
    (when-not (:on-lost @(state this))
      (finish! this closed))
    nil))

(printing/print-as! Job (fn [{:keys [id attempt] :as job}]
                          (str "quorate.queues/Job " (pr-str id) " of " (pr-str (:name (queue job))) ", attempt "
                               attempt ", " (name (:phase @(state job))))))

(defn job? [x]
  (instance? Job x))

(defn job
  "Creates a job from a held entry. It was taken at revision `token`, by a command sent at `sent-ns`. `(forget! job)`
  is called once it is settled or lost."
  [{:keys [types held] :as queue} {k :key, raw :value} {:keys [token sent-ns forget!]}]
  (->Job (dead-letter/job-id (entries/position-of k held)) (max 1 (layout/attempts raw))
         (->Inside queue k (layout/suffix-of held k) token sent-ns forget! (delay (codec/decode types raw))
                   (atom {:phase :held}))))
