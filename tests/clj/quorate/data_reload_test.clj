(ns quorate.data-reload-test
  "A map's first whole-value update reloads it, which is not a change."
  (:require [clojure.test :refer [deftest is]]
            [quorate.clusters :refer [eventually]]
            [quorate.data :as d]
            [quorate.test :as qt]))

(deftest the-first-reset-calls-a-watch-once
  (with-open [cluster (qt/cluster 1 {:default-command-timeout 60000, :log-level :error})]
    (doseq [before [{} {:a 1}]]
      (let [m     (d/map (qt/node cluster "a") (count before))
            calls (atom [])]
        (doseq [[k v] before] (swap! m assoc k v))
        (add-watch m :w #(swap! calls conj [%3 %4]))
        (reset! m {:b 2})
        (is (eventually #(= {:b 2} (second (peek @calls)))))
        (is (= [[before {:b 2}]] @calls))))))
