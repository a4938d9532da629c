(ns quorate.cluster.locks-test
  "What becomes of a lock when its holder, another process, is paused, killed, or closed."
  (:require [clojure.string :as str]
            [clojure.test :refer [deftest is testing]]
            [quorate.cluster.beside :as beside]
            [quorate.clusters :refer [eventually]]
            [quorate.kv :as kv]
            [quorate.locks :as l])
  (:import (java.util List)
           (java.util.concurrent TimeUnit)))

(set! *warn-on-reflection* true)

(defn- signal! [^Process process name]
  (let [command ["kill" (str "-" name) (str (.pid process))]]
    (is (zero? (.waitFor (.start (ProcessBuilder. ^List command)))))))

(defn- with-holder [f]
  (beside/with-process "quorate.cluster.holder" "held" f))

(defn- lock ^java.io.Closeable [store seconds]
  (l/acquire!! store :work {:timeout-ms (* 1000 (long seconds))}))

(deftest a-paused-holder-keeps-its-lock-and-a-killed-one-loses-it
  (with-holder
    (fn [store holder said]
      (is (nil? (l/acquire!! store :work {:timeout-ms 0})))
      (with-open [leader (l/leader store :work)]
        (is (eventually (fn [] (= "another process" (:note @leader)))))
        (testing "a pause that is shorter than its session"
          (signal! holder "STOP")
          (Thread/sleep 1500)
          (signal! holder "CONT")
          (Thread/sleep 3000)
          (is (= "c" (:server @leader)))
          (is (not (str/includes? (said) "lost"))))
        (.destroyForcibly ^Process holder)
        (with-open [turn (lock store 60)]
          (is (< (parse-long (second (re-find #"held (\d+)" (said)))) (:token turn)) "the next token is greater")
          (is (eventually (fn [] (= (:token turn) (:token @leader))))))))))

(deftest a-holder-that-was-away-for-too-long-learns-that-it-lost
  (with-holder
    (fn [store holder said]
      (signal! holder "STOP")
      (with-open [turn (lock store 60)]
        (is (l/held? turn))
        (is (= {:succeeded? true} (select-keys (kv/put!! store :done "here" {:while turn}) [:succeeded?])))
        (signal! holder "CONT")
        (is (eventually #(str/includes? (said) "lost")) (said))))))

(deftest the-lock-of-a-closed-holder-is-free-at-once
  (with-holder
    (fn [store ^Process holder _]
      (.close (.getOutputStream holder))
      (is (.waitFor holder 60 TimeUnit/SECONDS))
      (with-open [turn ^java.io.Closeable (l/acquire!! store :work {:timeout-ms 0})]
        (is (l/held? turn))))))
