(ns quorate.impl.queues.job
  "A job that this process has: until it is done, dead, or given back, or the process ends.

  Each ending is one command that depends on the entry being as it was taken. So a job that went back meanwhile, and is another's, is left alone."
  (:require [clojure.tools.logging :as log]
            [quorate.impl.codec :as codec]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.data.transaction :as transaction]
            [quorate.impl.node :as node]
            [quorate.impl.queues.entries :as entries]
            [quorate.impl.reloadable :refer [defrecord-once]]
            [quorate.impl.threads.runner :as runner])
  (:import (clojure.lang IDeref)
           (java.io Closeable Writer)
           (java.util.concurrent CompletableFuture)
           (java.util.function BiConsumer)
           (quorate.impl Answer)))

(set! *warn-on-reflection* true)

(def ^:const decided-ms "How long the engine tries to get a command decided on which nobody waits." 86400000)
(def ^:private ^:const pause-max-ms "The longest pause before another attempt." 3600000)

(defn- lost [{:keys [id inside]}]
  (errors/error :queues/lost
                (str "The job " (pr-str id) " is no longer this process's: it was finished before, or went back to the queue. Nothing was written.")
                {:queue (:name (:queue inside)), :id id}))

(defn- guards [{:keys [inside]}]
  [[:mod-revision (:held inside) (:token inside)]])

(defn- failed [rt failure]
  (doto ^Answer (node/answer rt)
    (.completeExceptionally failure)))

(declare close!)

(defn forget-time!
  "Undoes [[end-within!]]."
  [{:keys [inside]}]
  (when-let [timer @(:timer inside)]
    (.cancel ^CompletableFuture timer false)))

(defn- ended!
  "The command that ended the job was answered."
  [{:keys [inside] :as job} ^Answer out outcome failure]
  (let [{:keys [state closed]} inside]
    (when-not failure
      (forget-time! job))
    (cond
      failure               (do (reset! state :held)
                                (when @closed (close! job))
                                (.completeExceptionally out failure))
      (:succeeded? outcome) (do (reset! state :ended)
                                (.complete out true))
      :else                 (do (reset! state :lost)
                                (.completeExceptionally out (lost job))))))

(defn- end!
  "Ends this process's turn by `writes`, which replace the job's entry. Returns a CompletableFuture of true; in a transaction nil."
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
                                             (forget-time! job)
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
  "Writes that let the user's id of the job be used again."
  [{:keys [inside]}]
  (when-let [k (:id-key inside)]
    [[:delete k]]))

(defn- home ^bytes [{:keys [held queue]} prefix]
  (entries/moved held (:held queue) (get queue prefix)))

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

(defn- pause-ms
  "The pause after the attempt `n`: twice as long as the one before."
  [{:keys [retry-ms]} n]
  (long (min (double pause-max-ms) (* (double retry-ms) (Math/pow 2 (dec (long n)))))))

(defn retry!
  "See [[quorate.queues/retry!]]. `reason` is for the dead letter after the last attempt."
  ^Answer [{:keys [attempt inside] :as job} {:keys [delay-ms]} reason]
  (let [{:keys [queue raw]} inside
        ms (or delay-ms (pause-ms queue attempt))]
    (cond
      (>= (long attempt) (long (:attempts queue)))
      (dead! job reason)

      (zero? (long ms))
      (end! job :retry [[:put (home inside :ready) raw]])

      :else
      (end! job :retry [[:put (home inside :later) raw {:ttl-ms ms, :home (home inside :ready)}]]))))

(defn mine?
  "Whether nothing has ended the job yet."
  [job]
  (= :held @(:state (:inside job))))

(defn close!
  "Gives the job back to its old place, unless it has ended."
  [{:keys [inside] :as job}]
  (transaction/check-outside "Closing a job")
  (reset! (:closed inside) true)
  (when (and (mine? job) (not (node/closed? (:rt (:queue inside)))))
    (try
      (.whenComplete ^Answer (end! job :give-back [[:put (home inside :ready) (:raw inside)]] decided-ms)
                     (reify BiConsumer
                       (accept [_ _ failure]
                         (when failure
                           (log/debug failure "A job was not given back.")))))
      (catch clojure.lang.ExceptionInfo e
        (when-not (= :raft/shutdown (:error (ex-data e)))
          (throw e))))))

(defn give-back-unseen!
  "Gives back a job that nobody has got: this was no attempt."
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
  (.write out (str "#<quorate.queues/Job " (pr-str id) " of " (pr-str (:name (:queue inside))) ", attempt " attempt ", " (name @(:state inside)) ">")))

(defn- id-of
  "The id of the job at the place `[revision position & id]`."
  [[revision position & given]]
  (cond
    (seq given)       (first given)
    (= 0 position) revision
    :else             [revision position]))

(defn job
  "The job that was taken at the revision `token`. Its entry is now `{:key :value}`."
  [{:keys [types held] :as queue} token {k :key, raw :value}]
  (let [place (entries/place-of k held)
        [taken] (codec/numbers raw)]
    (->Job (id-of place) (or taken 1)
           {:queue  queue
            :held   k
            :id-key (when (< 2 (count place)) (entries/key-bytes [:quorate.queues/id (:name queue) (peek place)]))
            :token  token
            :raw    raw
            :value  (delay (codec/decode types raw))
            :state  (atom :held)
            :closed (atom false)
            :timer  (atom nil)})))

(defn hold-for!
  "Replaces the entry of `job`, which this process has just taken, by `writes`, so that it no longer depends on this process. Returns a CompletableFuture of the new
  revision. Fails with ex-info `:queues/lost`."
  ^Answer [{:keys [inside] :as job} writes]
  (let [{:keys [queue state]} inside
        {:keys [rt timeout-ms]} queue
        out     (node/answer rt)
        failed! (fn [failure]
                  ;; Otherwise it would stay this process's, which nobody knows.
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

(defn end-within!
  "Gives `job` back after `ms`, if it has not ended until then."
  [{:keys [inside] :as job} ms]
  (reset! (:timer inside) (runner/later! ms (fn [] (close! job)))))
