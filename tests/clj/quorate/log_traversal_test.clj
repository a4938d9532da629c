(ns quorate.log-traversal-test
  "Traversals of a log in which auto-commit cannot see what was processed."
  (:require [clojure.test :refer [deftest is use-fixtures]]
            [quorate.clusters :refer [error-of]]
            [quorate.data :as d]
            [quorate.queues :as q]
            [quorate.queues.support :as support :refer [store]]))

(set! *warn-on-reflection* true)

(use-fixtures :once support/fixture)

(defn- reader ^java.io.Closeable [opts]
  (let [log (q/log (store) (random-uuid))]
    (d/dosync (store) (dotimes [n 200] (q/append! log n)))
    (q/reader log :r opts)))

(defn- fail-at-2 [r]
  (error-of (doseq [n r] (when (<= 2 n) (throw (ex-info "" {:error n}))))))

(def ^:private chunked
  [#(first (sequence (map inc) %)) #(first (eduction (map inc) %)) #(first (iterator-seq (.iterator ^Iterable %)))])

(deftest a-reader-redelivers-the-entry-at-which-doseq-threw
  (with-open [r (reader nil)]
    (is (= [2 2 true 3] [(fail-at-2 r) (fail-at-2 r) (q/skip!! r) (fail-at-2 r)]))
    (is (= [[3 4] 5 true 6] [(into [] (take 2) r) (first r) (q/seen!! r) (first r)]))
    (is (= [[6] [7]] (d/dosync (store) [(into [] (take 1) r) (into [] (take 1) r)])))
    (is (= 8 (first r)))))

(deftest a-reader-refuses-to-commit-a-read-ahead
  (with-open [r (reader nil)]
    (is (= (repeat 3 :raft/invalid) (mapv #(error-of (% r)) chunked)))
    (is (.hasNext (.iterator ^Iterable r)))
    (is (= [1] (into [] (take 1) (eduction (map inc) r))))))

(deftest a-reader-that-is-not-strict-advances-with-each-seq
  (with-open [r (reader {:strict? false})]
    (is (= [2 3 4] [(fail-at-2 r) (first r) (first r)]))
    (is (= [nil nil nil] (mapv #(error-of (% r)) chunked)))))
