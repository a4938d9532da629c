(ns quorate.limits-test
  "Limits that are needed without a running engine, and are therefore constants, agree with the engine's."
  (:require [clojure.test :refer [deftest is]]
            [quorate.impl.codec :as codec]
            [quorate.impl.codec.keys :as keys]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.node :as node]
            [quorate.impl.node.opening :as opening]
            [quorate.impl.testing.network :as network]
            [quorate.test :as qt]))

(set! *warn-on-reflection* true)

(deftest constants-match-the-engine
  (with-open [cluster (qt/cluster 1)]
    (let [limit (partial node/limit (node/store-runtime (qt/node cluster "a")))]
      (is (= (limit :entry-bytes-max) codec/entry-bytes-max))
      (is (= (limit :key-bytes-max) @#'keys/bytes-max))
      (is (= (limit :answer-bytes-max) wire/answer-bytes-max))
      (is (= (+ (limit :handshake-bytes-max) Integer/BYTES) @#'network/hello-bytes-max))
      (is (< (limit :watches-max) @#'opening/watch-tasks-max)))))
