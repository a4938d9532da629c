(ns quorate.ring.shutdown-test
  "The steps of a graceful shutdown."
  (:require [clojure.java.io :as io]
            [clojure.test :refer [deftest is]]
            [quorate.clusters :as clusters]
            [quorate.ring.config :as config]
            [quorate.ring.http.request :as request]
            [quorate.ring.http.server :as server]
            [quorate.ring.main :as main]
            [quorate.ring.servers :as servers]
            [quorate.test :as qt])
  (:import (java.io BufferedReader)
           (java.net ConnectException Socket)))

(set! *warn-on-reflection* true)

(defn- respond [port request]
  (with-open [socket (doto (Socket. "127.0.0.1" (int port)) (.setSoTimeout 90000))]
    (.write (.getOutputStream socket) (.getBytes (str request " HTTP/1.0\r\n\r\n")))
    (slurp socket)))

(deftest readiness-fails-while-the-server-still-serves
  (clusters/with-directory
    (fn [folder]
      (let [raft-port (first (clusters/free-ports 1))
            running   (main/start (assoc (config/from-env {"DATA_DIR" (str folder), "RAFT_PORT" (str raft-port)
                                                           "COMMAND_TIMEOUT_MS" "60000", "SHUTDOWN_DELAY_MS" "600000"})
                                         :port 0))
            ask       (partial respond (:port (:http running)))]
        (try
          (is (clusters/eventually #(re-find #"^HTTP/1.1 200" (ask "GET /_health"))))
          (ask "POST /_queues/mail")
          (ask "POST /_logs/events")
          (is (clusters/eventually #(re-find #"(?s)queue_jobs\{queue=.mail.} 1.*log_entries\{log=.events.} 1"
                                             (ask "GET /metrics")))
              "a standalone server has the metrics of queues and logs")
          (let [stopping (future (main/stop running))]
            (is (clusters/eventually #(re-find #"(?s)^HTTP/1.1 503.*is stopping" (ask "GET /_health"))))
            (is (re-find #"(?s)^HTTP/1.1 503.*is stopping" (ask "GET /_ready")))
            (is (re-find #"^HTTP/1.1 200" (ask "GET /_alive")))
            (is (re-find #"^HTTP/1.1 201" (ask "PUT /k")))
            (is (future-cancel stopping) "it is still in its delay"))
          (finally (main/stop (assoc running :delay-ms 0))))))))

(deftest a-client-between-two-requests-is-answered-and-told-to-leave
  (let [{:keys [port] :as running} (server/start (fn [_ reply _] (reply {:status 204, :headers {}}))
                                                 {:listen "127.0.0.1", :port 0, :http server/defaults})
        stopping                   (delay (future (server/stop running 200000)))]
    (try
      (with-open [socket (doto (Socket. "127.0.0.1" (int port)) (.setSoTimeout 90000))]
        (let [^BufferedReader in (io/reader socket)
              put (fn []
                    (.write (.getOutputStream socket) (.getBytes "PUT /k HTTP/1.1\r\nHost: x\r\n\r\n"))
                    (set (take-while seq (repeatedly #(.readLine in)))))]
          (is (contains? (put) "HTTP/1.1 204 No Content"))
          (force stopping)
          (is (clusters/eventually #(try (.close (Socket. "127.0.0.1" (int port)))
                                         (catch ConnectException _ true))))
          (is (clusters/eventually #(contains? (put) "Connection: close")))))
      (finally @@stopping))))

(deftest a-stalled-upload-is-told-that-the-server-is-stopping
  (with-open [cluster (qt/cluster 1 {:default-command-timeout 60000})]
    (let [running (server/start (servers/server (qt/node cluster "a") :command-timeout-ms 60000)
                                {:listen "127.0.0.1", :port 0, :http server/defaults})
          body    request/body
          reading (promise)]
      (with-open [socket (doto (Socket. "127.0.0.1" (int (:port running))) (.setSoTimeout 90000))]
        (try
          (with-redefs [request/body #(doto (apply body %&) (->> (deliver reading)))]
            (.write (.getOutputStream socket) (.getBytes "PUT /k HTTP/1.1\r\nHost: x\r\nContent-Length: 9\r\n\r\nv"))
            (is (deref reading 60000 nil)))
          (finally (server/stop running 5000)))
        (is (re-find #"(?s)^HTTP/1.1 503.*Retry-After.*is stopping" (slurp socket)))))))
