(ns bench.process
  "Starts, questions and observes every process of a benchmark. A process ends with its `bench.harness/scoped`."
  (:require [bench.harness :as harness]
            [clojure.edn :as edn]
            [clojure.java.io :as io]
            [clojure.string :as str])
  (:import (java.io BufferedReader File IOException Writer)
           (java.lang ProcessHandle)
           (java.nio.file Files)
           (java.time Duration)
           (java.util List)
           (java.util.concurrent ArrayBlockingQueue TimeUnit)))

(set! *warn-on-reflection* true)

(def heap "JVM options for a process under load." ["-Xms1g" "-Xmx1g" "-XX:+AlwaysPreTouch"])

(def ^:private ^:const lines-max "Unread lines of a process before it blocks." 1024)

(def ^:dynamic *answer-seconds* "The time limit for a process to answer or to end." 600)

(defn kill!
  "Sends SIGKILL to a process and its descendants, and waits for its end."
  [{:keys [^Process process]}]
  (run! #(.destroyForcibly ^ProcessHandle %) (.toList (.descendants process)))
  (.waitFor (.destroyForcibly process)))

(defn- read-lines! [^Process process ^ArrayBlockingQueue lines]
  (with-open [^BufferedReader out (io/reader (.getInputStream process))]
    ;; Killing a process closes its stream.
    (try (run! #(.put lines %) (line-seq out))
         (catch IOException _ nil)))
  (.put lines ::end))

(defn start!
  "Starts `command`, a sequence of words. Its stderr goes to a file, whose end is shown on a failure. Options:

  - `:environment`, added to this process's own, or replacing it if `:isolated?`
  - `:directory`, the working directory
  - `:server?`, to send its stdout to that file too"
  [name command & {:keys [environment isolated? directory server?]}]
  (let [log     (File/createTempFile "process" ".log" (harness/lasting-directory "logs"))
        builder (doto (ProcessBuilder. ^List (mapv str command)) (.directory (some-> directory io/file)))
        lines   (ArrayBlockingQueue. lines-max)]
    (when isolated? (.clear (.environment builder)))
    (.putAll (.environment builder) (update-vals (or environment {}) str))
    (if server? (-> builder (.redirectErrorStream true) (.redirectOutput log)) (.redirectError builder log))
    (let [process (.start builder)
          started {:name name, :process process, :in (io/writer (.getOutputStream process)), :lines lines, :log log}]
      (harness/defer! #(kill! started))
      (doto (Thread. #(read-lines! process lines) (str "lines of " name)) (.setDaemon true) .start)
      started)))

(defn fail!
  "Throws, with `problem` and the last lines that the process logged."
  [{:keys [name log]} problem]
  (let [logged (take-last 25 (str/split-lines (slurp log)))]
    (throw (ex-info (str/join "\n  " (cons (str "The process " name " " problem) logged)) {}))))

(defn check-alive! [{:keys [^Process process] :as started}]
  (when-not (.isAlive process)
    (fail! started (str "exited with status " (.exitValue process) "."))))

(defn stop!
  "Closes the stdin of all `processes`, and waits for their end. Throws unless each exits with status 0."
  [processes]
  (run! #(.close ^Writer (:in %)) processes)
  (doseq [{:keys [^Process process] :as started} processes]
    (cond (not (.waitFor process *answer-seconds* TimeUnit/SECONDS)) (fail! started "did not end.")
          (not (zero? (.exitValue process)))                         (check-alive! started))))

(defn execute!
  "Runs `command` to its end; the options are those of [[start!]]. Throws if it fails."
  [command & {:as options}]
  (stop! [(start! (first command) command (assoc options :server? true))]))

(defn installed? [program]
  (some #(.canExecute (io/file % program)) (str/split (System/getenv "PATH") #":")))

;; --------------------------------------------------------------------------------------------------------- JVMs

(defn java
  "The command for a JVM like this one, with additional `options`. The main class is to be appended."
  [options & {:keys [classpath library]}]
  (-> [(io/file (System/getProperty "java.home") "bin" "java") "--enable-native-access=ALL-UNNAMED"
       ;; The JVM would write its own warnings to stdout, among the answers.
       "-Xlog:disable" "-Xlog:all=warning:stderr" "-Dclojure.main.report=stderr"
       (str "-Dquorate.library=" (or library (System/getProperty "quorate.library")))]
      (into options)
      (conj "-cp" (or classpath (System/getProperty "java.class.path")))))

(def ^:private compiled
  "A class path on which a namespace is compiled. Otherwise its JVMs would still be compiling while they are measured."
  (memoize
   (fn [namespace]
     (let [dir       (harness/lasting-directory namespace)
           classpath (str dir File/pathSeparator (System/getProperty "java.class.path"))]
       (execute! (conj (java [(str "-Dclojure.compile.path=" dir) "-XX:TieredStopAtLevel=1"] :classpath classpath)
                       "clojure.main" "-e" (str "(compile '" namespace ")")))
       classpath))))

(defn clojure
  "The command that runs the -main of `namespace` in a JVM with `options`. Throws if it does not compile."
  [options namespace]
  (conj (java options :classpath (compiled namespace)) "clojure.main" "-m" namespace))

;; ---------------------------------------------------------------------------------------------------- questions

(defn line!
  "The next line that a process prints. Throws if it ends or hangs."
  ^String [{:keys [^ArrayBlockingQueue lines] :as started}]
  (let [line (.poll lines *answer-seconds* TimeUnit/SECONDS)]
    (cond (nil? line)    (fail! started (str "did not answer within " *answer-seconds* " s."))
          (= ::end line) (fail! started "ended.")
          :else          line)))

(defn send!
  "Sends a line of text, or any other value as EDN."
  [{:keys [^Writer in] :as started} question]
  (try (doto in (.write (if (string? question) (str question "\n") (prn-str question))) .flush)
       (catch IOException _ (fail! started "ended."))))

(defn answer!
  "The next EDN answer of a process. Throws if that is `{:failed message}`, or like [[line!]]."
  [started]
  (let [answer (edn/read-string (line! started))]
    (if-let [message (:failed answer)]
      (fail! started (str "failed: " message))
      answer)))

(defn ask! [started question]
  (send! started question)
  (answer! started))

(defn answering!
  "The other side of [[ask!]]: prints `(answer question)` for each line of stdin, until that ends."
  [answer]
  (doseq [line (line-seq (BufferedReader. *in*))]
    (prn (try (answer (edn/read-string line))
              (catch Throwable t
                (.printStackTrace t)
                {:failed (str t)})))))

;; ---------------------------------------------------------------------------------------------------- resources

(defn- handle ^ProcessHandle [started]
  (if (= :self started) (ProcessHandle/current) (.toHandle ^Process (:process started))))

(defn pid [started]
  (.pid (handle started)))

(defn cpu-us
  "The CPU time so far of a process, or of `:self`."
  [started]
  (/ (.toNanos ^Duration (.get (.totalCpuDuration (.info (handle started))))) 1e3))

(defn memory
  "The resident memory of a process, or of `:self`: now, at its peak, and now without mapped files."
  [started]
  (let [status (Files/readString (.toPath (io/file "/proc" (str (pid started)) "status")))
        mib    #(quot (parse-long (second (re-find % status))) 1024)]
    {:memory_mib (mib #"VmRSS:\s+(\d+)"), :most_mib (mib #"VmHWM:\s+(\d+)")
     :anonymous_mib (mib #"RssAnon:\s+(\d+)")}))

(defn threads
  "For each thread of a process, the contents of its `files` in /proc. Leaves out threads that end meanwhile."
  [started files]
  (keep (fn [task]
          (try (mapv #(str/trim (Files/readString (.toPath (io/file task %)))) files)
               (catch IOException _ nil)))
        (.listFiles (io/file "/proc" (str (pid started)) "task"))))
