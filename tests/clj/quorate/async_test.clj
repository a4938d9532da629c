(ns quorate.async-test
  "core.async channels of jobs, log entries and changes."
  (:require [clojure.core.async :as async :refer [<! go-loop]]
            [clojure.core.async.impl.protocols :as protocols]
            [clojure.java.io :as io]
            [clojure.string :as str]
            [clojure.test :refer [deftest is testing use-fixtures]]
            [quorate.async :as qa]
            [quorate.clusters :as clusters :refer [error-of eventually failure]]
            [quorate.data :as d]
            [quorate.kv :as kv]
            [quorate.queues :as q]
            [quorate.queues.support :as support :refer [fresh next-job store wait-ms]]
            [quorate.resources :as resources]
            [quorate.test :as qt])
  (:import (java.util.concurrent TimeUnit)
           (quorate.queues.support Unreadable)))

(set! *warn-on-reflection* true)

(use-fixtures :once support/fixture)

(defn- taken [ch]
  (async/alt!! ch ([x] x) (async/timeout wait-ms) ::timed-out))

(defn- pumps [store]
  (filter #(re-find #"^quorate-(jobs|entries|feed)" (.getName ^Thread %))
          (keys (:threads (:background (:quorate.raft/runtime store))))))

(defn- close! [store ch]
  (async/close! ch)
  (eventually #(empty? (pumps store))))

(defn- fresh-log
  ([values] (fresh-log values nil))
  ([values opts]
   (let [log (q/log (store) (str (random-uuid)) opts)]
     (run! #(q/append!! log %) values)
     log)))

(defn- errors [reports]
  (into [] (comp (filter #(= :channel (:where %))) (map (comp :error ex-data :error))) reports))

(defn- errors-of-log [log]
  (errors (filter #(= (:name log) (:log %)) @support/reports)))

;; -------------------------------------------------------------------------------------------------------- queues

(deftest go-blocks-share-the-jobs-and-acknowledge-them
  (let [queue     (fresh)
        jobs      (qa/jobs queue)
        results   (async/chan 100)
        consumers (mapv (fn [_] (go-loop []
                                  (when-let [job (<! jobs)]
                                    (async/>! results [@job (:attempt job) (<! (qa/result (q/done! job)))])
                                    (recur))))
                        (range 20))]
    (run! deref (mapv #(q/put! queue %) (range 50)))
    (is (= (map #(vector % 1 true) (range 50)) (sort (repeatedly 50 #(taken results)))))
    (close! (store) jobs)
    (is (every? nil? (map taken consumers)))
    (is (zero? (:count @queue)))))

(deftest closing-releases-only-the-job-that-nobody-took
  (let [queue (fresh {:attempts 1})
        _     (run! #(q/put!! queue %) (range 5))
        jobs  (qa/jobs queue)
        mine  (taken jobs)]
    (eventually #(= 2 (:held (q/stats queue))))
    (q/put!! queue 5)
    (is (= {:held 2, :ready 4} (select-keys (q/stats queue) [:held :ready])) "it claims no further ahead")
    (close! (store) jobs)
    (eventually #(= 1 (:held (q/stats queue))))
    (is (nil? (taken jobs)) "the released job is no longer on offer")
    (is (= [1 1] ((juxt deref :attempt) (next-job queue))))
    (is (= [0 true] [@mine (q/done!! mine)]))))

(deftest a-job-that-is-cancelled-while-it-waits-is-not-delivered
  (let [queue (doto (fresh) (q/put!! :cancelled {:id 1}) (q/put!! :kept {:id 2}))
        jobs  (qa/jobs queue)]
    (eventually #(= :held (:state (q/job queue 1))))
    (q/cancel!! queue 1)
    (eventually #(= :held (:state (q/job queue 2))))
    (is (= :kept @(taken jobs)))
    (close! (store) jobs)))

(deftest the-visibility-timeout-starts-with-the-delivery
  (let [queue (doto (fresh) (q/put!! :slow))
        jobs  (qa/jobs [(fresh) queue] {:within-ms 1, :weights [1 1]})]
    (eventually #(= 1 (:held (q/stats queue))))
    (Thread/sleep 300)
    (let [forgotten (taken jobs)]
      (is (= [1 2] [(:attempt forgotten) (:attempt (taken jobs))]))
      (is (= :queues/lost (:error (ex-data (taken (qa/result (q/done! forgotten))))))))
    (close! (store) jobs)))

;; ---------------------------------------------------------------------------------------------------------- logs

(deftest only-seen-commits-the-position
  (let [log     (fresh-log (range 5) {:keep {:count 100}})
        ch      (qa/entries log :r)
        [a b c] (doall (repeatedly 3 #(taken ch)))]
    (is (= [0 1 2] (map :value [a b c])))
    (is (= 5 (:behind (:r (q/readers log)))))
    (is (= [true true] [(taken (qa/result (qa/seen! b))) @(qa/seen! a)]))
    (close! (store) ch)
    (is (nil? (taken ch)))
    (is (= :queues/lost (error-of @(qa/seen! c))))
    (let [ch    (qa/entries log :r)
          total (d/atom (store) (:name log) 0)]
      (dotimes [_ 3]
        (let [entry (taken ch)]
          (d/dosync (store) (swap! total + (:value entry)) (qa/seen! entry))))
      (is (= [9 0] [@total (:behind (:r (q/readers log)))]))
      (close! (store) ch))))

(deftest a-channel-stands-by-and-takes-over
  (let [log     (fresh-log [nil :second])
        active  (qa/entries log :r)
        entry   (taken active)
        standby (qa/entries log :r)]
    (is (= [nil true] [(:value entry :missing) @(qa/seen! entry)]))
    (async/close! active)
    (is (= :second (:value (taken standby))))
    (close! (store) standby)))

(deftest an-undecodable-entry-closes-the-channel-unless-it-may-be-skipped
  (let [log (fresh-log [1 (Unreadable.) 3])]
    (reset! support/readable? false)
    (try
      (let [ch (qa/entries log :r)]
        (is (= [1 nil] [(:value (taken ch)) (taken ch)])))
      (let [ch (qa/entries log :r {:skip-undecodable? true})]
        (is (= [1 3] [(:value (taken ch)) (:value (taken ch))]))
        (is (= 3 (:behind (:r (q/readers log)))) "skipping does not commit the entry before")
        (close! (store) ch))
      (is (eventually #(= [:raft/undecodable :raft/undecodable] (errors-of-log log))))
      (finally
        (reset! support/readable? true)))))

(deftest a-gap-is-reported-and-a-deletion-closes-the-channel
  (let [log (fresh-log [] {:keep {:count 2}})]
    (.close (q/reader log :r))
    (run! #(q/append!! log %) (range 5))
    (eventually #(= 2 (:count @log)))
    (let [ch (qa/entries log :r)]
      (is (= 3 (:value (taken ch))))
      (q/forget!! log :r)
      (eventually #(protocols/closed? ch))
      (is (nil? (taken ch)))
      (is (eventually #(= [:queues/trimmed :queues/lost] (errors-of-log log)))))))

;; ------------------------------------------------------------------------------------------------------ lifecycle

(deftest closed-channels-leave-nothing-behind
  (with-open [cluster (qt/cluster 1 support/config)]
    (let [store    (qt/node cluster "a")
          log      (doto (q/log store :events) (q/append!! 1))
          queue    (doto (q/queue store :mail) (q/put!! 1))
          number   (d/atom store :number 0)
          round!   (fn []
                     (let [all (vec (for [_  (range 20)
                                          ch [(qa/jobs queue) (qa/entries log :r) (d/chan number (async/chan))]]
                                      ch))]
                       (swap! number inc)
                       (run! async/close! all)
                       (eventually #(empty? (pumps store)))
                       (eventually #(zero? (:held (q/stats queue))))))
          _        (round!)
          baseline (resources/usage store)]
      (round!)
      (is (eventually #(empty? (resources/leaks baseline store))))
      (is (= 1 (:attempt (next-job queue)))))))

(deftest closing-a-client-closes-its-channels-and-releases-their-jobs
  (let [reports (atom [])
        client  (qt/client qt/*cluster* {:error-fn #(swap! reports conj %)})
        queue   (doto (fresh) (q/put!! :waiting))
        all     [(qa/jobs (q/queue client (:name queue))) (qa/jobs (q/queue client :idle))
                 (qa/entries (q/log client (:name (fresh-log [1]))) :r) (qa/entries (q/log client :idle) :r)
                 (d/chan (d/atom client :idle) (async/chan))]
        threads (vec (pumps client))]
    (eventually #(= 1 (:held (q/stats queue))))
    (kv/close client)
    (is (= [5 (repeat 5 nil)] [(count threads) (map taken all)]))
    (is (eventually #(not-any? (fn [^Thread thread] (.isAlive thread)) threads)))
    (is (= 1 (:attempt (next-job queue))))
    (is (= [] @reports))))

(deftest an-outage-is-reported-and-the-channels-continue
  (with-open [cluster (qt/cluster 1 support/config)]
    (let [reports (atom [])
          client  (qt/client cluster {:error-fn #(swap! reports conj %)})
          queue   (q/queue client :mail)
          log     (q/log client :events)
          jobs    (qa/jobs queue)
          entries (qa/entries log :r)]
      (qt/kill! cluster "a")
      (is (eventually #(= [:raft/unavailable :raft/unavailable] (errors @reports))))
      (qt/restart! cluster "a")
      (q/put!! queue :job)
      (q/append!! log :entry)
      (is (= [:job :entry] [@(taken jobs) (:value (taken entries))])))))

(deftest a-denied-queue-closes-the-channel
  (with-open [cluster (qt/cluster 1 (assoc support/config :clients {:tokens [{:token "t", :name "t", :queues [:x]}]}))]
    (let [reports (atom [])
          client  (qt/client cluster {:token "t", :error-fn #(swap! reports conj %)})
          allowed (qa/jobs (doto (q/queue client :x) (q/put!! 1)))]
      (is (= 1 @(taken allowed)))
      (is (nil? (taken (qa/jobs (q/queue client :y)))))
      (is (eventually #(= [:raft/denied] (errors @reports)))))))

(deftest the-jvm-exits-with-open-channels
  (clusters/with-directory
   (fn [directory]
     (let [config  {:this-server "a", :servers ["a"], :log-directory (str directory "/a")
                    :log-bytes clusters/log-bytes, :default-command-timeout wait-ms}
           program `(do (require 'quorate.async 'quorate.kv)
                        (eval '(let [store# (kv/open ~config)]
                                 (qa/jobs (doto (q/queue store# :mail) (q/put!! 1)))
                                 (qa/entries (q/log store# :events) :r)
                                 nil)))
           out     (io/file directory "out")
           process (-> (ProcessBuilder. (clusters/java-command "-Dclojure.spec.skip-macros=true"
                                                               "-cp" (System/getProperty "java.class.path")
                                                               "clojure.main" "-e" (pr-str program)))
                       (.redirectErrorStream true)
                       (.redirectOutput out)
                       (.start))]
       (try
         (is (and (.waitFor process 300 TimeUnit/SECONDS) (zero? (.exitValue process))) (slurp out))
         (finally
           (.destroyForcibly process)))))))

(deftest wrong-arguments-are-refused-at-once
  (let [log    (fresh-log [])
        number (d/atom (store) :refusals 0)]
    (with-open [r (q/reader log :r)]
      (doseq [x [(fresh) log r (atom 0) nil]]
        (is (str/includes? (:message (failure (d/chan x (async/chan)))) "quorate.async/jobs"))))
    (doseq [call [#(d/chan number 8) #(d/changes log) #(d/await log) #(d/send log inc) #(d/add! log 1) #(d/delete! log)
                  #(qa/jobs log) #(qa/jobs []) #(qa/jobs (fresh) {:threads 2}) #(qa/jobs (fresh) {:weights [1 2]})
                  #(qa/entries (fresh) :r) #(qa/entries log :r {:auto-commit? true}) #(qa/seen! {:value 1})
                  #(qa/result nil)]]
      (is (= :raft/invalid (error-of (call)))))
    (is (empty? (pumps (store))))
    (testing "a structure stands for its changes"
      (let [ch (d/chan number (async/chan))]
        (swap! number inc)
        (is (= [0 1] (taken ch)))
        (close! (store) ch)))))
