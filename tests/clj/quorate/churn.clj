(ns quorate.churn
  "Creates, uses and deletes queues and atoms on a three-node cluster, and checks that nothing accumulates.
  `make churn` runs it."
  (:require [clojure.java.shell :as shell]
            [clojure.string :as str]
            [quorate.clusters :as clusters]
            [quorate.data :as d]
            [quorate.queues :as q]
            [quorate.resources :as resources]
            [quorate.test :as qt])
  (:import (java.lang AutoCloseable ProcessHandle)
           (java.lang.management ManagementFactory)))

(set! *warn-on-reflection* true)

(def ^:private clients 96)
(def ^:private rounds 10)

(def ^:private tolerance
  "The growth allowed in the second half of a run, for all three nodes together. The first half fills bounded caches."
  {:heap-kib 2048, :rss-kib 32768, :jvm-threads 8})

(defn- expect! [expected actual]
  (when-not (= expected actual)
    (throw (ex-info "Unexpected result" {:expected expected, :actual actual}))))

(defn- use-queue!
  "Deletes a queue whose job is, depending on `n`, finished, dead, delayed or still held."
  [store n]
  (let [queue (q/queue store [:churn n] (when (zero? (mod n 5)) {:limit {:count 10}}))]
    (q/put!! queue n {:id n})
    (with-open [job (q/take!! queue {:timeout-ms 120000})]
      (expect! n @job)
      (case (int (mod n 4))
        0 (q/done!! job)
        1 (q/dead!! job "rejected")
        2 (q/retry!! job {:delay-ms 86400000})
        3 nil)
      (expect! true (q/delete!! queue)))))

(defn- use-atom! [store n]
  (with-open [^AutoCloseable ref (d/atom store [:order n] n)]
    (expect! (inc n) (swap! ref inc))
    (d/delete!! ref)))

(defn churn!
  "Creates and deletes a queue and an atom for each number in `[from, to)`. Returns the leaks relative to `baseline`."
  [stores baseline from to]
  (let [client (fn [offset]
                 (doseq [n (range (+ from offset) to clients)]
                   (doto (nth stores (mod n (count stores)))
                     (use-queue! n)
                     (use-atom! n))))
        leaks  (fn [] (mapcat #(resources/leaks baseline %) stores))]
    (run! deref (mapv #(future (client %)) (range clients)))
    (when-not (clusters/in-time? 120 #(empty? (leaks)))
      (vec (leaks)))))

(defn with-stores
  "Calls `f` with the stores of a new cluster and their baseline resource usage."
  [f]
  (with-open [cluster (clusters/start 3 {:default-command-timeout 120000, :session-ms 120000, :timeout-ms 1000
                                         :log-bytes clusters/log-bytes})]
    (let [stores (mapv #(qt/node cluster %) (qt/servers cluster))]
      (f stores (resources/usage (first stores))))))

(defn- footprint []
  (System/gc)
  {:heap-kib    (quot (.getUsed (.getHeapMemoryUsage (ManagementFactory/getMemoryMXBean))) 1024)
   :rss-kib     (parse-long (str/trim (:out (shell/sh "ps" "-o" "rss=" "-p" (str (.pid (ProcessHandle/current)))))))
   :jvm-threads (.getThreadCount (ManagementFactory/getThreadMXBean))})

(defn- round! [stores baseline [from to]]
  (let [leaks  (churn! stores baseline from to)
        sample (footprint)]
    (println (format "%,9d" to) sample (select-keys (resources/usage (first stores)) [:keys :declared :watches]))
    (assoc sample :leaks leaks)))

(defn- growth
  "The measures whose peak in the second half of `samples` is too far above their peak in the first."
  [samples]
  (for [[measure allowed] tolerance
        :let  [[early late] (map #(apply max (map measure %)) (split-at (quot rounds 2) samples))]
        :when (> late (+ early allowed))]
    [measure [early late]]))

(defn -main
  "Takes the number of queues, which is also the number of atoms."
  [total]
  (let [ranges   (partition 2 1 (for [round (range (inc rounds))] (quot (* round (parse-long total)) rounds)))
        samples  (with-stores (fn [stores baseline] (mapv #(round! stores baseline %) ranges)))
        problems (concat (mapcat :leaks samples) (growth samples))]
    (println (if (seq problems) (str "FAILED: usage grew: " (pr-str problems)) "Usage stayed flat."))
    (System/exit (min 1 (count problems)))))
