(ns quorate.load.nodes
  "Selects the nodes that get load. A node that failed gets none until a health check in the background succeeds."
  (:require [clojure.string :as str]
            [quorate.common.connection :as connection]
            [quorate.impl.futures :as futures]
            [quorate.load.http :as http])
  (:import (java.io IOException)
           (java.util.concurrent Executors ScheduledExecutorService TimeUnit)
           (java.util.concurrent.atomic AtomicBoolean)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private look-ms "Interval of the health checks of failed nodes, in milliseconds." 200)
(def ^:private health-ms "Timeout of a health check, in milliseconds." 1000)

(defn- usable? [{:keys [^AtomicBoolean usable]}]
  (.get usable))

(defn- well?
  "True if the node's `/_health` confirms a quorum."
  [node]
  (try
    (with-open [connection (http/connect node health-ms)]
      (= 200 (http/status-of connection "/_health" health-ms)))
    (catch IOException _ false)))

(defn- look [nodes]
  (doseq [{:keys [^AtomicBoolean usable] :as node} nodes
          :when (and (not (.get usable)) (well? node))]
    (.set usable true)))

(defn- background ^ScheduledExecutorService []
  (Executors/newSingleThreadScheduledExecutor (futures/daemon-threads "load-health")))

(defn start
  "Marks all nodes as usable and starts the thread for health checks. Returns `{:nodes :stop}`."
  [nodes]
  (let [nodes (mapv #(assoc % :usable (AtomicBoolean. true)) nodes)
        pool  (background)]
    (.scheduleWithFixedDelay pool ^Runnable #(look nodes) (long look-ms) (long look-ms) TimeUnit/MILLISECONDS)
    {:nodes nodes, :stop #(.shutdownNow pool)}))

(defn leave-out
  "Gives the node no load until a health check succeeds."
  [{:keys [^AtomicBoolean usable]}]
  (.set usable false))

(defn choose
  "The number of the node for the `attempt`th attempt, from 0, of worker number `worker`: the worker's own node, or the
  next usable one. If no node is usable, the attempts go through all in turn, so that there is a reason to report."
  ^long [nodes ^long worker ^long attempt]
  (let [n    (count nodes)
        own  (rem worker n)
        turn (rem (+ own attempt) n)]
    (loop [i 0]
      (let [at (rem (+ own i) n)]
        (cond (= i n)                 turn
              (usable? (nth nodes at)) at
              :else                   (recur (inc i)))))))

(defn any-usable?
  "True if a node is usable."
  [nodes]
  (boolean (some usable? nodes)))

(defn- refusal
  "The reason why no connection to the node can be opened; nil if one can."
  [{:keys [name] :as node}]
  (try (http/close (http/connect node health-ms))
       nil
       (catch IOException thrown
         (str name ": " (connection/reason thrown (:credentials node))))))

(defn unreachable
  "Tries for `ms` to open a connection to any of the nodes. Returns nil on success, else the reasons, one per node."
  [nodes ms]
  (let [deadline (+ (System/nanoTime) (* 1000000 (long ms)))]
    (loop []
      (let [refusals (mapv refusal nodes)]
        (cond (some nil? refusals)            nil
              (< deadline (System/nanoTime)) (str/join "; " refusals)
              :else                           (do (Thread/sleep (long look-ms))
                                                  (recur)))))))

(defn wrong-prefix
  "The name of a node whose path prefix leads to no API, or nil. The server would take that prefix for a part of each
  key."
  [nodes ms]
  (some (fn [{:keys [name prefix] :as node}]
          (when (seq prefix)
            (try (with-open [opened (http/connect node ms)]
                   (when (= 404 (http/status-of opened "/_alive" ms)) name))
                 ;; It gets no load until its health check succeeds.
                 (catch IOException _ nil))))
        nodes))
