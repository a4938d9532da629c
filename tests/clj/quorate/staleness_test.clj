(ns quorate.staleness-test
  "A cache tells how old it may be, and that of a failed client can refuse to answer."
  (:require [clojure.java.io :as io]
            [clojure.test :refer [deftest is testing]]
            [quorate.backup :as backup]
            [quorate.clusters :as clusters :refer [eventually failure]]
            [quorate.connect.support :refer [awaited config]]
            [quorate.data :as d]
            [quorate.impl.data.cache :as cache]
            [quorate.impl.data.freshness :as freshness]
            [quorate.impl.data.handle :as handle]
            [quorate.impl.data.ref :as ref]
            [quorate.impl.data.subscription :as subscription]
            [quorate.kv :as kv]
            [quorate.locks :as l]
            [quorate.test :as qt])
  (:import (java.io Closeable)))

(set! *warn-on-reflection* true)

(defn- now-ms [] (quot (System/nanoTime) 1000000))

(defn- current-since?
  "True if `ref` claims to reflect the writes that were acknowledged by the time `ms`."
  [ref ms]
  (let [elapsed (- (now-ms) ms)]
    (< (d/staleness ref) (dec elapsed))))

(defn- confirmed?
  "Waits until `ref` claims to reflect the writes that were acknowledged before this call."
  [ref]
  (let [ms (now-ms)]
    (eventually #(current-since? ref ms))))

(defn- unconfirmed?
  "True if none of `refs` makes that claim for three rounds of barriers."
  [& refs]
  (let [ms (now-ms)]
    (not-any? (fn [_] (Thread/sleep 20) (some #(current-since? % ms) refs)) (range 100))))

(deftest staleness-grows-exactly-where-writes-may-be-missing
  (doseq [layout [{} {:replicas 3, :split-at ["m"]}]]
    (with-open [cluster (clusters/start 3 (merge config layout))]
      (let [leader (qt/until-leader cluster)
            other  (first (remove #{leader} (qt/servers cluster)))
            writer (qt/node cluster other)
            _      (when (seq layout) (kv/move!! writer 2 (distinct (cons leader (qt/servers cluster)))))
            adrift (qt/client cluster {:servers [other]})
            open   (fn [store] [(d/atom store "a" :old) (d/atom store "z" :old)])
            ;; A deposed leader, a client whose gateway is cut off, and a disconnected client.
            cut    (into [] (mapcat open) [(qt/node cluster leader) (qt/client cluster {:servers [leader]}) adrift])
            intact (open writer)]
        (run! d/staleness (concat cut intact))
        (is (every? confirmed? (concat cut intact)))
        (is (every? (fn [ref] (eventually #(< (d/staleness ref) 2000))) cut))
        (qt/partition! cluster leader adrift)
        (doseq [k ["a" "z"]]
          (kv/put!! writer k :new))
        (let [written (now-ms)]
          (is (apply unconfirmed? cut))
          (is (every? #(and (= :old @%) (not (current-since? % written))) cut))
          (is (every? confirmed? intact))
          (qt/heal! cluster)
          (doseq [ref cut]
            (is (= :new (eventually #(when (current-since? ref written) @ref))))))))))

(deftest a-structure-that-is-reloading-or-evicted-is-not-current
  (with-open [cluster (qt/cluster 1 config)]
    (let [store          (qt/node cluster "a")
          users          (doto (d/map store :users) d/staleness)
          beside         (doto (d/atom store :beside) d/staleness)
          closed         (doto (d/atom store :closed) d/staleness)
          [cache source] (ref/inside users)
          load!          subscription/load!
          proceed        (promise)]
      (.close ^Closeable closed)
      (is (cache/evicted? (handle/last-source (first (ref/handle-of closed)))))
      (with-redefs [subscription/load! (fn [cache loaded & more]
                                         (when (identical? source loaded) @proceed)
                                         (apply load! cache loaded more))]
        (try
          (#'subscription/invalidate! cache source)
          (kv/put!! store [:users 1] :ada)
          (is (confirmed? beside))
          (is (unconfirmed? users closed))
          (is (= {} @users))
          (finally (deliver proceed true))))
      (is (confirmed? users))
      (is (= {1 :ada} @users)))))

(deftest the-first-answer-is-no-false-alarm
  (with-open [cluster (qt/cluster 1 config)]
    (let [refs (mapv #(d/atom % :old) [(qt/node cluster "a") (qt/client cluster)])]
      (Thread/sleep 600)
      (with-redefs [freshness/first-wait-ms 60000]
        (doseq [ref refs
                :let [asked (now-ms)]]
          (is (<= (d/staleness ref) (+ 2 (- (now-ms) asked)))))))))

(deftest loading-without-a-quorum-proves-nothing
  (with-open [cluster (clusters/start 2)]
    (let [store  (qt/node cluster "a")
          closed (doto ^Closeable (d/atom store :closed) .close)
          _      (.close ^Closeable (d/atom store :reopened))
          _      (qt/kill! cluster "b")
          killed (now-ms)]
      (Thread/sleep 100)
      (is (nil? @closed))
      (is (not (current-since? closed killed)))
      (is (not (current-since? (d/atom store :reopened) killed))))))

(deftest only-structures-that-were-asked-about-cost-barriers
  (with-open [cluster (qt/cluster 1 (assoc config :replicas 1, :split-at ["m"]))]
    (let [store    (qt/node cluster "a")
          before   (now-ms)
          [asked ignored] (mapv #(d/atom store %) ["a" "z"])
          barrier! subscription/shared-barrier!
          sent     (atom [])]
      (with-redefs [subscription/shared-barrier! #(do (swap! sent into %2) (barrier! %1 %2 %3))]
        (is (<= (d/staleness asked) (+ 2 (- (now-ms) before))) "the load counts")
        (is (and (confirmed? asked) (confirmed? asked)))
        (is (= #{(second (ref/inside asked))} (set @sent)))
        (.close ^Closeable asked)
        (is (eventually #(let [n (count @sent)] (Thread/sleep 1200) (= n (count @sent))))))
      (is (nil? @ignored))
      (with-open [leader ^Closeable (l/leader store :role)]
        (is (= :raft/invalid (:error (failure (d/staleness leader)))))))))

(deftest a-failed-client-throws-unless-told-otherwise
  ;; After a restore, its structures used to answer from the dead cache with no way to tell.
  (with-open [cluster (qt/cluster 1 config)]
    (let [[file data] (map #(io/file (:directory cluster) %) ["backup" "a"])
          connect     (fn [opts]
                        (let [ended (promise)
                              store (qt/client cluster (assoc opts :close-fn #(deliver ended true)))]
                          {:store store, :ended ended, :flag (d/atom store :flag :old), :leader (l/leader store :role)
                           :evicted (doto ^Closeable (d/set store :evicted) .close)}))
          lenient     (connect {:throw-when-failed? false, :transaction-consistency :prefer-linearizable})
          closed      (connect {})
          {:keys [store flag evicted leader] :as strict} (connect {})]
      (is (= :raft/config (:error (failure (connect {:throw-when-failed? "yes"})))))
      (is (confirmed? flag))
      (kv/close (:store closed))
      (backup/save! (qt/node cluster "a") file)
      (qt/kill! cluster "a")
      (is (= [:old :old] [@flag @(:flag closed)]) "neither an outage nor close is a failure")
      (clusters/delete-tree data)
      (backup/restore! file data)
      (qt/restart! cluster "a")
      (is (= [true true] (map (comp awaited :ended) [lenient strict])))
      (testing "with the options"
        (is (= [:old #{} :old] [@(:flag lenient) @(:evicted lenient) (d/dosync (:store lenient) @(:flag lenient))])))
      (doseq [f (into [#(deref flag) #(deref evicted) #(deref flag 1000 :late) #(d/wait-for flag some? 1000 :late)
                       #(compare-and-set! flag :other :new) #(d/changes flag) #(add-watch flag :w vector)
                       #(deref leader)]
                      (for [level [:prefer-linearizable :linearizable :lease :local]
                            read  [#(deref flag) #(swap! flag identity)]]
                        #(d/dosync [store {:consistency level}] (read))))
              :let [{:keys [error closed? message]} (failure (f))]]
        (is (= [:raft/refused true] [error closed?]))
        (is (re-find #"Connect a new client.*restor" (str message))))
      (is (unconfirmed? flag (:flag lenient)))
      (is (nil? (.close ^Closeable flag))))))
