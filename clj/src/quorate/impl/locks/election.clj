(ns quorate.impl.locks.election
  "Campaigns for a role, and who has it."
  (:require [quorate.impl.locks.grant :as grant]
            [quorate.impl.locks.wait-queue :as wait-queue]
            [quorate.impl.reloadable :refer [deftype-once]]
            [quorate.impl.threads.interrupts :as interrupts]
            [quorate.impl.threads.report :as report]
            [quorate.impl.threads.runner :as runner]
            [quorate.impl.threads.task-queues :as task-queues])
  (:import (clojure.lang IDeref IRef)
           (java.io Closeable)
           (java.util ArrayDeque)))

(set! *warn-on-reflection* true)

(def ^:private ^:const wait-ms "How long one attempt stays in line; the next follows at once." 86400000)
(def ^:private ^:const pause-ms "The pause before a campaign begins again." 1000)

;; ---------------------------------------------------------------------------------------------------- campaigns

;; `term`, an atom, is the grant for which `thread` runs the user's function, :over, or nil.
(deftype-once Campaign [^Thread thread term]
  Closeable
  (close [_]
    (locking term
      (reset! term :over)
      (.interrupt thread))
    (when-not (identical? thread (Thread/currentThread))
      (interrupts/join! thread))))

(defn- interrupt-if! [^Thread thread term grant]
  (locking term
    (when (identical? grant @term)
      (.interrupt thread))))

(defn- end-term!
  "From here on nobody interrupts this thread for `grant`. Returns false if the campaign is over."
  [term]
  (locking term
    (when-not (= :over @term)
      (reset! term nil)
      (Thread/interrupted)
      true)))

(defn- begin-term!
  "From here on the loss of `grant` interrupts this thread. Returns false if the campaign is over."
  [term grant]
  (locking term
    (when-not (= :over @term)
      (reset! term grant)
      true)))

(defn- lead-once!
  "Stays in line until this process has the role, and calls `f` then."
  [store lock-name term f opts]
  (let [grant @(grant/acquire! store lock-name wait-ms opts)]
    (try
      (when (begin-term! term grant)
        (report/reported [(:quorate.raft/runtime store) :lead]
                         ;; An interrupt is how `f` learns that it must end.
                         (try (f grant) (catch InterruptedException _ nil))))
      (finally
        (grant/release! grant)))))

(defn- campaign! [store lock-name term f opts]
  (when (try
          (lead-once! store lock-name term f opts)
          true
          (catch clojure.lang.ExceptionInfo e
            (when-not (contains? #{:raft/shutdown :locks/timeout} (:error (ex-data e)))
              (report/report! (:quorate.raft/runtime store) :lead e))
            (not= :raft/shutdown (:error (ex-data e)))))
    (when (end-term! term)
      (Thread/sleep (long pause-ms))
      (recur store lock-name term f opts))))

(defn lead!
  "See [[quorate.locks/lead!]]."
  ^Closeable [store lock-name f opts]
  (let [term   (atom nil)
        thread (runner/daemon (str "quorate-lead-" lock-name)
                              (fn []
                                (let [me (Thread/currentThread)]
                                  (try
                                    (campaign! store lock-name term f (assoc opts :on-lost (fn [grant] (interrupt-if! me term grant))))
                                    ;; It was closed while it waited.
                                    (catch InterruptedException _
                                      nil)))))]
    (.start thread)
    (Campaign. thread term)))

;; ---------------------------------------------------------------------------------------------------- the leader

;; Three atoms: `known` has the line's `:version` and its `:leader`; `inner` the leader that the watches have heard of; `open` is true until it is closed.
(deftype-once Leader [line known inner open]
  IDeref
  (deref [_] (:leader @known))
  IRef
  (setValidator [_ f] (set-validator! inner f))
  (getValidator [_] (get-validator inner))
  (getWatches [_] (.getWatches ^IRef inner))
  (addWatch [this k f]
    (add-watch inner k (fn [k _ old new] (f k this old new)))
    this)
  (removeWatch [this k]
    (remove-watch inner k)
    this)
  Closeable
  (close [this]
    ;; Leaving twice would take the line from others who use it.
    (when (compare-and-set! open true false)
      (wait-queue/unwatch! line this)
      (wait-queue/leave! line))))

(defn- teller
  "A function that has the atom `inner` take each leader that it is given, in order. That calls the user's watches, which may wait, even for the lock; so it
  happens in a lane. A watch that is too slow misses leaders in between."
  [rt inner]
  (let [lane (task-queues/lane (:pool rt))
        news (ArrayDeque.)
        tell (fn []
               (when-let [[leader] (locking news (.pollFirst news))]
                 (when (not= leader @inner)
                   (report/reported [rt :watch] (reset! inner leader)))
                 (recur)))]
    (fn [leader]
      (locking news
        (when (<= (long task-queues/lane-max) (.size news))
          (.pollLast news))
        (.add news [leader]))
      (task-queues/offer! lane tell))))

(defn leader
  "See [[quorate.locks/leader]]."
  ^Closeable [store lock-name]
  (let [line  (wait-queue/use! store lock-name)
        known (atom {:version -1})
        inner (atom nil)
        tell! (teller (:quorate.raft/runtime store) inner)
        ref   (Leader. line known inner (atom true))]
    (wait-queue/watch! line ref (fn [version leader]
                            (locking known
                              (let [before @known]
                                (when (> (long version) (long (:version before)))
                                  (reset! known {:version version, :leader leader})
                                  (when (not= leader (:leader before))
                                    (tell! leader)))))))
    ref))
