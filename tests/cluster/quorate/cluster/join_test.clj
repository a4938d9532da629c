(ns quorate.cluster.join-test
  "JOIN=true concerns only an empty directory, and there it keeps trying."
  (:require [clojure.string :as str]
            [clojure.test :refer [deftest is testing]]
            [quorate.cluster.http :as http]
            [quorate.cluster.nodes :as nodes]
            [quorate.cluster.process :as process]
            [quorate.cluster.program :refer [quorate]]
            [quorate.clusters :as clusters :refer [eventually]]
            [quorate.ring.config :as config]
            [quorate.ring.main :as main]))

(set! *warn-on-reflection* true)

(deftest the-function-start-gives-up
  (nodes/with-folder
    (fn [folder]
      (let [ports (clusters/server-ports 2)
            env   (update-vals (assoc (nodes/variables folder ports (first ports)) "JOIN" true) str)]
        (is (thrown-with-msg? clojure.lang.ExceptionInfo #"none of .* answered" (main/start (config/from-env env))))))))

(deftest a-server-does-not-depend-on-the-one-it-joined-through
  (nodes/with-folder
    (fn [folder]
      (let [ports  (zipmap ["a" "b" "c"] (clusters/server-ports 3))
            joiner #(process/launch (nodes/named folder (select-keys ports ["a" %]) % "JOIN" "true"))
            [b c]  (mapv joiner ["b" "c"])]
        (is (eventually nodes/ready-seconds
                        #(str/includes? (str (:text (http/fetch b "/_health"))) "still trying")))
        (is (not (str/includes? (process/out-text b) "Joining")))
        (let [[a] (nodes/start (nodes/named folder (select-keys ports ["a"]) "a"))]
          (doseq [server (nodes/wait-ready [b c])]
            (is (eventually #(re-find #"quorate_voters 3" (:text (http/fetch server "/metrics"))))))
          (is (= 201 (:status (http/put b "/k" "v"))))
          (process/kill-9 a))
        (is (eventually #(= 201 (:status (http/put c "/k" "w")))))
        (process/kill-9 b)
        (testing "without a majority, a watch ends and the status still works"
          (is (= 3 (first (quorate (ports "c") "watch"))))
          (is (str/includes? (second (quorate (ports "c") "status")) "no answer")))
        (let [b (nodes/restart b)]
          (is (not (str/includes? (process/out-text b) "Joining")))
          (is (= "w" (:text (http/fetch b "/k")))))))))
