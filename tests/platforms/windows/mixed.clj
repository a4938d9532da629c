(ns windows.mixed
  "Runs on Linux, and starts Windows JVMs. `run.sh` says how, and limits the time."
  (:require [clojure.java.io :as io]
            [clojure.string :as str]
            [quorate.kv :as kv]
            [quorate.queues :as queues]
            [quorate.test :as qt])
  (:import (java.io File)
           (java.net InetAddress ServerSocket)
           (java.nio.file Files)
           (java.nio.file.attribute FileAttribute)
           (java.util List)))

(set! *warn-on-reflection* true)

(defn- start-on-windows
  "Returns the process, and the file with its output."
  [& arguments]
  (let [output  (File/createTempFile "windows" ".log")
        command (list* (System/getProperty "windows.java") "-cp" (System/getProperty "windows.classpath") arguments)]
    {:output  output
     :process (-> (ProcessBuilder. ^List (mapv str command))
                  (.redirectErrorStream true)
                  (.redirectOutput output)
                  .start)}))

(defn- exit-status [{:keys [^Process process]}]
  (.waitFor process))

(defn- kill! [{:keys [^Process process]}]
  (.waitFor (.destroyForcibly process)))

(defn- warnings [{:keys [output]}]
  (count (re-seq #"for development only" (slurp output))))

(defn- client []
  (with-open [^java.io.Closeable cluster (qt/cluster 3 {:default-command-timeout 300000})]
    (let [store (qt/node cluster "a")]
      (kv/put!! store :greeting "grüß dich")
      (queues/put!! (queues/queue store :mail) {:to "ada"})
      ;; By name, which on Windows means ::1 first.
      (let [servers (map #(str/replace % "127.0.0.1" "localhost") (qt/client-addresses cluster))
            client  (apply start-on-windows "clojure.main" "-m" "windows.client" servers)]
        (assert (zero? (exit-status client)) (slurp (:output client)))
        (assert (zero? (warnings client)))
        (assert (= ["grüß dich" {:to "ada"}] (:value (kv/get!! store :reply))))))))

(defn- free-ports [n]
  (let [sockets (vec (repeatedly n #(ServerSocket. 0 1 (InetAddress/getLoopbackAddress))))]
    (mapv (fn [^ServerSocket socket] (with-open [socket socket] (.getLocalPort socket))) sockets)))

(defn- new-folder []
  (str (Files/createTempDirectory "data" (make-array FileAttribute 0))))

(defn- await-output [{:keys [^Process process output]} text]
  (while (not (str/includes? (slurp output) text))
    (assert (.isAlive process) (slurp output))
    (Thread/sleep 100)))

(defn- value-of
  "Every tenth is large enough for a file of its own."
  [n]
  (.repeat (str n "é") (if (zero? (mod n 10)) 50000 100)))

(defn- cli! [port & arguments]
  (let [command (apply start-on-windows "quorate.cli.Main" (concat arguments ["--server" (str "127.0.0.1:" port)]))]
    (assert (zero? (exit-status command)) (slurp (:output command)))))

(defn- exported-lines [port]
  (let [file (io/file (new-folder) "keys.jsonl")]
    (cli! port "export" "--keys" "edn" "--output" (str "Z:" file))
    (count (remove #(str/includes? % "quorate_export") (str/split-lines (slurp file))))))

(defn- server [storage]
  (let [[http raft clients] (free-ports 3)
        folder              (str "Z:" (new-folder))
        serve               #(start-on-windows "quorate.cli.Main" "serve" "--port" http "--raft-port" raft
                                               "--client-port" clients "--data-dir" folder "--storage" storage)]
    (dotimes [round 3]
      (let [server (serve)]
        (try
          (await-output server "Quorate serves")
          (with-open [^java.io.Closeable store (kv/connect {:servers                 [(str "127.0.0.1:" clients)]
                                                            :connect-timeout-ms      300000
                                                            :default-command-timeout 300000})]
            (dotimes [n (* 30 round)]
              (assert (= (value-of n) (:value (kv/get!! store n)))))
            (doseq [n (range (* 30 round) (* 30 (inc round)))]
              (kv/put!! store n (value-of n))
              ;; Moves the writes from the log into the storage engine.
              (when (= 45 n)
                (cli! http "compact"))))
          (when (zero? round)
            (assert (= 30 (exported-lines http)))
            (let [second-server (serve)]
              (assert (pos? (exit-status second-server)))
              (assert (str/includes? (slurp (:output second-server)) "in use") (slurp (:output second-server)))))
          (assert (= 1 (warnings server)))
          ;; The log would hide a storage engine that has lost its data.
          (assert (not (re-find #"SEVERE|ERROR|set aside" (slurp (:output server)))))
          (finally
            (kill! server)
            (println (slurp (:output server)))))))))

(defn- partition-logs
  "The contents of the second partition's log files."
  [folder]
  (into {} (for [^File file (file-seq (io/file folder "group-partition-2"))
                 :when (str/ends-with? (.getName file) ".raftlog")]
             [file (Files/readAllBytes (.toPath file))])))

(defn- recovery
  "Undoes the unsynced writes to a partition's log, as a power cut might, so that only the shared WAL has the keys."
  []
  (let [folder (new-folder)
        signal (io/file (new-folder) "write")
        node   (start-on-windows "clojure.main" "-m" "windows.partitioned" (str "Z:" folder) (str "Z:" signal))
        logs   (try
                 (await-output node "The store is split.")
                 (let [logs (partition-logs folder)]
                   (spit signal "")
                   (await-output node "The keys are written.")
                   logs)
                 (finally
                   (kill! node)))]
    (assert (seq logs))
    (doseq [[file contents] logs]
      (io/copy contents file))
    (with-open [^java.io.Closeable store (kv/open {:this-server "a", :servers ["a"], :log-directory folder
                                                   :default-command-timeout 300000})]
      (doseq [n (range 10 60)]
        (assert (= (str n) (:value (kv/get!! store n))))))))

(defn -main [test & arguments]
  (apply ({"client" client, "server" server, "recovery" recovery} test) arguments)
  (shutdown-agents))
