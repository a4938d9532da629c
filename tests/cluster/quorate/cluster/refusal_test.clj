(ns quorate.cluster.refusal-test
  "A server that cannot start prints one sentence to stderr, without a stack trace, and exits with a non-zero status."
  (:require [clojure.string :as str]
            [clojure.test :refer [are deftest is]]
            [quorate.cluster.http :as http]
            [quorate.cluster.nodes :as nodes]
            [quorate.cluster.process :as process]
            [quorate.clusters :as clusters])
  (:import (java.net InetAddress ServerSocket)))

(set! *warn-on-reflection* true)

(defn- refusal
  "The single line that a server with this environment prints when it refuses to start; nil if it starts or prints
  something else."
  [variables]
  (let [server (process/launch variables)
        status (process/wait-exit server 60)
        lines  (str/split-lines (process/err-text server))]
    (is (= 1 status) (process/report server))
    (is (= 1 (count lines)) (process/report server))
    (is (not (re-find #"Exception|\tat |Error:" (process/err-text server))) (process/report server))
    (first lines)))

(deftest bad-configuration
  (nodes/with-folder
    (fn [folder]
      (let [[port] (clusters/server-ports 1)
            base   (nodes/variables folder [port] port)]
        (are [variables pattern] (re-find pattern (str (refusal (merge base variables))))
          {"PORT" "http"}                       #"PORT is \"http\""
          {"CLUSTER" "localhost:4000"}          #"CLUSTER has the entry \"localhost:4000\""
          {"NAME" "a", "CLUSTER" (str "b=http://localhost:" port)} #"but NAME is a"
          {"JOIN" "true"}                       #"lists no server to join")))))

(deftest a-used-port
  (nodes/with-folder
    (fn [folder]
      (let [[port] (clusters/server-ports 1)
            used   (fn [number pattern]
                     (with-open [_ (ServerSocket. (int number) 1 (InetAddress/getByName "127.0.0.1"))]
                       (is (re-find pattern (str (refusal (nodes/variables folder [port] port)))))))]
        (used port (re-pattern (str "port " port)))
        (used (+ 10000 (long port)) (re-pattern (str (+ 10000 (long port)))))))))

(deftest a-locked-directory
  (nodes/with-folder
    (fn [folder]
      (let [[port other] (clusters/server-ports 2)
            [server]     (nodes/start (nodes/variables folder [port] port))
            sentence     (refusal (assoc (nodes/variables folder [other] other) "DATA_DIR" (str folder "/" port)))]
        (is (re-find #"use|lock" (str sentence)))
        (is (http/ready? server) "the one that holds it serves on")))))
