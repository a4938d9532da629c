(ns bench.harness
  "Shared by the benchmarks: rows of figures as JSON lines, latencies, command lines, and helper processes. These get questions on
  stdin and answer on stdout, one line of EDN each, and end with the benchmark.

  Rows go to `target/bench/PART.jsonl`; `quorate-bench report` makes tables of them."
  (:require [clojure.edn :as edn]
            [clojure.java.io :as io]
            [clojure.string :as str]
            [quorate.ring.json :as json])
  (:import (java.io BufferedReader File Writer)
           (java.lang ProcessBuilder$Redirect)
           (java.net InetAddress ServerSocket)
           (java.nio.file Files Path)
           (java.nio.file.attribute FileAttribute)
           (java.util.concurrent ArrayBlockingQueue TimeUnit)
           (org.HdrHistogram Histogram)))

(set! *warn-on-reflection* true)

;; -------------------------------------------------------------------------------------------------------- rows

(def ^:dynamic *out-file*
  "The file for rows; nil for the part's file in target/bench."
  nil)

(defn rows-file
  "The file for rows of `part`."
  ^File [part]
  (or *out-file* (io/file "target" "bench" (str part ".jsonl"))))

(defn begin!
  "Deletes the rows of `part`."
  [part]
  (io/make-parents (rows-file part))
  (spit (rows-file part) ""))

(defn row!
  "Appends `row`, a map, to the rows of `part`."
  [part row]
  (spit (rows-file part) (str (json/write (assoc row :part part)) "\n") :append true))

(defn rounded
  "`x` with one decimal."
  [x]
  (/ (Math/round (* 10.0 (double x))) 10.0))

(defn histogram
  "A histogram of latencies in nanoseconds, up to a minute, with three digits of precision."
  ^Histogram []
  (Histogram. 60000000000 3))

