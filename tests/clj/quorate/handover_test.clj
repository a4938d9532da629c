(ns quorate.handover-test
  "Closing hands leadership over; a simulated crash does not."
  (:require [clojure.test :refer [deftest is]]
            [quorate.clusters :as clusters :refer [eventually]]
            [quorate.fluree.bus :as bus]
            [quorate.kv :as kv]
            [quorate.raft :as raft]))

(set! *warn-on-reflection* true)

(def ^:private patient {:timeout-ms 4000, :default-command-timeout 60000})

(defn- handed-over?
  "Stops the leader. True if its successor says that it did not wait for an election timeout."
  [nodes stop!]
  (let [leader (eventually #(first (filter (comp #{1} :failure-tolerance raft/status) (vals nodes))))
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
