(ns quorate.cluster.upgrade-worker
  "The commands with which `quorate.cluster.upgrade-jobs` controls a client's workers. It must load on release 0.6.0.

  A job is a map with a `:name`. It runs until its `:gate` is open, if it has one. With `:retry? true`, its first
  delivery fails."
  (:require [clojure.walk :as walk]
            [quorate.queues :as q]
            [quorate.raft :as raft])
  (:import (java.time Instant)))

(set! *warn-on-reflection* true)

(defn- gate [state name]
  (get-in (swap! state update-in [:gates name] #(or % (promise))) [:gates name]))

(defn- run-job! [state queue job]
  (let [{:keys [name retry?] :as value} @job
        record! #(swap! state update-in [:events queue] (fnil conj []) {:event %, :name name, :id (:id job)})
        first?  (not-any? #(= name (:name %)) (get-in @state [:events queue]))]
    (record! :start)
    (some->> (:gate value) (gate state) deref)
    ;; Long enough for another thread to start a job that should have waited.
    (Thread/sleep 10)
    (record! :end)
    (when (and retry? first?)
      (q/retry!! job {:delay-ms 50}))))

(defn- printable [x]
  (walk/postwalk #(if (instance? Instant %) (str %) %) x))

(defn worker
  "Returns a function that executes `[command queue & args]` on `store`, and returns its result or `{:thrown text}`.
  A command that is a symbol names a function of `quorate.queues`."
  [store]
  (let [state (atom {})]
    (fn [[command queue & [x :as args]]]
      (try
        (let [opened (q/queue store queue)]
          (case command
            :work   (some? (q/work! opened #(run-job! state queue %) {:threads 4}))
            :events (get-in @state [:events queue] [])
            :open   (some? (deliver (gate state x) true))
            :deref  (do (raft/sync store) @opened)
            :take   (when-let [job (q/take!! opened {:timeout-ms 100})]
                      (swap! state assoc-in [:held (:name @job)] job)
                      (:name @job))
            :settle (apply (ns-resolve 'quorate.queues (second args)) (get-in @state [:held x]) (drop 2 args))
            (printable (apply (ns-resolve 'quorate.queues command) opened args))))
        (catch Exception e
          {:thrown (str e)})))))
