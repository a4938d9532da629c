(ns bench.store.process
  "Starts a `bench.store.worker`, and observes its memory and files from outside. Needs Linux."
  (:require [bench.harness :as harness]
            [bench.runs :as runs]
            [clojure.edn :as edn]
            [clojure.java.io :as io]
            [clojure.java.shell :as shell])
  (:import (java.io File)
           (java.nio.file Files)))

(set! *warn-on-reflection* true)

(def baseline "0.3.0")

(def ^:private answer-seconds 7200)

(defn send! [worker request]
  (harness/send! worker (pr-str request)))

(defn answer! [worker]
  (edn/read-string (harness/line! worker answer-seconds)))

(defn ask! [worker request]
  (send! worker request)
  (answer! worker))

(defn open!
  "Returns a worker that has answered a linearizable read. Its `:startup` says how long that took."
  [system dir & {:keys [heap config], :or {heap "128m"}}]
  (let [variable #(System/getenv (str (if (= baseline system) "BASELINE_" "QUORATE_") %))
        began    (System/nanoTime)
        worker   (harness/spawn! system [(str (io/file (System/getProperty "java.home") "bin" "java"))
                                         (str "-Xms" heap) (str "-Xmx" heap) "-XX:+AlwaysPreTouch"
                                         "-Xlog:disable" "-Xlog:all=warning:stderr" "-Dclojure.main.report=stderr"
                                         (str "-Dquorate.library=" (variable "LIBRARY"))
                                         "-cp" (str (variable "CLASSPATH") ":benches/clojure")
                                         "clojure.main" "-m" "bench.store.worker"])
        opened   (ask! worker {:op :open, :dir (str dir)
                               :config (cond-> config (= "fjall" system) (assoc :storage :fjall))})
        seconds  (/ (- (System/nanoTime) began) 1e9)]
    (runs/check-storage! system dir)
    (assoc worker :dir dir, :startup {:open-s (:seconds opened), :process-s seconds})))

(defn kill! [{:keys [^Process process]}]
  (.waitFor (.destroyForcibly process)))

(defn- sh! [& words]
  (let [{:keys [exit err]} (apply shell/sh (map str words))]
    (when-not (zero? exit)
      (throw (ex-info (str (first words) " failed: " err) {})))))

(defn copy!
  "Syncs the copy, so that its writeback does not slow the next measurement."
  [from to]
  (sh! "cp" "-a" from to)
  (sh! "sync" "-f" to))

(defn- proc-file ^File [{:keys [^Process process]} name]
  (io/file "/proc" (str (.pid process)) name))

(defn- stopped? [worker]
  (every? #(try (re-find #"State:\s+T" (Files/readString (.toPath (io/file % "status"))))
                ;; The thread has just exited; look again.
                (catch java.io.IOException _ false))
          (.listFiles (proc-file worker "task"))))

(defn copy-stopped!
  "Copies the files that SIGKILL would leave now, but lets the process continue."
  [{:keys [^Process process dir] :as worker} to]
  (sh! "kill" "-STOP" (.pid process))
  (while (not (stopped? worker))
    (Thread/sleep 10))
  (copy! dir to)
  (sh! "kill" "-CONT" (.pid process)))

(defn memory [worker]
  (let [status (Files/readString (.toPath (proc-file worker "status")))
        mib    #(quot (parse-long (second (re-find % status))) 1024)]
    {:rss-mib (mib #"VmRSS:\s+(\d+)"), :peak-mib (mib #"VmHWM:\s+(\d+)")}))

(defn disk-mib
  "The length of all files in `folders` of the worker's data directory."
  [{:keys [dir]} folders]
  (/ (reduce + (for [folder folders, ^File file (file-seq (io/file dir folder))] (.length file))) 1048576.0))
