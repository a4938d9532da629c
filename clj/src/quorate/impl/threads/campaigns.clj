(ns quorate.impl.threads.campaigns
  "Runs a user's function on a thread of its own whenever this process holds a role, and interrupts it when the role is
  lost. What the role is, a lock or Raft's leadership, is up to the caller.

  A campaign's `term` is an atom of the grant under which its thread runs the function, `:over`, or nil."
  (:require [quorate.impl.codec.errors :as errors]
            [quorate.impl.reloadable :refer [deftype-once]]
            [quorate.impl.threads.background :as background]
            [quorate.impl.threads.interrupts :as interrupts]
            [quorate.impl.threads.report :as report])
  (:import (java.io Closeable)))

(set! *warn-on-reflection* true)

(def ^:private ^:const pause-ms "Delay before campaigning again." 1000)

(def ^:private overdue-ms "How long the function may run on after an interrupt before that is reported." 5000)

(defn- resign! [term ^Thread thread]
  (locking term
    (reset! term :over)
    (.interrupt thread)))

(deftype-once Campaign [^Thread thread term]
  Closeable
  (close [_]
    (resign! term thread)
    (when-not (identical? thread (Thread/currentThread))
      (interrupts/join! thread))))

(defn- report-if-running!
  "A function that swallows its interrupt would act as a leader beside the real one, unnoticed."
  [{:keys [rt term]} grant]
  (when (and (identical? grant @term) (not ((:closed? rt))))
    (let [message (str "The function given to lead! is still running " overdue-ms " ms after this process stopped "
                       "leading. It must return when its thread is interrupted: rethrow InterruptedException.")]
      (report/warning! rt :lead (errors/error :raft/invalid message) nil))))

(defn interrupt-if!
  "Interrupts the function of `campaign` if it is running, and `(lost? grant)` is true of its grant."
  [{:keys [rt ^Thread thread term lost] :as campaign} lost?]
  (when-let [grant (locking term
                     (let [grant @term]
                       (when (and grant (not= :over grant) (lost? grant))
                         (.interrupt thread)
                         grant)))]
    (when-not (identical? grant (first (reset-vals! lost grant)))
      (background/later! rt overdue-ms #(report-if-running! campaign grant)))))

(defn- end-term!
  "Ends the term and clears any interrupt it caused. Returns nil if the campaign is closed."
  [term]
  (locking term
    (when-not (= :over @term)
      (reset! term nil)
      (Thread/interrupted)
      true)))

(defn- begin-term!
  "Starts a term, during which losing `grant` interrupts this thread. Returns nil if the campaign is closed."
  [term grant]
  (locking term
    (when-not (= :over @term)
      (reset! term grant)
      true)))

(defn serve!
  "Calls `(f grant)` unless `(held? grant)` is false by now, and reports what it throws."
  [{:keys [rt term]} grant held? f]
  ;; A loss before the term began has interrupted nobody.
  (when (and (begin-term! term grant) (held? grant))
    (report/reported [rt :lead]
                     ;; An interrupt is the normal way to stop `f`.
                     (try (f grant) (catch InterruptedException _ nil)))))

(defn- campaign! [{:keys [rt term] :as campaign} lead-once!]
  (when (try
          (lead-once! campaign)
          true
          ;; The campaign was closed while it waited for its role.
          (catch InterruptedException _
            false)
          (catch Throwable e
            (when-not (errors/closed? e)
              (report/report! rt :lead e))
            (not (or (errors/closed? e) (= :raft/denied (:error (ex-data e)))))))
    (when (and (end-term! term) (not ((:closed? rt))))
      (Thread/sleep (long pause-ms))
      (recur campaign lead-once!))))

(defn start!
  "Calls `(lead-once! campaign)` again and again on a new thread, until the result or the node `rt` is closed. It must
  wait for the role, interruptibly, and then call [[serve!]]."
  ^Closeable [rt thread-name lead-once!]
  (let [term (atom nil)
        run  #(campaign! {:rt rt, :term term, :lost (atom nil), :thread (Thread/currentThread)} lead-once!)]
    (Campaign. (background/start-thread! rt thread-name run (partial resign! term)) term)))
