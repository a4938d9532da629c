(ns quorate.growth-test
  "The short form of `make growth`."
  (:require [clojure.test :refer [deftest is]]
            [quorate.clusters :as clusters]
            [quorate.growth :as growth]))

(set! *warn-on-reflection* true)

(deftest a-bank-keeps-its-money-while-its-store-grows
  (let [steps [{:split :madrid, :phase :copying} {:join "d"} {:split :dublin, :phase :sealing}]]
    (clusters/with-directory
     #(is (= 3 (:partitions (growth/grow! % {:steps steps, :ballast 100, :pause-ms 400, :report identity})))))))
