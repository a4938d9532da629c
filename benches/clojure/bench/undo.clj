(ns bench.undo
  "Measures `quorate export --at` after a wrong delete: its time, and the memory of the server and of the command."
  (:require [bench.harness :as harness]
            [bench.process :as process]
            [bench.servers :as servers]
            [clojure.java.io :as io]
            [clojure.string :as str])
  (:import (java.io IOException)
           (java.nio.file Files)
           (java.time Instant)))

(set! *warn-on-reflection* true)

(def defaults {:keys [100000 1000000], :bytes 100, :systems ["sled" "fjall"]})

(def quick {:keys [10000]})

(defn- anonymous-mib
  "Resident memory without mapped files; 0 once the process has ended."
  [started]
  (let [status (try (Files/readString (.toPath (io/file "/proc" (str (process/pid started)) "status")))
                    (catch IOException _ ""))]
    (quot (long (or (some-> (re-find #"RssAnon:\s+(\d+)" status) second parse-long) 0)) 1024)))

(defn- quorate!
  "Runs a command against `server`, and returns the peak memory of both meanwhile."
  [server & words]
  (let [line    (concat (process/java ["-Xmx64m"]) ["quorate.cli.Main" "--server" (str "127.0.0.1:" (:http server))])
        command (process/start! (first words) (concat line words) :isolated? true)]
    (loop [peaks [0 0]]
      (if (.isAlive ^Process (:process command))
        (do (Thread/sleep 20)
            (recur (mapv max peaks (map anonymous-mib [server command]))))
        (do (process/stop! [command])
            (zipmap [:server_peak_mib :command_peak_mib] peaks))))))

(defn- write-keys! [file numbers value]
  (with-open [out (io/writer file)]
    (doseq [n numbers]
      (.write out (format "{\"key\":\"prod/%08d\",\"value\":\"%s\"}\n" n value))))
  file)

(defn- check-export! [file n changed]
  (let [found (with-open [in (io/reader file)]
                (frequencies (map #(str/includes? % "\"value\":\"b") (line-seq in))))]
    (when-not (= {true changed, false (- n changed)} found)
      (throw (ex-info (str "The export has other keys than the store had: " found) {})))))

(defn- undo!
  "The state is a snapshot of `n` keys, and a log that overwrites a tenth of them."
  [system n size]
  (let [[server]  (servers/start! :quorate :size 1, :jvm ["-Xmx128m"]
                                  :arguments ["--storage" system "--history-retention-ms" 86400000])
        directory (harness/temporary-directory)
        file      (io/file directory "keys.jsonl")
        changed   (range 0 n 10)]
    (quorate! server "import" (write-keys! file (range n) (.repeat "a" size)))
    (quorate! server "compact")
    (quorate! server "import" (write-keys! file changed (.repeat "b" size)))
    (let [before (Instant/now)]
      (quorate! server "delete" "--prefix" "prod/")
      (quorate! server "compact")
      ;; The second export asks for another time, so that the state is rebuilt again.
      (doseq [[variant prefix at] [["100 keys" "prod/000000" before] ["all keys" "prod/" (.plusMillis before 1)]]
              :let [idle    (anonymous-mib server)
                    peaks   (promise)
                    seconds (harness/seconds #(deliver peaks (quorate! server "export" prefix "--keys" "raw"
                                                                       "--at" at "--output" file)))]]
        (if (= "prod/" prefix) (check-export! file n (count changed)) (check-export! file 100 10))
        (harness/row! {:system system, :variant (str variant " of " n), :bytes size, :seconds seconds
                       :more (assoc @peaks :server_before_mib idle)})))))

(defn measure! [{:keys [systems], sizes :keys, size :bytes}]
  (doseq [n sizes, system systems]
    (harness/attempt! (str system " with " n " keys") #(undo! system n size))))
