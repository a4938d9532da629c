(ns quorate.impl.queues.job
  "A job held by this process until it is acknowledged, dead-lettered or released, or the process exits.

  Each of these is one command, guarded by the revision at which the job was taken, so it cannot affect a job that has
  since been redelivered."
  (:require [clojure.tools.logging :as log]
            [quorate.impl.codec :as codec]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.data.transaction :as transaction]
            [quorate.impl.node :as node]
            [quorate.impl.queues.entries :as entries]
            [quorate.impl.reloadable :refer [defrecord-once]]
            [quorate.impl.threads.background :as background])
  (:import (clojure.lang IDeref)
           (java.io Closeable Writer)
           (java.util.concurrent CompletableFuture)
           (java.util.function BiConsumer)
           (quorate.impl Answer)))

(set! *warn-on-reflection* true)

(def ^:const background-timeout-ms "How long the engine retries a command that no caller is waiting for." 86400000)
(def ^:private ^:const backoff-max-ms "Maximum retry backoff." 3600000)

(defn- lost [{:keys [id inside]}]
  (errors/error :queues/lost
                (str "The job " (pr-str id)
                     " is no longer held by this process: it was already finished or requeued. Nothing was written.")
                {:queue (:name (:queue inside)), :id id}))

(defn- guards [{:keys [inside]}]
  [[:mod-revision (:held inside) (:token inside)]])

(defn- failed [rt failure]
  (doto ^Answer (node/answer rt)
    (.completeExceptionally failure)))

(declare close!)

(defn cancel-timeout!
  "Cancels the visibility timeout."
  [{:keys [inside]}]
  (when-let [timer @(:timer inside)]
    (.cancel ^CompletableFuture timer false)))

(defn- ended!
  "Handles the outcome of [[end!]]."
  [{:keys [inside] :as job} ^Answer out outcome failure]
  (let [{:keys [state closed]} inside]
    (when-not failure
      (cancel-timeout! job))
    (cond
      failure               (do (reset! state :held)
                                (when @closed (close! job))
                                (.completeExceptionally out failure))
      (:succeeded? outcome) (do (reset! state :ended)
                                (.complete out true))
      :else                 (do (reset! state :lost)
                                (.completeExceptionally out (lost job))))))

(defn- end!
  "Replaces the held entry with `writes`. Returns a CompletableFuture of true, or nil in a transaction."
  ([job operation writes] (end! job operation writes (:timeout-ms (:queue (:inside job)))))
  ([{:keys [inside] :as job} operation writes timeout-ms]
   (let [{:keys [queue state held]} inside
         rt     (:rt queue)
         writes (into [[:delete held]] writes)]
     (if-let [t (transaction/running-here)]
       (if (= :held @state)
         (transaction/join! t rt {:guards  (guards job)
                                  :writes  writes
                                  :refused (fn [_]
                                             (reset! state :lost)
                                             (throw (lost job)))
                                  :done    (fn []
                                             (cancel-timeout! job)
                                             (reset! state :ended))})
         (throw (lost job)))
       (if (compare-and-set! state :held :ending)
         (let [out (node/answer rt)]
           (try
             (.whenComplete (entries/submit! rt operation (guards job) writes timeout-ms)
                            (reify BiConsumer (accept [_ outcome failure] (ended! job out outcome failure))))
             (catch Throwable t
               (reset! state :held)
               (throw t)))
           out)
         (failed rt (lost job)))))))

(defn- free-id
  "The writes that release the job's deduplication id."
  [{:keys [inside]}]
  (when-let [k (:id-key inside)]
    [[:delete k]]))

(defn- key-in ^bytes [{:keys [held queue]} prefix]
  (entries/replace-prefix held (:held queue) (get queue prefix)))

(defn done!
  "See [[quorate.queues/done!]]."
  ^Answer [job]
  (end! job :done (free-id job)))

(defn dead!
  "See [[quorate.queues/dead!]]."
  ^Answer [{:keys [id attempt inside] :as job} reason]
  (let [{:keys [queue value]} inside
        letter {:job @value, :reason reason, :attempts attempt, :id id, :queue (:name queue)}]
    (end! job :dead (conj (vec (free-id job))
                          [:append (:dead-ready queue) (codec/encode (:types queue) letter)]))))

