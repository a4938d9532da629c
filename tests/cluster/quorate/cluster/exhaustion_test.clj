(ns quorate.cluster.exhaustion-test
  "A server survives a shortage of descriptors or memory, and exits if it can no longer serve."
  (:require [clojure.java.io :as io]
            [clojure.java.shell :as shell]
            [clojure.string :as str]
            [clojure.test :refer [deftest is]]
            [quorate.cluster.http :as http]
            [quorate.cluster.nodes :as nodes]
            [quorate.cluster.process :as process]
            [quorate.clusters :as clusters :refer [eventually]]
            [quorate.skips :as skips])
  (:import (java.net InetAddress Socket)))

(set! *warn-on-reflection* true)

(defn- with-server [variables f]
  (nodes/with-folder
    (fn [folder]
      (let [[port] (clusters/server-ports 1)]
        (f (first (nodes/start (merge (nodes/variables folder [port] port) variables))))))))

(deftest accepting-resumes-after-running-out-of-descriptors
  (if (.exists (io/file "/usr/bin/prlimit"))
    (with-server {}
      (fn [server]
        (let [pid     (str (.pid ^Process (:process server)))
              limit!  #(is (= 0 (:exit (shell/sh "prlimit" "--pid" pid (str "--nofile=" % ":")))))
              _       (limit! (+ 20 (count (.list (io/file "/proc" pid "fd")))))
              clients (vec (repeatedly 60 #(Socket. (InetAddress/getLoopbackAddress) (int (:port server)))))]
          (is (eventually #(str/includes? (process/err-text server) "Accept Failure")))
          (limit! 1024)
          (run! #(.close ^Socket %) clients)
          (is (= 200 (http/raw-status server "GET" "/_alive")) (process/report server)))))
    (skips/skip! "prlimit is not installed")))

(deftest large-uploads-fit-a-small-heap
  (with-server {"_JAVA_OPTIONS" "-Xmx128m", "COMMAND_TIMEOUT_MS" 15000}
    (fn [server]
      (let [value   (byte-array 7000000)
            upload  #(:status (http/put server "/large" value))
            results (mapv deref (vec (repeatedly 16 #(future (upload)))))]
        ;; A rejected client that is still sending after two seconds is disconnected.
        (is (every? #(contains? #{201 503 nil} %) results))
        (is (= 201 (upload)))
        (is (not (str/includes? (process/err-text server) "OutOfMemoryError")))))))

(deftest a-server-that-cannot-serve-exits-with-a-failure
  (doseq [part ["socket" "selector"]]
    (nodes/with-folder
      (fn [folder]
        (let [out    (io/file folder "out")
              flags  ["--port" (str (first (clusters/server-ports 1))) "--data-dir" (str folder "/data")]
              server {:process (process/program 'quorate.cluster.doomed (cons part flags) out)}]
          (try (is (= 1 (process/wait-exit server nodes/ready-seconds)) part)
               (is (str/includes? (slurp out) "can no longer serve"))
               (finally (process/kill-9 server))))))))
