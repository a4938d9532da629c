(ns quorate.impl.queues.consuming.acks
  "Lets workers' acknowledgements share a command with their next claim, so that a job costs one round trip.

  That command is only a shortcut. Unless it succeeds, each acknowledgement is sent again on its own.

  Workers that one answer wakes tend to finish together. A dispatcher therefore does not poll until the last of them has
  woken up, which never waits for the cluster or for a handler, or until enough of them are ready."
  (:require [clojure.tools.logging :as log]
            [quorate.impl.queues.consuming.job :as job]
            [quorate.impl.queues.storage.entries :as entries]
            [quorate.impl.queues.storage.ops :as ops])
  (:import (java.util ArrayList HashSet)
           (java.util.concurrent.atomic AtomicBoolean AtomicReference)
           (quorate.impl Answer)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const enough
  "So many acknowledgements do not wait for more. The servers then work on them while the other workers run."
  16)

;; -------------------------------------------------------------------------------------------------- the worker

(defn- take-unsent! [{:keys [^AtomicReference unsent]}]
  (.getAndSet unsent nil))

(defn send-unless-queued! [ack]
  (some-> (take-unsent! ack) job/send!))

(defn offer!
  "An *ack* for a [[job/settlement]], to pass to a take. Anything but a plain acknowledgement is sent at once. The
  `:dispatcher` that queues it, if any, must be told when the worker stops waiting for `:out`."
  [{:keys [action repeated? out] :as settlement}]
  (let [ack {:out out, :unsent (AtomicReference. settlement), :dispatcher (volatile! nil)}]
    (when (or repeated? (not= job/done action))
      (send-unless-queued! ack))
    ack))

;; ---------------------------------------------------------------------------------------------- the dispatcher

(defn acks
  "A dispatcher's `:queued` settlements, the futures of those whose workers are `:waking`, and whether a poll has been
  `:deferred` for them. Its monitor guards all three."
  []
  {:queued (ArrayList.), :waking (HashSet.), :deferred (AtomicBoolean.)})

(defn queue! [{:keys [^ArrayList queued]} ack dispatcher]
  (when-let [settlement (take-unsent! ack)]
    (vreset! (:dispatcher ack) dispatcher)
    (.add queued settlement)))

(defn queued? [{:keys [^ArrayList queued]}]
  (not (.isEmpty queued)))

(defn drain!
  "Removes and returns the queued settlements, or nil."
  [{:keys [^ArrayList queued]}]
  (when-not (.isEmpty queued)
    (let [settlements (vec (.toArray queued))]
      (.clear queued)
      settlements)))

(defn waking!
  "Leaves out the workers that have stopped waiting."
  [{:keys [^HashSet waking]} settlements]
  (run! (fn [{:keys [^Answer out]}] (when-not (.isDone out) (.add waking out))) settlements))

(defn woken!
  "Returns true if a deferred poll is now due."
  [{:keys [^HashSet waking ^AtomicBoolean deferred]} ack]
  (and (.remove waking (:out ack)) (.isEmpty waking) (.getAndSet deferred false)))

(defn defer!
  "Returns true if a poll must be left to the last worker that wakes up."
  [{:keys [^ArrayList queued ^HashSet waking ^AtomicBoolean deferred]}]
  (when-not (or (.isEmpty waking) (>= (.size queued) enough))
    (.set deferred true)
    true))

;; ------------------------------------------------------------------------------------------------- the command

(defn guards [settlements]
  (mapv (comp job/guard :job) settlements))

(defn writes [settlements]
  (mapv (fn [{{{:keys [queue place]} :inside} :job}] (ops/settle queue place job/done)) settlements))

(defn resend!
  "Sends `settlements` one by one after their shared command had a `failure`, or else a guard that failed."
  [settlements failure]
  (let [in-doubt? (and failure (entries/in-doubt? failure))]
    (when in-doubt?
      (log/warn failure "Failed to acknowledge" (count settlements) "job(s); retrying."))
    (run! #(job/send! (assoc % :repeated? in-doubt?)) settlements)))
