(ns quorate.slow-listeners-test
  "What waits for a slow listener is bounded in bytes. With only a bound on the count, large values exhausted the heap."
  (:require [clojure.test :refer [deftest is]]
            [quorate.clusters :refer [eventually]]
            [quorate.data :as d]
            [quorate.impl.data.cache :as cache]
            [quorate.impl.data.committed :as committed]
            [quorate.impl.data.cut :as cut]
            [quorate.impl.data.observer :as observer]
            [quorate.impl.threads.backlogs :as backlogs]
            [quorate.kv :as kv]
            [quorate.locks :as l]
            [quorate.raft :as raft]
            [quorate.test :as qt])
  (:import (clojure.lang PersistentQueue)
           (java.io Closeable)
           (java.util WeakHashMap)))

(set! *warn-on-reflection* true)

(def ^:private config {:default-command-timeout 60000, :session-ms 600000, :log-level :error})

(def ^:private mib (* 1024 1024))

(defmacro ^:private with-budget
  "Evaluates `body` with a budget that no backlog of another test shares."
  [budget-mib & body]
  `(with-redefs [backlogs/budget  (* (long ~budget-mib) (long mib))
                 backlogs/lagging (WeakHashMap.)]
     ~@body))

(defn- numbered
  "Two MiB that begin with `n`."
  [n]
  (doto (byte-array (* 2 mib)) (aset 0 (byte n))))

(defn- heard-after-a-stall
  "The `(number value)`s that a watch of `ref` gets if it is stalled during `(write! n)` for each n from 1 to 24."
  [ref number write!]
  (let [gate  (promise)
        heard (atom [])]
    (add-watch ref :slow (fn [_ _ _ new] @gate (some->> (number new) (swap! heard conj))))
    (try (run! write! (range 1 25))
         (is (eventually #(= 24 (number @ref))))
         (finally (deliver gate true)))
    (is (eventually #(= 24 (peek @heard))) "the latest always arrives")
    @heard))

(defn- coalesced?
  "Whether a watch has missed values, but got those that fit into 16 MiB."
  [heard]
  (and (apply < heard) (<= 8 (count heard) 12)))

(deftest watches-get-every-large-value-while-the-heap-has-room
  (with-budget (quot (long backlogs/budget) (long mib))
    (with-open [cluster (qt/cluster 1 config)]
      (let [a (d/atom (qt/node cluster "a") :atom nil)]
        (is (= (range 1 25) (heard-after-a-stall a first #(reset! a (numbered %)))))))))

(deftest watches-coalesce-large-values-beyond-the-budget-or-a-fixed-bound
  (doseq [[budget-mib options] [[16 {}] [1000 {:listener-backlog-bytes (* 16 mib)}]]]
    (with-budget budget-mib
      (with-open [cluster (qt/cluster 1 (merge config options))]
        (let [store (qt/node cluster "a")
              a     (d/atom store :atom nil)
              m     (d/map store :map)]
          (is (coalesced? (heard-after-a-stall a first #(reset! a (numbered %)))))
          (is (coalesced? (heard-after-a-stall m (comp first :k) #(kv/put!! store [:map :k] (numbered %))))))))))

(deftest a-feed-keeps-its-changes-unless-it-has-a-bound-or-the-heap-runs-out
  (doseq [[heap-mib options complete?] [[1000 {} true] [16 {} false] [1000 {:listener-backlog-bytes (* 16 mib)} false]]]
    (with-budget 16
      (with-redefs [backlogs/last-resort (* (long heap-mib) (long mib))]
        (with-open [cluster (qt/cluster 1 (merge config options))]
          (let [a (d/atom (qt/node cluster "a") :atom nil)]
            (with-open [feed (d/changes a)]
              (run! #(reset! a (numbered %)) (range 1 25))
              (d/await a)
              (let [heard (reduce (fn [heard [_ [n]]] (cond-> (conj heard n) (= 24 n) reduced)) [] feed)]
                (is (if complete? (= (range 1 25) heard) (coalesced? heard)))))))))))

(defn- revisions
  "Empties the observer `o`, whose states are their revisions."
  [o]
  (vec (take-while some? (repeatedly #(second (observer/take! o 0))))))

(defn- stalled
  "`n` observers of one source, after `changes` of one MiB each."
  [rt n changes]
  (let [source (Object.)
        all    (vec (repeatedly n #(observer/observer rt source 0 identity)))]
    (doseq [revision (range 1 (inc (long changes))), o all]
      (observer/offer! o revision revision (* (long revision) (long mib))))
    all))

(deftest the-largest-backlog-pays-and-shared-values-count-once
  (with-budget 30
    (let [[large] (stalled nil 1 30)
          small   (stalled nil 5 12)
          [fixed] (stalled {:config {:listener-backlog-bytes (* 50 mib)}} 1 50)]
      (is (every? #(= (range 1 13) (revisions %)) small))
      (is (= (range 9 31) (revisions large)))
      (is (= (range 1 51) (revisions fixed)) "a fixed bound replaces the budget"))))

(deftest a-watch-of-keys-with-a-fixed-bound-is-told-what-it-has-missed
  (with-budget 4
    (with-open [cluster (qt/cluster 1 (assoc config :listener-backlog-bytes (* 16 mib)))]
      (let [store (qt/node cluster "a")
            gate  (promise)
            heard (atom [])
            put!  #(:revision (kv/put!! store :k (numbered %)))]
        (kv/watch! store :k {} (fn [{:keys [type value oldest]}]
                                 @gate
                                 (swap! heard conj (if (= :put type) (first value) [type oldest]))))
        (let [revision (try (peek (mapv put! (range 1 25)))
                            (finally (kv/get!! store :k) (deliver gate true)))]
          (is (eventually #(some vector? @heard)))
          (is (= (concat (range 1 (count @heard)) [[:compacted (inc (long revision))]]) @heard))
          (is (< 8 (count @heard) 13))
          (put! 25)
          (is (eventually #(= 25 (peek @heard)))))))))

(deftest a-watch-of-keys-is-not-part-of-the-shared-budget
  (with-budget 4
    (with-open [cluster (qt/cluster 1 config)]
      (let [store (qt/node cluster "a")
            gate  (promise)
            heard (atom [])]
        (kv/watch! store :k {} (fn [{:keys [value]}] @gate (swap! heard conj (first value))))
        (try (run! #(kv/put!! store :k (numbered %)) (range 1 25))
             (finally (deliver gate true)))
        (is (eventually #(= (range 1 25) @heard)))))))

(deftest small-changes-of-a-large-map-are-not-coalesced
  (with-open [cluster (qt/cluster 1 config)]
    (let [m (doto (d/map (qt/node cluster "a") :map) (swap! assoc :a (numbered 0) :b (numbered 0)))]
      (is (= (range 1 25) (heard-after-a-stall m :n #(swap! m assoc :n %)))))))

(deftest a-leader-reference-coalesces-large-notes
  (with-open [cluster (qt/cluster 1 (assoc config :listener-backlog-bytes (* 16 mib)))]
    (let [store (qt/node cluster "a")
          held  (atom nil)]
      (with-open [^Closeable leader (l/leader store :role)]
        (is (coalesced? (heard-after-a-stall leader (comp first :note)
                                             (fn [n]
                                               (some-> @held l/release! deref)
                                               (reset! held (l/acquire!! store :role {:note (numbered n)}))
                                               (eventually #(= n (first (:note @leader))))))))))))

(deftest a-monitor-misses-large-entries-until-it-has-caught-up
  (with-open [cluster (qt/cluster 1 (assoc config :reducer (fn [state _ _] [state true])
                                           :listener-backlog-bytes (* 32 mib)))]
    (let [node  (qt/node cluster "a")
          gate  (promise)
          heard (atom [])
          send! #(let [result (promise)]
                   (raft/new-entry node (numbered %) result 60000)
                   (is (true? (deref result 60000 :late))))]
      (raft/monitor-raft node (fn [{[op data] :event}]
                                @gate
                                (when (= :new-command op) (swap! heard conj (first (:entry data))))))
      (try (run! send! (range 1 19))
           (finally (deliver gate true)))
      (is (eventually #(= (range 1 (- 19 (long (:monitor-dropped (raft/status node))))) @heard)))
      (is (<= 15 (count @heard) 16))
      (send! 19)
      (is (eventually #(= 19 (peek @heard)))))))

(defn- state
  "A state whose cells are its revision, after `written` MiB."
  [revision written]
  (cache/->State revision nil revision (* (long written) (long mib))))

(deftest a-commit-never-takes-an-older-state-for-one-that-was-coalesced
  (let [before (fn [revision]
                 (let [o (observer/observer {:config {:listener-backlog-bytes (* 32 mib)}} :source (state 0 0)
                                            identity)]
                   (doseq [n (range 1 7)]
                     (observer/offer! o (state n (* 16 n)) n (* 16 n mib)))
                   (#'committed/recorded-before o revision)))]
    (is (= [0 nil nil nil nil nil] (map before (range 1 7))))))

(deftest a-consistent-snapshot-retains-a-bounded-history
  (let [states (mapv #(state % (* 16 %)) (range 10))]
    (is (= (drop 5 states) (with-budget 64 (reduce #'cut/with-state PersistentQueue/EMPTY states))))))
