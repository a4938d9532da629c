(ns quorate.cluster.scaling-test
  "Applications scale from 2 to 50 and back without a failed write. `make scale` gives each one its own process and the
  default timeouts; otherwise the additional 48 share two processes."
  (:require [clojure.test :refer [deftest is testing]]
            [quorate.cluster.clients :as clients]
            [quorate.cluster.http :as http]
            [quorate.cluster.process :as process]
            [quorate.clusters :refer [eventually]]
            [quorate.kv :as kv]
            [quorate.locks :as l]))

(set! *warn-on-reflection* true)

(def ^:private full? (some? (System/getenv "QUORATE_FULL_SCALE")))

(def ^:private long-session "Outlasts any stall of an overloaded machine." {:session-ms 300000, :pause-ms 300000})

(defn- start!
  "Starts two processes at a time. Each client holds a lock and keeps writing."
  [servers ids per-process session]
  (let [options (cond-> (clients/options servers session)
                  full? (dissoc :default-command-timeout :session-ms :pause-ms))]
    (vec (for [pair        (partition-all 2 (partition per-process ids))
               application (mapv #(clients/launch options %) pair)]
           (do (is (every? pos-int? (clients/ask-all application :lock)))
               (is (every? true? (clients/ask-all application :write)))
               application)))))

(defn- ask [applications command]
  (into [] (mapcat #(clients/ask-all % command)) applications))

(defn- check-progress [applications]
  (let [before (ask applications :report)
        moved? (fn [old new] (or (:failure new) (< (+ 5 (:writes old)) (:writes new))))]
    (is (eventually clients/wait-seconds #(every? identity (map moved? before (ask applications :report)))))
    (is (empty? (keep :failure (ask applications :report))))))

(defn- connections [servers]
  (reduce + (for [server servers
                  [_ n]  (re-seq #"(?m)^quorate_clients (\d+)" (str (:text (http/fetch server "/metrics"))))]
              (parse-long n))))

(defn- check-size [servers n]
  (is (eventually clients/wait-seconds #(= (inc n) (connections servers))) "one connection each, plus the observer's")
  (is (every? #{{"a" true, "b" true, "c" true}} (map clients/members servers))))

(defn- close! [application]
  (let [reports (clients/ask-all application :close)]
    (is (empty? (filter (some-fn :failure :lost?) reports)))
    (is (= 0 (clients/exit! application)))
    reports))

(deftest applications-come-and-go-without-a-failed-write
  (clients/with-servers ["a" "b" "c"]
    (fn [by-name]
      (with-open [observer (clients/connect (vals by-name))]
        (let [servers (vals by-name)
              ids     ["first" "second"]
              steady  (start! servers ids 1 long-session)]
          (doseq [[wave stop! session] [["closed" close! long-session] ["killed" process/kill-9 {:session-ms 10000}]]]
            (testing wave
              (let [more (start! servers (map #(str wave %) (range 48)) (if full? 1 24) session)]
                (check-size servers 50)
                (check-progress (concat steady more))
                (run! stop! more)
                (check-size servers 2)
                (is (eventually clients/wait-seconds #(= (set ids) (set (l/locks observer))))
                    "only their locks are released")
                (check-progress steady))))
          (doseq [[id [{:keys [writes slowest-ms]}]] (zipmap ids (map close! steady))]
            (is (= writes (:value (kv/get!! observer [:writes id]))))
            (println "    The" id "application made" writes "writes; the slowest took" slowest-ms "ms.")))))))
