(ns quorate.ring.long-polls-test
  "Long polls get a response when their server stops."
  (:require [clojure.string :as str]
            [clojure.test :refer [deftest is testing]]
            [quorate.clusters :as clusters :refer [eventually]]
            [quorate.impl.logs.pages :as pages]
            [quorate.impl.node.kv-changes :as changes]
            [quorate.kv :as kv]
            [quorate.queues :as queues]
            [quorate.ring :as ring]
            [quorate.ring.client :refer [request]]
            [quorate.ring.config :as config]
            [quorate.ring.json :as json]
            [quorate.ring.long-polls :as long-polls]
            [quorate.ring.main :as main]
            [quorate.test :as qt])
  (:import (java.io IOException)
           (java.util.concurrent CompletableFuture)))

(set! *warn-on-reflection* true)

(defn- check-stop [url stop]
  (let [after   (get (json/read (:text (request "GET" (str url "/_changes")))) "next")
        reads   ["/_logs/z?wait=20" (str "/_changes?wait=20&after=" after)]
        send    (fn [method headers path]
                  (future (try (request method (str url path) :headers headers)
                               (catch IOException e {:text (str e)}))))
        waits   (atom [])
        spy     (fn [f] (fn [& arguments] (doto (apply f arguments) (->> (swap! waits conj)))))]
    (with-redefs-fn (into {} (map (juxt identity (comp spy deref)))
                          [#'queues/take! #'pages/await-page! #'changes/watched!])
      (fn []
        (let [polls   (conj (mapv #(send "GET" {} %) reads) (send "POST" {} "/_queues/z/take?wait=20"))
              streams (mapv #(send "GET" {"Accept" "text/event-stream"} %) reads)]
          (is (eventually #(= 5 (count @waits))))
          (stop)
          (is (eventually (fn [] (every? #(.isCompletedExceptionally ^CompletableFuture %) @waits)))
              "the waits are cancelled rather than left to expire")
          (doseq [poll polls]
            (is (= [503 "1"] ((juxt :status :retry-after) @poll)) (:text @poll)))
          (doseq [stream streams]
            (is (= 200 (:status @stream)))
            (is (str/includes? (:text @stream) "event: unavailable"))))))))

(deftest closing-an-embedded-server-ends-long-polls
  (with-open [cluster (qt/cluster 1)]
    (let [node  (qt/node cluster "a")
          serve #(ring/serve node {:port 0, :timeout-ms 30000})]
      (with-open [^java.io.Closeable server (serve)]
        (check-stop (:url server) #(.close server)))
      (testing "the cancelled take claims no job"
        (let [queue (queues/queue node "z" {:timeout-ms 30000})]
          @(queues/put! queue "job")
          (let [job (queues/take!! queue {:timeout-ms 10000})]
            (is (= 1 (:attempt job)))
            (some-> job queues/done!!))))
      (testing "closing the node"
        (check-stop (:url (serve)) #(kv/close node))))))

(deftest stopping-a-standalone-server-ends-long-polls
  (clusters/with-directory
   (fn [directory]
     (let [[port raft-port] (clusters/free-ports 2)
           config  (config/from-env {"PORT" (str port), "RAFT_PORT" (str raft-port), "DATA_DIR" (str directory)
                                     "COMMAND_TIMEOUT_MS" "30000"})
           running (main/start config)
           stopped (delay (main/stop running))]
       (try (check-stop (:url config) #(force stopped))
            (finally (force stopped)))))))

(deftest a-wait-that-begins-during-the-stop-fails-too
  (let [polls (doto (long-polls/registry) long-polls/end!)]
    (is (.isCompletedExceptionally (long-polls/track polls (CompletableFuture.))))
    (is (empty? (:waits polls)))))
