(ns quorate.ring.slow-clients-test
  "Which limit applies to a slow client. The idle timeout used to cut off readers, under the body timeout's name."
  (:require [clojure.string :as str]
            [clojure.test :refer [deftest is]]
            [quorate.ring.api :as api]
            [quorate.ring.raw :as raw])
  (:import (java.io IOException)))

(set! *warn-on-reflection* true)

(def ^:private idle-ms 3000)

(defn- put-large!
  "Stores a value that is larger than the sockets' buffers, and does not compress."
  [server]
  (let [octets (byte-array 6000000)]
    (.nextBytes (java.util.Random. 1) octets)
    (is (= 201 (api/status server "PUT /large" :body (.encodeToString (java.util.Base64/getEncoder) octets))))))

(defn- read-slowly
  "Reads for `ms` without a pause, but too slowly to empty the server's send buffer, and then at full speed."
  [server ms request]
  (with-open [socket (raw/connect server)]
    (raw/send! socket request)
    (let [start (mapv (fn [_] (Thread/sleep 100) (raw/receive socket 4096)) (range (quot (long ms) 100)))]
      (str (str/join start) (raw/receive socket)))))

(defn- missing-bytes [response]
  (- (long (parse-long (raw/header response "Content-Length"))) (count (raw/body response))))

(deftest only-the-send-timeout-applies-to-a-response
  (api/with-server [store patient]
    (let [revision (re-find #"\d+" (first (get (:headers (api/call patient "PUT /small" :body "v")) "etag")))
          _        (put-large! patient)
          idle     (api/serve store :limits {:idle-ms idle-ms})
          strict   (api/serve store :limits {:send-ms 500})
          requests [(raw/head "GET /large")
                    (raw/head "GET /_backup")
                    (raw/head (str "GET /_changes?after=" revision) "Accept: text/event-stream")]
          slowly   (fn [server] (mapv #(future (read-slowly server (* 2 (long idle-ms)) %)) requests))
          poll     (future (raw/ask idle "POST /_queues/empty/take?wait=6"))
          [whole cut] (mapv slowly [idle strict])]
      (doseq [response (map deref whole)]
        (is (= [200 0] [(raw/status response) (missing-bytes response)]))
        (is (< 5000000 (count response))))
      (is (every? pos? (map (comp missing-bytes deref) cut)))
      (is (= 204 (raw/status @poll)) "a long poll is not idle"))))

(defn- upload
  "Sends `text`, then `n` bytes at ten a second. Returns the status and message."
  [server text n]
  (with-open [socket (raw/connect server)]
    (raw/send! socket text)
    (dotimes [_ n]
      (when (zero? (.available (.getInputStream socket)))
        (Thread/sleep 100)
        (raw/send! socket "x")))
    (let [response (raw/receive socket)]
      (str (raw/status response) " " (raw/body response)))))

(deftest a-408-names-the-limit-that-was-reached
  (api/with-server [store idle nil {:limits {:idle-ms idle-ms, :body-ms 50000}}]
    (let [strict  (api/serve store :limits {:body-ms 1000})
          put     #(raw/head (str "PUT /" %1) (str "Content-Length: " %2))
          stalled #"^408 The upload stalled for 3.0 seconds.*HTTP_IDLE_MS"
          late    #"^408 The body took longer than 1.0 seconds.*HTTP_BODY_MS"]
      (doseq [[pattern outcome]
              [[stalled (future (upload idle (put "k" 100) 0))]
               [stalled (future (upload idle (put "k" 100) 3))]
               [stalled (future (upload idle (str (raw/head "PUT /k" "Transfer-Encoding: chunked") "ff\r\n") 3))]
               [late (future (upload strict (put "k" 100) 0))]
               [late (future (upload strict (put "k" 1000) 900))]
               [#"^201" (future (upload idle (put "steady" 60) 60))]]]
        (is (re-find pattern @outcome)))
      (is (= 404 (api/status strict "GET /k"))))))

(deftest a-silent-connection-is-closed-after-the-idle-timeout
  (api/with-server [_ server nil {:limits {:idle-ms idle-ms, :header-ms 600000}}]
    (let [until-closed #(with-open [socket (raw/connect server)]
                          (raw/send! socket %)
                          (try (raw/status (raw/receive socket))
                               (catch IOException e e)))]
      (is (= [nil nil 200]
             (map deref (mapv #(future (until-closed %))
                              ["" "GET /k HTTP/1.1\r\nHo" "GET /_alive HTTP/1.1\r\nHost: localhost\r\n\r\n"])))))))
