(ns quorate.impl.locks.election
  "Leader election on top of locks."
  (:require [clojure.tools.logging :as log]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.data.observer :as observer]
            [quorate.impl.locks.entries :as entries]
            [quorate.impl.locks.grant :as grant]
            [quorate.impl.locks.ticker :as ticker]
            [quorate.impl.locks.wait-queues :as wait-queues]
            [quorate.impl.node :as node]
            [quorate.impl.printing :as printing]
            [quorate.impl.reloadable :refer [deftype-once]]
            [quorate.impl.threads.background :as background]
            [quorate.impl.threads.interrupts :as interrupts]
            [quorate.impl.threads.report :as report]
            [quorate.impl.threads.task-queues :as task-queues])
  (:import (clojure.lang IDeref IMeta IRef)
           (java.io Closeable)
           (java.util.concurrent.atomic AtomicLong)
           (quorate.impl Answer)))

(set! *warn-on-reflection* true)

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
  (let [grant @(grant/acquire! store lock-name grant/no-deadline (assoc opts :election? true))]
    (try
      ;; A loss before the term began has interrupted nobody.
      (when (and (begin-term! term grant) (grant/held? grant))
        (report/reported [(:quorate.raft/runtime store) :lead]
                         ;; An interrupt is the normal way to stop `f`.
                         (try (f grant) (catch InterruptedException _ nil))))
      (finally
        (grant/release-and-wait! grant)))))

(defn- campaign! [store lock-name term f opts]
  (when (try
          (lead-once! store lock-name term f opts)
          true
          (catch clojure.lang.ExceptionInfo e
            (when-not (errors/closed? e)
              (report/report! (:quorate.raft/runtime store) :lead e))
            (not (or (errors/closed? e) (= :raft/denied (:error (ex-data e)))))))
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

;; Two atoms: `known` holds the latest `:token` and a delay of its `:leader`, and `inner` the leader last passed to the
;; watches. The delay keeps the user's tag readers off the thread that polls the engine.
(deftype-once Leader [rt id known inner]
  IDeref
  (deref [_]
    (node/check-not-failed rt)
    @(:leader @known))
  IMeta
  (meta [_] {:quorate.data/closed? #(node/closed? rt)})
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
  (close [_]
    (wait-queues/forget! rt id)))

(printing/print-as-reference! Leader deref)

(defn- publisher
  "Returns a function that publishes delayed leaders, each with its entry, to the atom `inner` in order. It uses a lane
  because user watches may block, even on this lock. A slow watch may skip intermediate leaders."
  [rt inner]
  (let [lane    (task-queues/lane (:pool rt))
        written (AtomicLong.)
        tell!   (fn [backlog]
                  (when-let [[_ leader] (observer/take! backlog 0)]
                    (when (not= @leader @inner)
                      (report/reported [rt :watch] (reset! inner @leader)))))
        ;; A full lane already has a task for every queued leader.
        backlog (observer/observer rt inner nil (fn [backlog] (task-queues/offer! lane #(tell! backlog))))]
    (fn [leader {:keys [token value]}]
      (observer/offer! backlog leader (or token 0) (.addAndGet written (count value))))))

(defn- readable?
  "False while reading the locks would have to wait for the cluster."
  [rt]
  (let [{:keys [role connected]} (node/status rt)]
    (if (:client? rt) connected (not= :waiting role))))

(defn- await-load!
  "Returns the value of `loaded`. If the locks cannot be read in time, as during a snapshot's installation, the ref
  starts without a holder."
  [rt lock-name ^Answer loaded expected? on-head]
  (let [check #(when (node/closed? rt) (.completeExceptionally loaded (node/closed-error rt)))]
    (ticker/add! rt loaded check)
    (check)
    (or (deref loaded (if expected? (node/timeout-of rt nil) 0) nil)
        (do (log/warn "The holder of" (pr-str lock-name) "reads as nil until this process has loaded the lock.")
            (locking loaded (when-not (.isDone loaded) (on-head nil)))
            @loaded))))

(defn leader
  "See [[quorate.locks/leader]]."
  ^Closeable [store lock-name]
  (let [rt       (:quorate.raft/runtime store)
        id       (wait-queues/next-id rt)
        k        (entries/key-bytes (entries/lock-id lock-name) id)
        loaded   (node/answer rt)
        known    (atom {:token ::unknown})
        inner    (atom ::unknown)
        publish! (publisher rt inner)
        ref      (Leader. rt id known inner)
        on-head  (fn [{:keys [token] :as entry}]
                   (when (not= token (:token @known))
                     (let [leader (delay (when entry (dissoc (entries/describe store entry) :permits)))]
                       (reset! known {:token token, :leader leader})
                       (when-not (.complete loaded leader)
                         (publish! leader entry)))))]
    (try
      (wait-queues/listen! rt id #(locking loaded (on-head %)))
      (let [expected? (or (wait-queues/observe! rt id k) (readable? rt))]
        (compare-and-set! inner ::unknown @(await-load! rt lock-name loaded expected? on-head)))
      ref
      (catch Throwable t
        (.close ref)
        (throw t))
      (finally
        (ticker/remove! rt loaded)))))
