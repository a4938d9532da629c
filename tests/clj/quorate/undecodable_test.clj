(ns quorate.undecodable-test
  "A value that this process cannot decode can be overwritten or removed, and leaves other entries usable."
  (:require [clojure.string :as str]
            [clojure.test :refer [deftest is testing]]
            [quorate.data :as d]
            [quorate.kv :as kv]
            [quorate.test :as qt])
  (:import (java.io Closeable)))

(set! *warn-on-reflection* true)

(defn- spoil!
  "Stores a value under `k` that the reader rejects. It is `lenient?` meanwhile, because a write checks its value."
  [store lenient? k]
  (reset! lenient? true)
  (kv/put!! store k (tagged-literal 'my/plan "secret"))
  (reset! lenient? false))

(defn- check-error [k f]
  (let [e (try (f) (catch clojure.lang.ExceptionInfo e e))]
    (is (= [:raft/undecodable k] ((juxt :error :key) (ex-data e))))
    (is (re-find #"#my/plan threw java.lang.IllegalArgumentException.*overwrite or delete" (str (ex-message e))))
    (is (not (str/includes? (str (ex-message e)) "secret")))))

(defn- check-map [store spoil!]
  (let [m       (d/map store :m)
        prepare (fn [] (reset! m {:good 1}) (spoil! [:m :bad]) (check-error [:m :bad] #(:bad @m)))]
    (doseq [[expected f] [[{:good 1, :bad 2} #(swap! m assoc :bad 2)]
                          [{:good 1, :bad 2} #(deref (d/send m assoc :bad 2))]
                          [{:good 1, :bad 2} #(reset! m (assoc @m :bad 2))]
                          [{:good 1, :bad 2} #(kv/put!! store [:m :bad] 2)]
                          [{:good 1} #(swap! m dissoc :bad)]
                          [{:good 1} #(d/dosync store (swap! m dissoc :bad))]
                          [{:good 1} #(swap! m select-keys [:good])]
                          [{:good 1} #(kv/delete!! store [:m :bad])]
                          [{} #(d/delete!! m)]]]
      (prepare)
      (f)
      (is (= expected @m)))
    (testing "other entries can be changed"
      (prepare)
      (swap! m update :good inc)
      ;; This decoded every entry to compare it with itself.
      (reset! m (update @m :good inc))
      (is (= [3 #{:good :bad}] [(:good @m) (set (keys @m))])))))

(defn- check-atom [store spoil!]
  (let [a       (d/atom store :a)
        prepare (fn [] (spoil! :a) (check-error :a #(deref a)))]
    (doseq [[expected f] [[1 #(reset! a 1)] [2 #(d/dosync store (reset! a 2))] [nil #(d/delete!! a)]]]
      (prepare)
      (check-error :a #(swap! a identity))
      (check-error :a #(deref (d/send a identity)))
      (check-error :a #(kv/get!! store :a))
      (f)
      (is (= expected @a)))
    ;; They failed on the old value.
    (testing "watches and feeds see the repair"
      (prepare)
      (let [seen (promise)]
        (with-open [^Closeable feed (d/changes a)]
          (add-watch a :w (fn [_ _ old new] (deliver seen [old new])))
          (reset! a 3)
          (is (= [nil 3] (deref seen 30000 nil) (first feed))))))))

(deftest an-undecodable-value-can-be-overwritten-or-removed
  (let [lenient? (atom false)
        readers  {'my/plan (fn [text] (if @lenient? text (throw (IllegalArgumentException. (str "No plan " text)))))}]
    (with-open [cluster (qt/cluster 1 {:readers readers, :default-command-timeout 60000})]
      (let [store (qt/node cluster "a")]
        (check-map store (partial spoil! store lenient?))
        (check-atom store (partial spoil! store lenient?))))))