(defn latencies
  "The percentiles of `h`, converted to microseconds, under a row's keys."
  [^Histogram h]
  (let [at #(rounded (/ (.getValueAtPercentile h %) 1000.0))]
    {:p50_us (at 50.0), :p99_us (at 99.0), :p999_us (at 99.9), :max_us (rounded (/ (.getMaxValue h) 1000.0))}))

(defn load-average
  "The load average of the last minute; nil if the system has none."
  []
  (let [load (.getSystemLoadAverage (java.lang.management.ManagementFactory/getOperatingSystemMXBean))]
    (when-not (neg? load) load)))

(defn processor-times
  "The first eight counters of /proc/stat, of which the last is *steal* (proc_stat(5)), for [[stolen]]; nil without that file."
  []
  (let [file (io/file "/proc/stat")]
    (when (.exists file)
      (mapv parse-long (take 8 (re-seq #"\d+" (Files/readString (.toPath file))))))))

(defn stolen
  "The share of the processors' time since the [[processor-times]] `before` that the host of a virtual machine took, 0 to 1; nil if it is not known."
  [before]
  (when before
    (let [spent (mapv - (processor-times) before)]
      (/ (Math/rint (/ (* 100.0 (double (peek spent))) (max 1.0 (double (reduce + spent))))) 100.0))))

;; ------------------------------------------------------------------------------------------------ command line

(defn- usage! [known said]
  (binding [*out* *err*]
    (println said)
    (println "Options:" (str/join " " (map (fn [[k v]] (if (true? v) (str "[" k "]") (str "[" k " VALUE]"))) (sort known)))))
  (System/exit 2))

(defn options
  "`args` as a map by option, e.g. `{\"--quick\" true}`. `known` maps each option to true if it takes no value, or else to a function
  that parses the value. On an error, prints it with the usage and exits with status 2."
  [known args]
  (loop [[option & more] args, found {}]
    (let [read-it (get known option)]
      (cond
        (nil? option)   found
        (nil? read-it)  (usage! known (str option " is not understood."))
        (true? read-it) (recur more (assoc found option true))
        (empty? more)   (usage! known (str option " needs a value."))
        :else           (recur (rest more)
                               (assoc found option (try (read-it (first more))
                                                        (catch Exception _
                                                          (usage! known (str "Invalid value for " option ": " (first more)))))))))))

(defn number
  "Parses a positive whole number."
  [text]
  (let [n (Long/parseLong text)]
    (when-not (pos? n) (throw (IllegalArgumentException. ^String text)))
    n))

(defn numbers
  "Parses positive whole numbers separated by commas."
  [text]
  (mapv number (str/split text #",")))

;; ------------------------------------------------------------------------------------------------------- places

(defn free-addresses
  "`n` loopback addresses with free ports."
  [n]
  (let [sockets (vec (repeatedly n #(ServerSocket. 0 1 (InetAddress/getLoopbackAddress))))]
    (try
      (mapv #(str "127.0.0.1:" (.getLocalPort ^ServerSocket %)) sockets)
      (finally
        (run! #(.close ^ServerSocket %) sockets)))))

(defn delete-tree!
  "Removes `file`, a file or directory."
  [^File file]
  (run! delete-tree! (.listFiles file))
  (.delete file))

(defn temporary-directory
  "A new directory below target/, so on the same disk as the build."
  ^File []
  (let [parent (io/file "target" "bench" "tmp")]
    (.mkdirs parent)
    (.toFile (Files/createTempDirectory (.toPath parent) "run-" (make-array FileAttribute 0)))))

;; --------------------------------------------------------------------------------------------------- processes

(def ^:private ^:const lines-max "Unread lines of a process before it blocks." 1024)

(defrecord Member [name ^Process process ^Writer in ^ArrayBlockingQueue lines])

(defn- read-lines! [^BufferedReader out ^ArrayBlockingQueue lines]
  (doto (Thread. (fn []
                   (loop []
                     (if-let [line (try (.readLine out) (catch java.io.IOException _ nil))]
                       (do (.put lines line) (recur))
                       (.put lines ::end))))
                 "bench-lines")
    (.setDaemon true)
    (.start)))

(defn spawn!
  "Starts `command`, a list of words, as the process `name`. Its stderr is shown."
  [name command]
  (let [process (-> (ProcessBuilder. ^java.util.List command)
                    (.redirectError ProcessBuilder$Redirect/INHERIT)
                    (.start))
        lines   (ArrayBlockingQueue. lines-max)]
    (read-lines! (io/reader (.getInputStream process)) lines)
    (->Member name process (io/writer (.getOutputStream process)) lines)))

(defn- java
  "The command for a JVM like this one, with additional `options` and with `before` at the front of its class path."
  [options before]
  (let [said (into {} (System/getProperties))
        kept (for [k ["quorate.library" "java.util.logging.config.file" "clojure.tools.logging.factory"], :when (get said k)]
               (str "-D" k "=" (get said k)))]
    (vec (concat [(str (io/file (get said "java.home") "bin" "java"))]
                 kept
                 (when (<= 22 (.feature (Runtime/version))) ["--enable-native-access=ALL-UNNAMED"])
                 options
                 ["-cp" (str before File/pathSeparator (get said "java.class.path")) "clojure.main"]))))

(def ^:private compiled
  "The directory with the compiled classes of a namespace and its dependencies, with core.async, which a node loads when it starts.
  Without it, three JVMs on two cores spend most of a minute compiling, and go on while they are measured."
  (memoize
   (fn [namespace]
     (let [dir     (.getAbsoluteFile (temporary-directory))
           _       (.addShutdownHook (Runtime/getRuntime) (Thread. #(delete-tree! dir)))
           async   (when (io/resource "clojure/core/async.clj") " clojure.core.async")
           command (conj (java [(str "-Dclojure.compile.path=" dir)] dir) "-e" (str "(run! compile '[" namespace async "])"))
           process (-> (ProcessBuilder. ^java.util.List command)
                       (.redirectOutput ProcessBuilder$Redirect/DISCARD)
                       (.redirectError ProcessBuilder$Redirect/INHERIT)
                       (.start))]
       (when-not (zero? (.waitFor process))
         (throw (ex-info (str namespace " could not be compiled. The messages above say why.") {})))
       dir))))

(defn java-command
  "The command for a JVM like this one, with additional `options`, that runs the -main of `namespace`. Throws if it does not compile."
  [options namespace]
  (conj (java options (compiled namespace)) "-m" namespace))

(defn line!
  "The next line of `member`. Throws after `seconds` without one, or if the process has ended."
  ^String [{:keys [name ^ArrayBlockingQueue lines]} seconds]
  (let [line (.poll lines (long seconds) TimeUnit/SECONDS)]
    (cond
      (nil? line)             (throw (ex-info (str "The process " name " did not answer within " seconds " s.") {}))
      (identical? ::end line) (throw (ex-info (str "The process " name " ended.") {}))
      :else                   line)))

(defn send!
  "Sends `line` to `member`."
  [{:keys [^Writer in]} line]
  (.write in (str line "\n"))
  (.flush in))

(defn ask!
  "Sends the EDN `question` to `member` and returns its answer. Throws if that is `{:failed message}`, or as [[line!]]."
  [member question seconds]
  (send! member (pr-str question))
  (let [answer (edn/read-string (line! member seconds))]
    (when (and (map? answer) (:failed answer))
      (throw (ex-info (str "The process " (:name member) " failed: " (:failed answer)) {})))
    answer))

(defn end!
  "Closes the stdin of `member`, which makes it exit; kills it after 20 s. True if its exit status is 0."
  [{:keys [^Process process ^Writer in]}]
  (try (.close in)
       (catch java.io.IOException _ nil))   ; it has ended already; the exit status tells how
  (if (.waitFor process 20 TimeUnit/SECONDS)
    (zero? (.exitValue process))
    (do (.destroyForcibly process)
        (.waitFor process 5 TimeUnit/SECONDS)
        false)))

(defn answering!
  "Answers each EDN question on stdin, one a line, with the result of `(answer question)`, until stdin ends. An exception becomes the
  answer `{:failed message}`."
  [answer]
  (let [in  (BufferedReader. *in*)
        out *out*]
    (loop []
      (when-let [line (.readLine in)]
        (let [said (try (answer (edn/read-string line))
                        (catch Throwable t
                          (.printStackTrace t)
                          {:failed (str (.getName (class t)) ": " (ex-message t))}))]
          (binding [*out* out]
            (prn said)
            (flush)))
        (recur)))))

(defmacro with-members
  "Runs `body` with `members`, an atom of a vector of members, and ends all of them."
  [[members] & body]
  `(let [~members (atom [])]
     (try
       ~@body
       (finally
         (run! end! (deref ~members))))))
