(ns quorate.options-test
  (:require [clojure.test :refer [deftest is testing]]
            [quorate.impl.config.options :as options])
  (:import (java.util HashMap Map)))

(set! *warn-on-reflection* true)

(def ^:private known #{:timeout-ms :if-revision :if-absent? :if-exists?})

(defn- java-map ^HashMap [^Map m] (HashMap. m))

(defn- check [opts]
  (options/check! 'quorate.kv/put! known opts))

(defn- refusal
  "The message and the key with which `opts` are refused; nil if they are accepted."
  [opts]
  (try
    (check opts)
    nil
    (catch clojure.lang.ExceptionInfo e
      (is (= :raft/invalid (:error (ex-data e))))
      [(ex-message e) (:key (ex-data e))])))

(deftest options-that-are-right-come-back
  (is (nil? (check nil)))
  (is (= {} (check {})))
  (is (= {:timeout-ms 5, :if-absent? true} (check {:timeout-ms 5, :if-absent? true})))
  (testing "nil counts as absent"
    (is (= {:if-revision nil} (check {:timeout-ms nil, :if-revision nil})) "but a revision is then a missing key's"))
  (testing "a map of Java's becomes one of Clojure's"
    (let [found (check (java-map {:timeout-ms (int 5)}))]
      (is (map? found))
      (is (= {:timeout-ms 5} found))))
  (testing "and its strings keywords"
    (is (= {:consistency :local, :after "local"}
           (options/check! 'scan #{:consistency :after} (java-map {"consistency" "local", "after" "local"}))))))

(deftest an-unknown-option-is-refused-with-the-nearest
  (is (= ["put! has no option :if-absent; perhaps you mean :if-absent?." :if-absent] (refusal {:if-absent true})))
  (is (= ["put! has no option \"timeout-ms\"; perhaps you mean :timeout-ms." "timeout-ms"] (refusal {"timeout-ms" 5})))
  (is (= ["put! has no option :timeout; perhaps you mean :timeout-ms." :timeout] (refusal (java-map {"timeout" 5}))))
  (is (= ["put! has no option :ttl; its options are :if-absent?, :if-exists?, :if-revision, :timeout-ms." :ttl]
         (refusal {:ttl 5})))
  (is (= :prefix? (second (refusal {:timeout-ms 5, :prefix? true}))) "an option of another function"))

(deftest an-impossible-value-is-refused
  (doseq [[k wrong] {:timeout-ms [0 -1 1.5 "5" false], :if-revision [-1 1.5 true]}
          v wrong]
    (is (= k (second (refusal {k v}))) (pr-str {k v}))))

(deftest a-flag-is-any-truth-but-a-string-or-number
  (is (= [:if-absent? :if-absent?] (map #(second (refusal {:if-absent? %})) ["false" 0])))
  (is (= {:if-absent? '(1)} (check {:if-absent? (seq [1]), :if-exists? (seq [])}))))

(deftest options-must-be-a-map
  (doseq [wrong [5 [:timeout-ms 5] "x" #{:if-absent?}]]
    (is (= (str "The options of put! must be a map, not " (pr-str wrong) ".") (first (refusal wrong))))))
