(ns quorate.impl.node.leading
  "A campaign whose role is the leadership of the Raft group itself."
  (:require [quorate.impl.codec.errors :as errors]
            [quorate.impl.node :as node]
            [quorate.impl.per-node :refer [defstate]]
            [quorate.impl.threads.campaigns :as campaigns]
            [quorate.impl.threads.task-queues :as task-queues])
  (:import (clojure.lang ExceptionInfo)
           (java.io Closeable)
           (java.util.concurrent Semaphore TimeUnit)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(defstate ^:private wakers
  "An atom of a function for each campaign, which makes it look at the status."
  [_]
  (atom {}))

(defn changed!
  "Tells the campaigns that this server's role or service may have changed. Never blocks."
  [{:keys [pool] :as rt}]
  (doseq [wake! (vals @(wakers rt))]
    (task-queues/offer! (task-queues/lane pool 1) wake!)))

(def ^:private ^:const look-ms "How often a campaign looks again without an event, as for a return to service." 1000)

(defn- leadership
  "`{:term n}` while this server leads and is in service."
  [rt]
  (let [{:keys [role term out-of-service]} (node/status rt)]
    (when (and (= :leader role) (not out-of-service))
      {:term term})))

(defn- caught-up?
  "Waits for a barrier. False if that times out, as it does during a long replay or without a quorum."
  [rt]
  (try
    @(node/barrier! rt nil)
    true
    (catch ExceptionInfo e
      (if (#{:raft/unavailable :raft/command-timeout} (:error (ex-data e)))
        false
        (throw e)))))

(defn- await-leadership [rt ^Semaphore changed]
  (let [grant (leadership rt)]
    (cond
      (node/closed? rt)           (throw (node/closed-error rt))
      (and grant (caught-up? rt)) grant
      :else                       (do (.tryAcquire changed look-ms TimeUnit/MILLISECONDS)
                                      (.drainPermits changed)
                                      (recur rt changed)))))

(defn- lead-once! [rt f campaign]
  (let [changed (Semaphore. 0)
        held?   #(= % (leadership rt))
        wake!   (fn []
                  (campaigns/interrupt-if! campaign (complement held?))
                  (.release changed))]
    (swap! (wakers rt) assoc changed wake!)
    (try
      (campaigns/serve! campaign (await-leadership rt changed) held? f)
      (finally
        (swap! (wakers rt) dissoc changed)))))

(defn lead!
  "See [[quorate.raft/lead!]]."
  ^Closeable [rt f]
  (node/member rt "lead" "Call lead! on every member; a client of a store can use quorate.locks/lead!.")
  (when-not (ifn? f)
    (throw (errors/error :raft/invalid (str "lead! needs a function (fn [leadership]), not " (errors/brief f) "."))))
  (when (node/closed? rt)
    (throw (node/closed-error rt (errors/error :raft/shutdown "The node is closed."))))
  (campaigns/start! rt (str "quorate-lead-" (:name rt)) (partial lead-once! rt f)))