(defn- backoff-ms
  "The exponential backoff after attempt `n`."
  [{:keys [retry-ms]} n]
  (long (min (double backoff-max-ms) (* (double retry-ms) (Math/pow 2 (dec (long n)))))))

(defn retry!
  "See [[quorate.queues/retry!]]. `reason` is recorded if the job is dead-lettered."
  ^Answer [{:keys [attempt inside] :as job} {:keys [delay-ms]} reason]
  (let [{:keys [queue raw]} inside
        ms (or delay-ms (backoff-ms queue attempt))]
    (cond
      (>= (long attempt) (long (:attempts queue)))
      (dead! job reason)

      (zero? (long ms))
      (end! job :retry [[:put (key-in inside :ready) raw]])

      :else
      (end! job :retry [[:put (key-in inside :later) raw {:ttl-ms ms, :home (key-in inside :ready)}]]))))

(defn held?
  "True if the job has not been finished or released."
  [job]
  (= :held @(:state (:inside job))))

(defn close!
  "Requeues the job at its original position if it is still held."
  [{:keys [inside] :as job}]
  (transaction/check-outside "Closing a job")
  (reset! (:closed inside) true)
  (when (and (held? job) (not (node/closed? (:rt (:queue inside)))))
    (try
      (.whenComplete ^Answer (end! job :give-back [[:put (key-in inside :ready) (:raw inside)]] background-timeout-ms)
                     (reify BiConsumer
                       (accept [_ _ failure]
                         (when failure
                           (log/debug failure "Failed to requeue a job.")))))
      (catch clojure.lang.ExceptionInfo e
        (when-not (= :raft/shutdown (:error (ex-data e)))
          (throw e))))))

(defn give-back-unseen!
  "Requeues an undelivered job without counting an attempt."
  [job]
  (close! (update-in job [:inside :raw] codec/less-taken)))

(defrecord-once Job [id attempt inside]
  IDeref
  (deref [_] @(:value inside))
  Closeable
  (close [this]
    (close! this)
    nil))

(defmethod print-method Job [{:keys [id attempt inside]} ^Writer out]
  (.write out (str "#<quorate.queues/Job " (pr-str id) " of " (pr-str (:name (:queue inside))) ", attempt " attempt ", "
                   (name @(:state inside)) ">")))

(defn- id-of
  "The id of the job whose key ends in `[revision position & id]`."
  [[revision position & given]]
  (cond
    (seq given) (first given)
    (= 0 position) revision
    :else       [revision position]))

(defn job
  "Creates a job from the held entry `{:key :value}`, taken at revision `token`."
  [{:keys [types held] :as queue} token {k :key, raw :value}]
  (let [position (entries/position-of k held)
        [taken] (codec/numbers raw)]
    (->Job (id-of position) (or taken 1)
           {:queue  queue
            :held   k
            :id-key (when (< 2 (count position)) (entries/key-bytes [:quorate.queues/id (:name queue) (peek position)]))
            :token  token
            :raw    raw
            :value  (delay (codec/decode types raw))
            :state  (atom :held)
            :closed (atom false)
            :timer  (atom nil)})))

(defn hold-for!
  "Detaches a newly taken `job` from this process's session by replacing its entry with `writes`. Returns a
  CompletableFuture of the new revision. Fails with ex-info `:queues/lost`."
  ^Answer [{:keys [inside] :as job} writes]
  (let [{:keys [queue state]} inside
        {:keys [rt timeout-ms]} queue
        out     (node/answer rt)
        failed! (fn [failure]
                  ;; Requeue it, or it would stay held with no consumer.
                  (reset! state :held)
                  (close! job)
                  (.completeExceptionally out failure))]
    (reset! state :ended)
    (try
      (.whenComplete (entries/submit! rt :take (guards job) writes timeout-ms)
                     (reify BiConsumer
                       (accept [_ outcome failure]
                         (cond
                           failure               (failed! failure)
                           (:succeeded? outcome) (.complete out (:revision outcome))
                           :else                 (.completeExceptionally out (lost job))))))
      (catch Throwable t
        (failed! t)))
    out))

(defn start-timeout!
  "Starts a visibility timeout: requeues `job` unless it is finished within `ms`."
  [{:keys [inside] :as job} ms]
  (reset! (:timer inside) (background/later! (:rt (:queue inside)) ms (fn [] (close! job)))))
