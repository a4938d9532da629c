(ns quorate.ring.long-polls-test
  "Long polls leave room for other clients, and get a response when their server stops."
  (:require [clojure.string :as str]
            [clojure.test :refer [deftest is testing]]
            [quorate.clusters :as clusters :refer [eventually]]
            [quorate.impl.kv.changes :as changes]
            [quorate.impl.logs.pages :as pages]
            [quorate.kv :as kv]
            [quorate.queues :as queues]
            [quorate.ring :as ring]
            [quorate.ring.api :as api]
            [quorate.ring.client :refer [request]]
            [quorate.ring.config :as config]
            [quorate.ring.http.long-polls :as long-polls]
            [quorate.ring.http.server :as server]
            [quorate.ring.json :as json]
            [quorate.ring.main :as main]
            [quorate.ring.raw :as raw]
            [quorate.test :as qt])
  (:import (java.io IOException)
           (java.net Socket)
           (java.util.concurrent CompletableFuture CountDownLatch Semaphore TimeUnit)))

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

(defn- open-request ^Socket [server line]
  (doto (raw/connect server) (raw/send! (raw/head line))))

(defn- close-all! [sockets]
  (run! #(.close ^Socket %) sockets))

(deftest long-polls-have-a-limit-of-their-own
  ;; They used to fill the connection limit, after which every other connection was closed, even a liveness probe's.
  (api/with-server [store roomy]
    (let [server (api/serve store :limits {:connections-max 8})
          after  (:next (api/data roomy "GET /_changes?prefix=w"))
          _      (is (= 200 (api/status roomy "POST /_locks/l?ttl=600")))
          lines  [(str "GET /_changes?prefix=w&wait=20&after=" after) "GET /_logs/z?wait=20"
                  "POST /_queues/z/take?wait=20" "POST /_locks/l?wait=20&ttl=600"]
          begun  (Semaphore. 0)
          begin! long-polls/begin!
          polls  (with-redefs [long-polls/begin! (fn [request wait] (begin! request wait) (.release begun))]
                   (mapv (fn [line]
                           (let [socket (open-request server line)]
                             (is (.tryAcquire begun 60 TimeUnit/SECONDS) line)
                             socket))
                         (take 16 (cycle lines))))]
      (try
        (doseq [line lines, :let [response (raw/ask server line)]]
          (is (re-find #"(?s)^HTTP/1.1 503.*Retry-After.*too many long polls" response) line))
        (is (= [200 201 204] (map #(raw/status (raw/ask server %)) ["GET /_alive" "PUT /k" "POST /_queues/z/take"])))
        (testing "a finished poll makes room"
          (is (= 201 (api/status roomy "PUT /w" :body "v")))
          (is (= 200 (raw/status (raw/receive (first polls)))))
          (is (eventually #(= 200 (raw/status (raw/ask server (first lines)))))))
        (finally (close-all! polls))))))

(deftest a-new-connection-has-time-to-send-its-request
  (let [held    (CountDownLatch. 8)
        running (server/start (fn [_ _ _] (.countDown held))
                              {:listen "127.0.0.1", :port 0, :http (assoc server/defaults :connections-max 8)})
        server  {:url (str "http://127.0.0.1:" (:port running))}
        busy    (mapv (fn [_] (open-request server "GET /k")) (range 8))]
    (try
      (is (.await held 60 TimeUnit/SECONDS))
      (let [began (System/nanoTime)]
        (with-open [silent (raw/connect server)]
          (is (= "" (raw/receive silent)))
          (is (<= 1000 (quot (- (System/nanoTime) began) 1000000)) "it is evicted, but not at the first sweep")))
      (finally (close-all! busy)
               (server/stop running 0)))))
