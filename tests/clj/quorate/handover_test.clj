(ns quorate.handover-test
  "Closing hands leadership over; a simulated crash does not."
  (:require [clojure.test :refer [deftest is]]
            [quorate.clusters :as clusters :refer [eventually]]
            [quorate.fluree.bus :as bus]
            [quorate.impl.node.closing :as closing]
            [quorate.kv :as kv]
            [quorate.raft :as raft])
  (:import (java.util.concurrent CountDownLatch TimeUnit)))

(set! *warn-on-reflection* true)

(def ^:private patient {:timeout-ms 4000, :default-command-timeout 60000})

(defn- handed-over?
  "Stops the leader. True if its successor says that it did not wait for an election timeout."
  [nodes stop!]
  (let [ready? #(and (raft/leader? %) (= 1 (:failure-tolerance (raft/status %))))
        leader (eventually #(first (filter ready? (vals nodes))))
        lost   (re-pattern (str "^" (:name (raft/status leader)) " is no longer the leader: (it transferred|nothing)"))]
    (stop! leader)
    (let [successor (eventually #(first (filter raft/leader? (vals nodes))))]
      (= "it transferred" (eventually #(last (keep (comp second (partial re-find lost) :text)
                                                   (raft/explain successor))))))))

(deftest only-a-close-hands-over
  (doseq [[stop! expected] [[kv/close true] [clusters/lose! false]]]
    (clusters/with-nodes ["a" "b" "c"] #(kv/open (merge % patient)) kv/close
      #(is (= expected (handed-over? % stop!))))))

(deftest a-leader-hands-over-through-the-users-transport
  (let [bus   (bus/bus 1 {})
        start (fn [{:keys [this-server servers] :as config}]
                (doto (raft/start (merge config patient
                                         {:servers (vec (keys servers)), :send-rpc-fn (bus/source-style bus)
                                          :initial-state 0, :reducer (fn [state _ _] [state state])}))
                  (->> (swap! (:nodes bus) assoc this-server))))]
    (try
      (clusters/with-nodes ["a" "b" "c"] start raft/close #(is (handed-over? % raft/close)))
      (finally (bus/stop! bus)))))

(deftest groups-hand-over-concurrently
  (clusters/with-nodes ["a"] #(kv/open (assoc % :default-command-timeout 60000)) kv/close
    (fn [{node "a"}]
      (let [[groups met closers] (repeatedly #(atom []))
            close-fn   (fn [] (run! raft/close @groups) (swap! closers conj (Thread/currentThread)))
            config     {:initial-state 0, :reducer (fn [state _ _] [state state]), :close-fn close-fn}
            arrived    (CountDownLatch. 3)
            hand-over! @#'closing/hand-over!]
        (reset! groups (mapv #(raft/start-group node % config) ["x" "y" "z"]))
        (with-redefs [closing/hand-over! (fn [rt abruptly?]
                                           (.countDown arrived)
                                           (swap! met conj (.await arrived 30 TimeUnit/SECONDS))
                                           (hand-over! rt abruptly?))]
          (kv/close node))
        (is (= [true true true true] @met))
        (is (= (repeat 3 (Thread/currentThread)) @closers) ":close-fn stays on this thread, and may close a group")))))
