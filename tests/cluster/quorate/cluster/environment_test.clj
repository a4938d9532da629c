(ns quorate.cluster.environment-test
  "A server shares its environment with other programs."
  (:require [clojure.test :refer [deftest is]]
            [quorate.cluster.nodes :as nodes]
            [quorate.cluster.process :as process]
            [quorate.clusters :as clusters]))

(set! *warn-on-reflection* true)

(deftest an-unrelated-storage-warns-and-the-prefixed-one-is-strict
  (nodes/with-folder
    (fn [folder]
      (let [[port]  (clusters/server-ports 1)
            base    (nodes/variables folder [port] port)
            refused (process/launch (assoc base "QUORATE_STORAGE" "s3"))]
        (is (= 1 (process/wait-exit refused 120)) (process/report refused))
        (is (re-find #"QUORATE_STORAGE is \"s3\"" (process/err-text refused)))
        (let [[server] (nodes/start (assoc base "STORAGE" "s3"))]
          (is (re-find #"Warning: ignoring STORAGE" (process/out-text server))))))))
