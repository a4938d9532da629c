(ns quorate.impl.locks.leading
  "Campaigns for a role, and who has it."
  (:refer-clojure :exclude [deftype])
  (:require [quorate.impl.codec.types :refer [deftype]]
            [quorate.impl.locks.grant :as grant]
            [quorate.impl.locks.line :as line]
            [quorate.impl.threads.interrupts :as interrupts]
            [quorate.impl.threads.report :as report]
            [quorate.impl.threads.runner :as runner])
  (:import (clojure.lang IDeref IRef)
           (java.io Closeable)))

(set! *warn-on-reflection* true)

(def ^:private ^:const wait-ms "How long one attempt stays in line; the next follows at once." 86400000)
(def ^:private ^:const pause-ms "The pause before a campaign begins again." 1000)

;; ---------------------------------------------------------------------------------------------------- campaigns

;; `term`, an atom, is the grant for which `thread` runs the user's function, :over, or nil.
(deftype Campaign [^Thread thread term]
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

;; `inner`, an atom, holds the leader; `open`, another, is true until it is closed.
(deftype Leader [line inner open]
  IDeref
  (deref [_] @inner)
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
      (line/unwatch! line this)
      (line/leave! line))))

(defn leader
  "See [[quorate.locks/leader]]."
  ^Closeable [store lock-name]
  (let [line  (line/use! store lock-name)
        inner (atom nil)
        seen  (atom -1)
        ref   (Leader. line inner (atom true))]
    (line/watch! line ref (fn [version leader]
                            (locking seen
                              (when (> (long version) (long @seen))
                                (reset! seen version)
                                (when (not= leader @inner)
                                  (reset! inner leader))))))
    ref))
