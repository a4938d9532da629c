(ns quorate.impl.locks.election
  "Leader election on top of locks."
  (:require [quorate.impl.locks.grant :as grant]
            [quorate.impl.locks.wait-queue :as wait-queue]
            [quorate.impl.node :as node]
            [quorate.impl.reloadable :refer [deftype-once]]
            [quorate.impl.threads.background :as background]
            [quorate.impl.threads.interrupts :as interrupts]
            [quorate.impl.threads.report :as report]
            [quorate.impl.threads.task-queues :as task-queues])
  (:import (clojure.lang IDeref IRef)
           (java.io Closeable)
           (java.util ArrayDeque)))

(set! *warn-on-reflection* true)

(def ^:private ^:const wait-ms "Timeout of one attempt to acquire the role." 86400000)
(def ^:private ^:const pause-ms "Delay before campaigning again." 1000)

;; ---------------------------------------------------------------------------------------------------- campaigns

(defn- resign! [term ^Thread thread]
  (locking term
    (reset! term :over)
    (.interrupt thread)))

;; `term` is an atom holding the grant under which `thread` runs the user's function, :over, or nil.
(deftype-once Campaign [^Thread thread term]
  Closeable
  (close [_]
    (resign! term thread)
    (when-not (identical? thread (Thread/currentThread))
      (interrupts/join! thread))))

(defn- interrupt-if! [^Thread thread term grant]
  (locking term
    (when (identical? grant @term)
      (.interrupt thread))))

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

(defn- lead-once!
  "Waits to be elected, then calls `f`."
  [store lock-name term f opts]
  (let [grant @(grant/acquire! store lock-name wait-ms opts)]
    (try
      (when (begin-term! term grant)
        (report/reported [(:quorate.raft/runtime store) :lead]
                         ;; An interrupt is the normal way to stop `f`.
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
    (when (and (end-term! term) (not (node/closed? (:quorate.raft/runtime store))))
      (Thread/sleep (long pause-ms))
      (recur store lock-name term f opts))))

(defn lead!
  "See [[quorate.locks/lead!]]."
  ^Closeable [store lock-name f opts]
  (let [term (atom nil)
        run  #(let [on-lost (partial interrupt-if! (Thread/currentThread) term)]
                (campaign! store lock-name term f (assoc opts :on-lost on-lost)))]
    (Campaign. (background/start-thread! (:quorate.raft/runtime store) (str "quorate-lead-" lock-name) run
                                         (partial resign! term))
               term)))

;; ---------------------------------------------------------------------------------------------------- the leader

;; Three atoms: `known` holds the latest `:version` and `:leader`, `inner` the leader last passed to the watches, and
;; `open` is true until close.
(deftype-once Leader [queue known inner open]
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
    ;; The queue is reference-counted, so release it only once.
    (when (compare-and-set! open true false)
      (wait-queue/unwatch! queue this)
      (wait-queue/leave! queue))))

(defn- publisher
  "Returns a function that publishes leaders to the atom `inner` in order. It uses a lane because user watches may
  block, even on this lock. A slow watch may skip intermediate leaders."
  [rt inner]
  (let [lane    (task-queues/lane (:pool rt))
        backlog (ArrayDeque.)
        drain   (fn []
                  (when-let [[leader] (locking backlog (.pollFirst backlog))]
                    (when (not= leader @inner)
                      (report/reported [rt :watch] (reset! inner leader)))
                    (recur)))]
    (fn [leader]
      (locking backlog
        (when (<= (long task-queues/lane-max) (.size backlog))
          (.pollLast backlog))
        (.add backlog [leader]))
      (task-queues/offer! lane drain))))

(defn leader
  "See [[quorate.locks/leader]]."
  ^Closeable [store lock-name]
  (let [queue    (wait-queue/use! store lock-name)
        known    (atom {:version -1})
        inner    (atom nil)
        publish! (publisher (:quorate.raft/runtime store) inner)
        ref      (Leader. queue known inner (atom true))]
    (wait-queue/watch! queue ref (fn [version leader]
                                   (locking known
                                     (let [before @known]
                                       (when (> (long version) (long (:version before)))
                                         (reset! known {:version version, :leader leader})
                                         (when (not= leader (:leader before))
                                           (publish! leader)))))))
    ref))
