(ns quorate.lock-queue-test
  "Checks the wait queues' decisions under seeded interleavings of writes, events, acknowledgements and scans."
  (:require [clojure.test :refer [deftest is]]
            [quorate.impl.locks.entries :as entries]
            [quorate.impl.locks.wait-queue :as wait-queue])
  (:import (java.util Random UUID)))

(set! *warn-on-reflection* true)

(defn- pick [^Random random xs]
  (when (seq xs)
    (nth (vec xs) (.nextInt random (count xs)))))

(defn- at-front? [stored {:keys [token permits]}]
  (< (count (filter #(and (= permits (:permits %)) (< (:token %) token)) (vals stored))) permits))

(defn- step
  "Performs `action`. There are two locks, named after their permits."
  [{:keys [queues ^Random random stored revision events unacknowledged cursor] :as world} action]
  (case action
    :put    (let [permits (pick random [1 2])
                  id      (entries/key-id (entries/key-bytes (entries/lock-id permits) (UUID. (.nextLong random) 0)))
                  entry   {:id id, :token (inc revision), :permits permits}]
              (-> (update world :revision inc)
                  (assoc-in [:stored id] entry)
                  (update :all conj entry)
                  (update :unacknowledged conj entry)
                  (update :events conj #(wait-queue/put! queues entry))))
    :delete (if-let [id (pick random (keys stored))]
              (-> (update world :revision inc)
                  (update :stored dissoc id)
                  (update :events conj #(wait-queue/delete! queues id)))
              world)
    :event  (do (when-let [deliver! (first events)] (deliver!))
                (assoc world :events (vec (rest events))))
    :ack    (let [entry (pick random unacknowledged)]
              (when entry (wait-queue/join! queues (assoc entry :notify entry)))
              (update world :unacknowledged disj entry))
    :gap    (do (wait-queue/begin-load! queues)
                (assoc world :events [], :cursor "", :page nil))
    :scan   (if-let [{:keys [entries more?] :as page} (:page world)]
              (do (wait-queue/page! queues (= "" cursor) page)
                  (assoc world :page nil, :cursor (when more? (:id (last entries)))))
              (let [[page more] (split-at 2 (when cursor (vals (subseq stored > cursor))))]
                (assoc world :page (when cursor {:revision revision, :entries page, :more? (seq more)}))))))

(defn- check-notices [{:keys [queues stored] :as world}]
  (reduce (fn [world [entry what]]
            (cond-> (assoc-in world [:told entry] what)
              (if (= :turn what) (not (at-front? stored entry)) (stored (:id entry)))
              (update :problems conj [:wrong what (:token entry)])))
          world
          (wait-queue/take-notices! queues)))

(defn- problems [seed]
  (let [random  (Random. seed)
        weights {:put 6, :delete 4, :event 10, :ack 6, :scan 8, :gap 1}
        actions (vec (repeatedly 60 #(pick random (mapcat (fn [[action n]] (repeat n action)) weights))))
        world   (reduce (comp check-notices step)
                        {:queues (wait-queue/queues), :random random, :stored (sorted-map), :revision 0, :events []
                         :unacknowledged #{}, :cursor "", :told {}}
                        (concat actions (take 180 (cycle [:event :ack :scan]))))
        {:keys [stored told]} world]
    (concat (:problems world)
            (for [entry (:all world)
                  :let  [expected (cond (not (stored (:id entry))) :lost, (at-front? stored entry) :turn)]
                  :when (not= expected (told entry))]
              [:missing expected (:token entry)]))))

(deftest exactly-the-front-of-each-queue-gets-its-turn
  (is (nil? (first (for [seed (range 500), problem (problems seed)] [seed problem])))))
