(ns bench.undo
  "Measures `quorate export --at` after a wrong delete: its time, and the memory of the server and of the command."
  (:require [bench.harness :as harness]
            [bench.process :as process]
            [bench.servers :as servers]
            [clojure.java.io :as io]
            [clojure.string :as str]
            [quorate.kv :as kv])
  (:import (java.io IOException)
           (java.lang AutoCloseable)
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

(defn- write! [store operations]
  (doseq [batch (partition-all 2000 operations)]
    (kv/txn!! store {:then (vec batch)} {:timeout-ms 120000})))

(defn- key-of [n]
  (str "prod/" (subs (str (+ 100000000 (long n))) 1)))

(defn- put-all! [store numbers ^String value]
  (let [octets (.getBytes value "UTF-8")]
    (write! store (for [n numbers] [:put (key-of n) octets]))))

(defn- lose-keys!
  "Leaves a snapshot of `n` keys, and a log that overwrites a tenth of them and deletes all.
  Returns a time just before the deletes."
  [server n size]
  (with-open [^AutoCloseable client (kv/connect {:servers [(:address server)]})]
    (let [store (kv/raw client)]
      (put-all! store (range n) (.repeat "a" size))
      (quorate! server "compact")
      (put-all! store (range 0 n 10) (.repeat "b" size))
      (let [before (Instant/now)]
        (Thread/sleep 10)
        (write! store (for [i (range n)] [:delete (key-of i)]))
        (quorate! server "compact")
        before))))

(defn- check-export! [file n changed]
  (let [found (with-open [in (io/reader file)]
                (frequencies (map #(str/includes? % "\"value\":\"b") (line-seq in))))]
    (when-not (= {true changed, false (- n changed)} found)
      (throw (ex-info (str "The export has other keys than the store had: " found) {})))))

(defn- undo! [system n size]
  (let [[server] (servers/start! :quorate :size 1, :jvm ["-Xmx128m"]
                                 :arguments ["--storage" system "--history-retention-ms" 86400000])
        file     (io/file (harness/temporary-directory) "keys.jsonl")
        before   ^Instant (lose-keys! server n size)]
    ;; The second export asks for another time, so that the state is rebuilt again.
    (doseq [[variant prefix exported at] [["100 keys" "prod/000000" 100 before]
                                          ["all keys" "prod/" n (.plusMillis before 1)]]
            :let [[idle cpu] ((juxt anonymous-mib process/cpu-us) server)
                  peaks      (promise)
                  seconds    (harness/seconds #(deliver peaks (quorate! server "export" prefix "--keys" "raw"
                                                                        "--at" at "--output" file)))
                  cpu        (/ (- (process/cpu-us server) cpu) 1e6)]]
      (check-export! file exported (count (range 0 exported 10)))
      (harness/row! {:system system, :variant (str variant " of " n), :bytes size, :seconds seconds
                     :more   (assoc @peaks :server_before_mib idle, :server_cpu_s (harness/rounded cpu))}))))

(defn measure! [{:keys [systems], sizes :keys, size :bytes}]
  (doseq [n sizes, system systems]
    (harness/attempt! (str system " with " n " keys") #(undo! system n size))))
