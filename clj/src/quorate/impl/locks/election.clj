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
            [quorate.impl.threads.campaigns :as campaigns]
            [quorate.impl.threads.report :as report]
            [quorate.impl.threads.scopes :as scopes]
            [quorate.impl.threads.task-queues :as task-queues])
  (:import (clojure.lang IDeref IMeta IRef)
           (java.io Closeable)
           (java.util.concurrent.atomic AtomicLong)
           (quorate.impl Answer)))

(set! *warn-on-reflection* true)

;; ---------------------------------------------------------------------------------------------------- campaigns

(defn- lead-fenced!
  "The release must not overtake a write of `f`, which its fence would then refuse."
  [rt f grant]
  (let [scope (grant/fence-thread! grant)]
    (try
      (f grant)
      (finally
        (when-let [failure (scopes/end! scope)]
          (when-not (node/closed? rt)
            (report/report! rt :lead failure)))))))

(defn- lead-once!
  "Waits to be elected, then calls `f`."
  [store lock-name f opts campaign]
  (let [on-lost (fn [lost] (campaigns/interrupt-if! campaign #(identical? lost %)))
        grant   @(grant/acquire! store lock-name grant/no-deadline (assoc opts :election? true, :on-lost on-lost))]
    (try
      (campaigns/serve! campaign grant grant/held? (partial lead-fenced! (:quorate.raft/runtime store) f))
      (finally
        (grant/release-and-wait! grant)))))

(defn lead!
  "See [[quorate.locks/lead!]]."
  ^Closeable [store lock-name f opts]
  (when-not (ifn? f)
    (throw (errors/error :raft/invalid (str "lead! needs a function (fn [grant]), not " (errors/brief f) "."))))
  (campaigns/start! (:quorate.raft/runtime store) (str "quorate-lead-" lock-name)
                    (partial lead-once! store lock-name f opts)))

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
