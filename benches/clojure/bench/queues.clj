(ns bench.queues
  "Compares `quorate.queues` with `quorate.kv` on one node with fsync, in one JVM. The runs are interleaved, so
  background load affects both alike.

      lein with-profile +bench run -m bench.queues [--seconds 2] [--rounds 4] [--threads 64] [--entries 1000000]
      lein with-profile +bench run -m bench.queues --log 10000000

  The first prints:
  - `q/put!!` and `q/append!!`, and `kv/put!!`
  - `q/take!!`, then `q/take!!` and `q/done!!`, and `kv/put!!`
  - the throughput of a log reader

  The second appends that many entries to a log, then prints its size, the memory usage and the read throughput."
  (:require [bench.harness :as harness]
            [bench.rates :as rates]
            [quorate.kv :as kv]
            [quorate.queues :as q]
            [quorate.raft :as raft])
  (:import (java.io File)
           (java.nio.file Files Path)
           (java.util.concurrent CompletableFuture Semaphore)
           (java.util.function BiConsumer)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const in-flight "The maximum number of writes in flight while preloading." 8192)

(defn- fill!
  "Calls `(write! i)`, which returns a future, for each i below `n`."
  [n write!]
  (let [room  (Semaphore. (int in-flight))
        ended (reify BiConsumer
                (accept [_ _ failure]
                  (when failure (println failure))
                  (.release room)))]
    (dotimes [i n]
      (.acquire room)
      (.whenComplete ^CompletableFuture (write! i) ended))
    (.acquire room (int in-flight))))

(defn- read-all!
  "Prints how fast a new reader of `log` gets `n` entries."
  [log reader-name n]
  (with-open [reader (q/reader log reader-name)]
    (let [started (System/nanoTime)
          found   (reduce (fn [^long found _] (if (= (inc found) (long n)) (reduced n) (inc found))) 0 reader)
          seconds (/ (- (System/nanoTime) started) 1e9)]
      (println (format "a reader gets %,d entries, %,.0f/s" found (/ (long found) seconds))))))

(defn- memory
  "The memory of this process in MiB, and how much of that is the live heap."
  []
  (System/gc)
  (let [runtime (Runtime/getRuntime)
        status  (String. (Files/readAllBytes (Path/of "/proc/self/status" (into-array String []))))
        all     (parse-long (second (re-find #"VmRSS:\s+(\d+) kB" status)))]
    (format "%,d MiB of memory, of which %,d MiB are the live heap"
            (quot (long all) 1024) (quot (- (.totalMemory runtime) (.freeMemory runtime)) 1048576))))

(defn- disk
  "Bytes of all files in `dir`, in MiB."
  [dir]
  (quot (long (transduce (map #(.length ^File %)) + 0 (file-seq dir))) 1048576))

(defn- large-log! [store dir {:strs [--log]}]
  (let [log     (q/log store :large)
        started (System/nanoTime)]
    (fill! --log (fn [i] (q/append! log {:n i} {:timeout-ms 600000})))
    (println (format "%,d entries were appended, %,.0f/s; %,d MiB on disk"
                     --log (/ (long --log) (/ (- (System/nanoTime) started) 1e9)) (disk dir)))
    (println (memory))
    (with-open [end (q/reader log :end {:from :now})]
      (let [news (future (reduce (fn [^long n _] (if (= 10000 (inc n)) (reduced n) (inc n))) 0 end))]
        (read-all! log :start (min 1000000 (long --log)))
        (fill! 10000 (fn [i] (q/append! log {:n i} {:timeout-ms 60000})))
        (deref news)
        (println "a reader at the end got all that was appended meanwhile")))
    (println (memory))))

(defn- run-all! [store {:strs [--threads --entries] :as options}]
  (let [queue (q/queue store :queue)
        work  (q/queue store :work)
        log   (q/log store :log)
        many  (q/log store :many)
        put   (fn [i] (kv/put!! store [:put i] {:n 1}))]
    (rates/compare! options (str "q/put!!, " --threads " threads") (fn [_] (q/put!! queue {:n 1})) "kv/put!!" put)
    (rates/compare! options (str "q/append!!, " --threads " threads") (fn [_] (q/append!! log {:n 1})) "kv/put!!" put)
    (fill! --entries (fn [i] (q/put! work {:n i} {:timeout-ms 60000})))
    (println (format "%,d jobs are queued" (:count @work)))
    (rates/compare! options (str "q/take!!, " --threads " workers") (fn [_] (q/take!! work)) "kv/put!!" put)
    (rates/compare! options (str "take and done, " --threads " workers") (fn [_] (q/done!! (q/take!! work)))
                    "kv/put!!" put)
    (fill! --entries (fn [i] (q/append! many {:n i} {:timeout-ms 60000})))
    ;; Register the second reader now, because entries that all readers have consumed are trimmed.
    (.close (q/reader many :second))
    (run! #(read-all! many % --entries) [:first :second])))

(defn -main
  "Runs all measurements on a new store."
  [& args]
  (let [known   (zipmap ["--seconds" "--rounds" "--threads" "--entries" "--log"] (repeat harness/number))
        options (merge {"--seconds" 2, "--rounds" 4, "--threads" 64, "--entries" 1000000} (harness/options known args))
        dir     (harness/temporary-directory)]
    (try
      (with-open [store (kv/open {:this-server "a", :servers ["a"], :log-directory dir, :log-level :error})]
        (raft/sync store {:timeout-ms 20000})
        (if (get options "--log")
          (large-log! store dir options)
          (run-all! store options)))
      (finally
        (harness/delete-tree! dir)))
    (shutdown-agents)))
