(ns bench.data
  "Compares `quorate.data` with `quorate.kv` on one node with fsync, in one JVM. The runs are interleaved, so background
  load affects both alike.

      lein with-profile +bench run -m bench.data [--seconds 2] [--rounds 4] [--threads 64] [--entries 1000000]

  Prints:
  - the time of `@` on an atom, and on Clojure's own
  - `swap!` on as many atoms as threads, and `kv/put!!` on as many keys
  - `swap!` on one atom, and a read and a compare-and-set in a loop on one key
  - the time to open a map of many small entries"
  (:require [bench.harness :as harness]
            [bench.rates :as rates]
            [quorate.data :as d]
            [quorate.kv :as kv]
            [quorate.raft :as raft])
  (:import (java.util.concurrent CompletableFuture Semaphore)
           (java.util.function BiConsumer)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const reads "Reads of one measurement of `@`." 20000000)
(def ^:private ^:const writes-in-flight "Writes of 1,000 keys each." 16)

(defn- cas-inc!
  "Increments `k` like a program without `quorate.data`."
  [store k]
  (loop []
    (let [{:keys [value mod-revision]} (kv/get!! store k)]
      (when-not (:succeeded? (kv/put!! store k (inc (long value)) {:if-revision mod-revision}))
        (recur)))))

(defn- nanoseconds
  "The time that `@r` takes after JIT warm-up."
  [r]
  (let [once (fn []
               (let [started (System/nanoTime)]
                 (loop [i 0, sum 0]
                   (if (< i (long reads))
                     (recur (inc i) (+ sum (long @r)))
                     (do (when (neg? sum) (println sum))
                         (/ (- (System/nanoTime) started) (double reads)))))))]
    (once)
    (once)))

(defn- fill!
  "Puts `n` small entries below `[:large]`."
  [store n]
  (let [room  (Semaphore. (int writes-in-flight))
        ended (reify BiConsumer
                (accept [_ _ failure]
                  (when failure (println failure))
                  (.release room)))]
    (doseq [part (partition-all 1000 (range n))]
      (.acquire room)
      (.whenComplete ^CompletableFuture (kv/txn! store {:then (mapv (fn [i] [:put [:large i] i]) part)}
                                                 {:timeout-ms 60000})
                     ended))
    (.acquire room (int writes-in-flight))))

(defn- run-all! [store {:strs [--threads --entries] :as options}]
  (let [atoms (mapv #(d/atom store [:atom %] 0) (range --threads))
        one   (d/atom store :one 0)]
    (kv/put!! store :cas 0)
    (println (format "@ takes %.1f ns, Clojure's own %.1f ns" (nanoseconds one) (nanoseconds (atom 0))))
    (rates/compare! options
              (str "swap! on " --threads " atoms") (fn [i] (swap! (nth atoms i) inc))
              "kv/put!!" (fn [i] (kv/put!! store [:put i] 1)))
    (rates/compare! options
              (str "swap! on one atom, " --threads " threads") (fn [_] (swap! one inc))
              "read and compare-and-set" (fn [_] (cas-inc! store :cas)))
    (fill! store --entries)
    (let [started (System/nanoTime)
          m       (d/map store :large {:timeout-ms 60000})]
      (println (format "a map of %,d entries is open after %.1f s" (count @m) (/ (- (System/nanoTime) started) 1e9))))))

(defn -main
  "Runs all measurements on a new store."
  [& args]
  (let [known   (zipmap ["--seconds" "--rounds" "--threads" "--entries"] (repeat harness/number))
        options (merge {"--seconds" 2, "--rounds" 4, "--threads" 64, "--entries" 1000000} (harness/options known args))
        dir     (harness/temporary-directory)]
    (try
      (with-open [store (kv/open {:this-server "a", :servers ["a"], :log-directory dir, :log-level :error})]
        (raft/sync store {:timeout-ms 20000})
        (run-all! store options))
      (finally
        (harness/delete-tree! dir)))
    (shutdown-agents)))
