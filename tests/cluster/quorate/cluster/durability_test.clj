(ns quorate.cluster.durability-test
  "A server keeps its data after a stop, after kill -9, and when it becomes part of a cluster."
  (:require [clojure.test :refer [deftest is]]
            [quorate.cluster.http :as http]
            [quorate.cluster.nodes :as nodes]
            [quorate.cluster.process :as process]
            [quorate.clusters :as clusters]))

(set! *warn-on-reflection* true)

(deftest a-single-server-keeps-its-keys
  (nodes/with-folder
    (fn [folder]
      (let [ports    (clusters/server-ports 1)
            [server] (nodes/start (nodes/variables folder ports (first ports)))
            tag      (:etag (http/put server "/kept" "over a stop"))
            took-ms  (process/terminate server)]
        (is (some? tag))
        (is (< (long took-ms) 8000) (str "it closes before the forced exit\n" (process/report server)))
        (let [again (nodes/restart server)]
          (is (= ["over a stop" tag] ((juxt :text :etag) (http/fetch again "/kept"))) "the revision is the same, too")
          (is (= 201 (:status (http/put again "/killed" "over kill -9"))))
          (process/kill-9 again)
          (let [once-more (nodes/restart again)]
            (is (= "over a stop" (:text (http/fetch once-more "/kept"))))
            (is (= "over kill -9" (:text (http/fetch once-more "/killed"))))))))))

(deftest a-stopping-server-keeps-its-log
  (nodes/with-folder
    (fn [folder]
      (let [ports   (clusters/server-ports 3)
            servers (nodes/wait-formed (apply nodes/start (map #(nodes/variables folder ports %) ports)))
            port    (process/await! "a leader" 60 servers #(nodes/leader-port (first servers)))
            leader  (first (filter #(= (str port) (str (:port %))) servers))]
        (process/terminate leader)
        (is (= 1 (count (re-seq #"INFO quorate\.engine\S+: .* transferred leadership" (process/err-text leader))))
            (process/report leader))))))

(deftest a-single-server-gives-its-data-to-a-cluster
  (nodes/with-folder
    (fn [folder]
      (let [[first-port & _ :as ports] (clusters/server-ports 3)
            [single] (nodes/start (nodes/variables folder [first-port] first-port))]
        (doseq [n (range 20)]
          (is (= 201 (:status (http/put single (str "/early/" n) (str n))))))
        (process/terminate single)
        ;; It starts first: two empty servers that hear nothing from it would found a cluster of their own.
        (let [[old & empty] (map #(nodes/variables folder ports %) ports)
              servers       (into (nodes/start old) (apply nodes/start empty))]
          (is (every? #(nodes/everywhere? servers (str "/early/" %) (str %)) (range 20)))
          (is (= 201 (:status (http/put (last servers) "/late" "v"))))
          (is (every? #(= "v" (:text (http/fetch % "/late"))) servers)))))))
