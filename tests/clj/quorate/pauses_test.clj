(ns quorate.pauses-test
  "A garbage collection longer than the election timeout causes no election: full collections in a JVM with three
  nodes."
  (:require [clojure.test :refer [deftest is]]
            [quorate.clusters :as clusters]
            [quorate.raft :as raft]))

(set! *warn-on-reflection* true)

(def ^:private timeout-ms 300)
(def ^:private long-ms
  "A collection is long if an election would have begun meanwhile: after 1.8 timeouts at the latest."
  (* 2 timeout-ms))
(def ^:private wanted "Long collections." 4)
(def ^:private objects-step "The nth step adds n times as many, so that their links soon outgrow any cache." 1000000)
(def ^:private steps-max "Bounds the heap." 6)

(defn- live-objects
  "Many small objects, linked in random order, which make a collection slow."
  [n]
  (let [nodes (object-array n)
        random (java.util.Random. 1)]
    (dotimes [i n]
      (aset nodes i (object-array 1)))
    (dotimes [i n]
      (aset ^objects (aget nodes i) 0 (aget nodes (.nextInt random n))))
    nodes))

(defn- collect!
  "Forces full collections, and keeps more objects after each one that was not long. Returns the number of long ones."
  []
  (loop [long-ones 0, live []]
    (if (or (= wanted long-ones) (< (long steps-max) (count live)))
      long-ones
      (let [began (System/nanoTime)]
        (System/gc)
        (let [took-ms (quot (- (System/nanoTime) began) 1000000)]
          (Thread/sleep 50)
          (if (> took-ms (long long-ms))
            (recur (inc long-ones) live)
            (recur long-ones (conj live (live-objects (* (inc (count live)) (long objects-step)))))))))))

(deftest collections-longer-than-the-election-timeout-cost-no-election
  (clusters/with-nodes ["a" "b" "c"]
    (fn [config] (raft/start (merge config {:reducer (fn [n _ _] [(inc (long n)) n]), :initial-state 0
                                            :timeout-ms timeout-ms, :heartbeat-ms 50})))
    raft/close
    (fn [nodes]
      (let [node   (get nodes "a")
            before (raft/status node)]
        (is (= wanted (collect!)) "so many collections were long")
        (is (= (select-keys before [:term :leader]) (select-keys (raft/status node) [:term :leader])) "and none cost an election")
        (let [answer (promise)]
          (raft/new-entry node :after #(deliver answer %))
          (is (= 0 (deref answer 10000 :none)) "and the nodes go on"))))))
