(ns quorate.model
  "A model-based test of queues, logs, locks and atoms on a three-node cluster, run by `make model`.

  A seed determines the sequence of steps, but not thread scheduling. After the last step, everything is drained,
  compared with the model and deleted, and each store's resource usage must return to its baseline."
  (:require [clojure.pprint :as pprint]
            [quorate.clusters :as clusters]
            [quorate.data :as d]
            [quorate.model.atoms :as atoms]
            [quorate.model.faults :as faults]
            [quorate.model.job-control :as job-control]
            [quorate.model.locks :as locks]
            [quorate.model.logs :as logs]
            [quorate.model.queues :as queues]
            [quorate.model.world :as w]
            [quorate.resources :as resources]
            [quorate.test :as qt])
  (:import (java.util SplittableRandom)
           (java.util.logging Level Logger)))

(set! *warn-on-reflection* true)

(def steps
  "The kinds of step. `:args` lists the choices for each argument, and `:run` is a function of the world and a step."
  (concat queues/steps job-control/steps logs/steps locks/steps atoms/steps faults/steps))

(defn plan
  "The first `n` steps for `seed`."
  [seed n]
  (let [random   (SplittableRandom. (long seed))
        pick     #(nth % (.nextInt random (count %)))
        weighted (vec (mapcat #(repeat (:weight %) %) steps))]
    (mapv (fn [index]
            (let [{:keys [op args]} (pick weighted)]
              (into {:index index, :op op, :server (pick w/servers)}
                    (map (fn [[k choices]] [k (pick choices)]))
                    (sort-by key args))))
          (range n))))

(defn- execute! [world plan]
  (let [runners (into {} (map (juxt :op :run)) steps)]
    (doseq [step plan]
      (reset! (:step world) step)
      (w/renew-canaries! world)
      ((runners (:op step)) world step))
    (reset! (:step world) :finish)
    (doto world faults/recover! queues/finish! job-control/finish! logs/finish! locks/finish! atoms/finish!)))

(defn- check-resources! [world baseline]
  (doseq [{:keys [ledger canary]} (vals @(:processes world))]
    (d/delete!! ledger)
    (run! w/close! [ledger @canary]))
  (w/await-none! world :resources-leaked #(mapcat (fn [s] (resources/leaks baseline (w/store world s))) w/servers)))

(defn- without-handler-errors
  "Calls `f` without logging the stack trace of every scripted failure. Handlers check their own exceptions."
  [f]
  (let [logger (Logger/getLogger "quorate.impl.threads.report")
        level  (.getLevel logger)]
    (.setLevel logger Level/OFF)
    (try (f)
         (finally (.setLevel logger level)))))

(defn- run-on [world plan]
  (try
    (let [baseline (resources/usage (qt/node (:cluster world) "a"))]
      (run! #(w/start-process! world %) w/servers)
      (execute! world plan)
      (let [commits (frequencies (map :kind (w/booked world {})))]
        (check-resources! world baseline)
        commits))
    (catch Exception e
      (w/check! world false :step-failed {:exception e})
      (run! #(deliver (:stop %) true) (w/actors world {})))))

(defn run
  "Executes `plan` on a new cluster, allowing `patience` seconds for each command and each awaited condition. Returns
  the `:violations`, and the number of `:commits` of each kind. `config` is added to each node's configuration."
  [plan patience config]
  (without-handler-errors
   #(with-open [cluster (clusters/start 3 (assoc config :session-ms 2000, :default-command-timeout (* 1000 patience)))]
      (let [world   (w/world cluster patience)
            commits (run-on world plan)]
        {:commits commits, :violations @(:violations world)}))))

(def ^:private frequent-snapshots
  "Makes recovering servers install snapshots. On an overloaded machine a healthy one may too, which fails its step."
  {:snapshot-threshold 200, :log-keep-entries 20})

(defn- passes? [seed length]
  (let [{:keys [commits violations]} (run (plan seed length) 60 frequent-snapshots)]
    (println "Seed" seed (if (seq violations) "FAILED" "passed") "with commits" commits)
    (when (seq violations)
      (run! (comp pprint/pprint first) (vals (group-by :violation violations)))
      (println (str "To repeat it: make model SEEDS=1 FROM=" seed " STEPS=" length)))
    (empty? violations)))

(defn -main
  "Takes the first seed, the number of seeds and the number of steps per seed."
  [& args]
  (let [[from seeds length] (map parse-long args)
        failed (count (remove #(passes? % length) (range from (+ from seeds))))]
    (println (- seeds failed) "passed," failed "failed")
    (System/exit (min 1 failed))))
