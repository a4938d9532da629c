(ns quorate.clusters-test
  "The fixtures that all other tests trust."
  (:require [clojure.test :refer [deftest is]]
            [quorate.clusters :as clusters :refer [eventually]])
  (:import (clojure.lang ExceptionInfo)
           (java.net InetAddress ServerSocket)))

(set! *warn-on-reflection* true)

(deftest a-wait-that-times-out-shows-its-condition-and-what-it-last-saw
  (let [seen (atom [:a])]
    (is (thrown-with-msg? ExceptionInfo #"waiting for .*count.*seen.*Last seen: \(= 2 1\)"
                          (eventually 0 #(= 2 (count @seen)))))
    (is (thrown-with-msg? ExceptionInfo #"Last seen: .*Divide by zero" (eventually 0 #(/ 1 (dec (count @seen))))))
    (is (false? (clusters/in-time? 0 #(empty? @seen))))))

(deftest a-wait-returns-the-first-true-value
  (let [calls (atom 0)]
    (is (= 3 (eventually #(some #{3} [(swap! calls inc)]))))))

(deftest ports-come-from-a-block-that-nobody-else-can-reserve
  (let [port-of (fn [^ServerSocket socket] (.getLocalPort socket))
        block   (port-of @@#'clusters/reservation)
        ports   (concat (clusters/free-ports 20) (map #(+ 10000 %) (clusters/server-ports 20)))]
    (is (apply distinct? ports))
    (is (every? #(< block % (+ block 200)) ports))
    (is (nil? (#'clusters/reserve block)))))

(deftest a-port-in-use-is-skipped
  (let [[port] (clusters/free-ports 1)]
    (with-open [_ (ServerSocket. port 1 (InetAddress/getByName "127.0.0.1"))]
      (is (not-any? #{port} (clusters/free-ports 200))))))
