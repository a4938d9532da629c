(ns bench.harness
  "Shared by the benchmarks: rows, latencies, ports, directories and cleanup. benches/README.md describes a row."
  (:require [clojure.java.io :as io]
            [clojure.stacktrace :as stacktrace]
            [clojure.walk :as walk]
            [quorate.ring.json :as json])
  (:import (java.io File IOException)
           (java.lang.management ManagementFactory)
           (java.net DatagramSocket InetAddress ServerSocket)
           (java.nio.file Files)
           (java.nio.file.attribute FileAttribute)
           (org.HdrHistogram Histogram)))

(set! *warn-on-reflection* true)

(def ^:private run "The `:part`, its `:file` of rows, the `:dir` for data, and whether anything `:failed?`." (atom nil))

;; ----------------------------------------------------------------------------------------------------- cleanup

(def ^:private cleanups (atom ()))

(defn defer!
  "Calls `f` at the end of the current [[attempt!]] or [[scoped]], or when the JVM exits."
  [f]
  (swap! cleanups conj f))

(defn- clean-up! [remaining]
  (locking cleanups
    (while (< remaining (count @cleanups))
      ((ffirst (swap-vals! cleanups pop))))))

(defn scoped
  "Returns `(f)`. Then kills the processes that it started, and deletes its directories."
  [f]
  (let [remaining (count @cleanups)]
    (try (f)
         (finally (clean-up! remaining)))))

(defn attempt!
  "Like [[scoped]], but a failure is only printed, and fails the benchmark at its end."
  [what f]
  (try (scoped f)
       (catch Throwable t
         (swap! run assoc :failed? true)
         (when-not (ex-data t) (stacktrace/print-cause-trace t))
         (println "FAILED:" (str what ":") (ex-message t)))))

(defn failed? []
  (:failed? @run))

(defn delete-tree!
  "Removes `file`, a file or directory."
  [^File file]
  (run! delete-tree! (.listFiles file))
  (.delete file))

(defn temporary-directory
  "A new directory on the disk that is measured, or in `parent`. It lasts as long as the current scope."
  (^File [] (temporary-directory (:dir @run)))
  (^File [parent]
   (let [parent (doto (.getAbsoluteFile (io/file parent)) .mkdirs)
         dir    (.toFile (Files/createTempDirectory (.toPath parent) "quorate-bench-" (make-array FileAttribute 0)))]
     (defer! #(delete-tree! dir))
     dir)))

(defn lasting-directory
  "A directory that lasts as long as the benchmark."
  ^File [name]
  (doto (io/file (:dir @run) name) .mkdirs))

;; -------------------------------------------------------------------------------------------------------- rows

(defn begin!
  "Starts the benchmark `part`, with its rows in the directory `out` and its data below `dir`."
  [part {:keys [out dir], :or {out "target/bench", dir "target/bench/tmp"}}]
  (.addShutdownHook (Runtime/getRuntime) (Thread. #(clean-up! 0)))
  (reset! run {:part part
               :dir  (temporary-directory dir)
               :file (doto (io/file out (str part ".jsonl")) io/make-parents)}))

(defn rounded
  "`x` with one decimal."
  [x]
  (/ (Math/round (* 10.0 (double x))) 10.0))

(defn row!
  "Appends `row`, a map, to the rows and prints it. Returns it."
  [row]
  (let [shorten #(if (or (float? %) (ratio? %)) (/ (Math/rint (* 1e4 (double %))) 1e4) %)
        line    (json/write (walk/postwalk shorten (assoc row :part (:part @run))))]
    (spit (:file @run) (str line "\n") :append true)
    (println line)
    row))

(defn turns
  "`[round item]` for each of `items` in each round. A different item goes first in each."
  [rounds items]
  (for [round (range rounds), item (take (count items) (drop round (cycle items)))]
    [(inc round) item]))

(defn seconds
  "The time that `(f)` takes."
  [f]
  (let [began (System/nanoTime)]
    (f)
    (/ (- (System/nanoTime) began) 1e9)))

(defn histogram
  "A histogram of latencies in nanoseconds, up to a minute, with three digits of precision."
  ^Histogram []
  (Histogram. 60000000000 3))

(defn latencies
  "The percentiles of `h`, converted to microseconds, under a row's keys."
  [^Histogram h]
  (let [at #(rounded (/ (.getValueAtPercentile h %) 1000.0))]
    {:p50_us (at 50.0), :p99_us (at 99.0), :p999_us (at 99.9), :max_us (rounded (/ (.getMaxValue h) 1000.0))}))

(defn- processor-times
  "The first eight counters of /proc/stat, of which the last is *steal* (proc_stat(5))."
  []
  (mapv parse-long (take 8 (re-seq #"\d+" (Files/readString (.toPath (io/file "/proc/stat")))))))

(defn with-noise
  "The row `(f)`, with the load average and the share of CPU time that the hypervisor took meanwhile."
  [f]
  (let [before (processor-times)
        row    (f)
        spent  (mapv - (processor-times) before)]
    (update row :more assoc
            :stolen (/ (peek spent) (max 1.0 (reduce + spent)))
            :load_average (.getSystemLoadAverage (ManagementFactory/getOperatingSystemMXBean)))))

;; ------------------------------------------------------------------------------------------- ports and waiting

(def ^:private port-turn (atom (rand-int 3000)))

(defn- free? [port]
  (try (with-open [_ (ServerSocket. port 1 (InetAddress/getLoopbackAddress))
                   _ (DatagramSocket. (int port) (InetAddress/getLoopbackAddress))]
         true)
       (catch IOException _ false)))

(defn free-port
  "A loopback port that is free for TCP and UDP. It lies below the kernel's ephemeral range, so no outgoing connection
  takes it by chance."
  []
  (or (first (filter free? (repeatedly 3000 #(+ 26000 (mod (swap! port-turn inc) 3000)))))
      (throw (ex-info "No port from 26000 to 28999 is free. Stop what listens on them." {}))))

(defn free-http-port
  "A free `PORT` for a Quorate server whose Raft port, 10,000 higher, is a [[free-port]]. Servers on one host must use
  that default, since they assume it for peers that have yet to start."
  []
  (or (first (filter free? (repeatedly 3000 #(- (free-port) 10000))))
      (throw (ex-info "No port from 16000 to 18999 is free. Stop what listens on them." {}))))

(defn free-addresses
  "A map from each of `names` to a loopback address with a free port."
  [names]
  (zipmap names (repeatedly #(str "127.0.0.1:" (free-port)))))

(defn wait-for
  "Polls `(f)` until it is truthy, and returns that. Throws after three minutes."
  [what f]
  (let [deadline (+ (System/nanoTime) 180000000000)]
    (loop []
      (or (f)
          (do (when (< deadline (System/nanoTime))
                (throw (ex-info (str "Gave up waiting for " what " after three minutes.") {})))
              (Thread/sleep 20)
              (recur))))))
