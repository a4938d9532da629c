(ns quorate.fluree.first-leader-test
  "What a leader watch hears of the election that follows a start."
  (:require [clojure.test :refer [deftest is testing]]
            [quorate.clusters :as clusters :refer [error-of eventually]]
            [quorate.fluree.nodes :as nodes :refer [in-directory]]
            [quorate.impl.fluree.watches :as watches]
            [quorate.impl.node.events :as events]
            [quorate.raft :as raft]
            [quorate.raft.leader :as leader])
  (:import (java.io Closeable)))

(set! *warn-on-reflection* true)

(def ^:private won [:become-leader nil "s"])
(def ^:private marker [:become-follower "s" "marker"])

(defn- elected
  "A single server that has won its election, which this finds out without the application's means."
  ^Closeable [directory more]
  (let [node (raft/start (nodes/config directory (merge {:timeout-ms 60000} more)))]
    (is (eventually #(:last @(watches/news (:quorate.raft/runtime node)))))
    node))

(defn- watch! [node k & more]
  (let [seen (atom [])]
    (apply raft/add-leader-watch node k #(swap! seen conj ((juxt :event :old-leader :new-leader) %)) more)
    seen))

(defn- report! [node old-leader new-leader]
  (events/leader-event!
   (:quorate.raft/runtime node)
   (pr-str {:event :leader-change, :cause :append-entries, :old-leader old-leader, :new-leader new-leader
            :server "s", :term 9, :role :follower})))

(defn- heard
  "The events of each of `watches` so far. A simulated event marks the end."
  [node & watches]
  (report! node "s" "marker")
  (mapv (fn [seen]
          (is (eventually #(= marker (peek @seen))))
          (pop @seen))
        watches))

;; A single server elects itself at once, so the watch of fluree's README often came too late.
(deftest a-watch-added-after-start-hears-of-the-first-election
  (in-directory [directory]
    (with-open [node (elected directory nil)]
      (let [leading (watch! node :leading :become-leader)]
        (is (string? (pr-str node)))
        (is (= [[won] [won] []]
               (heard node (watch! node :one) (watch! node :two) (watch! node :following :become-follower))))
        (is (eventually #(= [won] @leading)))))))

(deftest a-watch-that-races-with-the-election-hears-of-it-once
  (in-directory [directory]
    (with-open [node (raft/start (nodes/config directory {:timeout-ms 60000}))]
      (let [elected? #(:last @(watches/news (:quorate.raft/runtime node)))
            watches  (into [] (comp (take-while (fn [i] (or (< (long i) 10) (not (elected?)))))
                                    (map (fn [i] (Thread/sleep 1) (watch! node i))))
                           (range 200))]
        (is (eventually elected?))
        (is (= #{[won]} (set (apply heard node watches))))))))

(deftest a-groups-watch-hears-of-its-first-election
  (in-directory [directory]
    (with-open [node (doto (elected directory nil) nodes/ready!)]
      (let [group (raft/start-group node :g {:reducer (fn [s _ _] [s nil]), :log-bytes clusters/log-bytes})]
        (is (eventually #(:last @(watches/news (:quorate.raft/runtime group)))))
        (is (= [[won]] (heard group (watch! group :k))))))))

(deftest an-application-that-may-know-the-leader-is-told-only-on-request
  (doseq [[how learn!] {:submit    #(raft/submit!! % [:nil] {:timeout-ms 30000})
                        :sync      #(raft/sync % {:timeout-ms 30000})
                        :status    raft/status
                        :leader?   raft/leader?
                        :state     #(leader/is-leader? (raft/raft-state %))
                        :get-state #(raft/get-raft-state % identity)
                        :same-key  #(let [seen (watch! % :default)] (eventually (fn [] (seq @seen))))}]
    (testing how
      (in-directory [directory]
        (with-open [node (elected directory nil)]
          (learn! node)
          (is (= [[] [won]] (heard node (watch! node :default) (watch! node :asking nil {:current? true})))))))))

(deftest a-late-watch-is-told-only-on-request
  (in-directory [directory]
    (with-open [node (elected directory {:timeout-ms 200})]
      (Thread/sleep 250)
      (is (= [[] [won]] (heard node (watch! node :default) (watch! node :asking nil {:current? true})))))))

(deftest a-watch-can-decline-and-hears-of-no-leader-that-is-gone
  (in-directory [directory]
    (with-open [node (elected directory nil)]
      (let [declining (watch! node :declining nil {:current? false})]
        (report! node "s" nil)
        (is (eventually #(seq @declining)))
        (is (= [[[:become-follower "s" nil]] []] (heard node declining (watch! node :k nil {:current? true}))))
        (is (= :raft/invalid (error-of (watch! node :k nil {:curent? true}))))))))

;; The first candidacy used to be reported as :become-follower, with nil as both leaders.
(deftest a-change-of-role-without-a-leader-is-no-event
  (in-directory [directory]
    (dotimes [_ 2]
      (let [seen    (atom [])
            watched (atom [])]
        (with-open [node (elected directory
                                  {:leader-change-fn #(swap! seen conj ((juxt :event :old-leader :new-leader) %))})]
          (raft/monitor-raft node #(swap! watched conj (second (:event %))))
          (report! node nil nil)
          (is (= [[won]] (heard node seen)))
          (is (eventually (fn [] (some #(and (map? %) (= [9 nil] ((juxt :term :new-leader) %))) @watched)))
              "the monitor still gets it"))))))
