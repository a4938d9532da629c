(ns bench.java
  "Compares the throughput of `quorate.java` and the underlying Clojure API, for byte arrays on one server with fsync.
  The runs are interleaved, so background load affects both alike.

      QUORATE_PROFILE=release lein with-profile +bench run -m bench.java
          [--n 1,64,1024] [--seconds 2] [--rounds 5] [--bytes 128]

  Rows: `kv` puts keys into one store; `state` submits commands to a state machine that counts them. Each round runs
  each API for `--seconds`."
  (:require [bench.harness :as harness]
            [quorate.kv :as kv]
            [quorate.raft :as raft])
  (:import (java.io File)
           (java.util.concurrent CompletableFuture CountDownLatch TimeUnit)
           (java.util.concurrent.atomic AtomicLong)
           (java.util.function BiConsumer)
           (quorate.java Codec KvStore PutOption Quorate ReplicatedState ReplicatedState$Apply ReplicatedState$Step)))

(set! *warn-on-reflection* true)

(def ^:private ^:const keys-count "Keys that are written in turn." 1000)
(def ^:private warm-up-rounds "Rounds that are not counted." 2)

(defn- chain!
  "Calls `(op i)`, which returns a future, in a closed loop until `end-ns`."
  [op ^AtomicLong counted end-ns ^CountDownLatch ended]
  (let [next! (fn next! []
                (if (neg? (- (long end-ns) (System/nanoTime)))
                  (.countDown ended)
                  (.whenComplete ^CompletableFuture (op (.incrementAndGet counted))
                                 (reify BiConsumer
                                   (accept [_ _ failure]
                                     (if failure
                                       (do (.printStackTrace ^Throwable failure)
                                           (.countDown ended))
                                       (next!)))))))]
    (next!)))

(defn- rate
  "The throughput of `(op i)` per second, with `n` in flight for `seconds`."
  [n seconds op]
  (let [counted (AtomicLong.)
        ended   (CountDownLatch. n)
        start   (System/nanoTime)
        end     (+ start (* 1000000000 (long seconds)))]
    (dotimes [_ n]
      (chain! op counted end ended))
    (.await ended (+ 60 (long seconds)) TimeUnit/SECONDS)
    (/ (.get counted) (/ (- (System/nanoTime) start) 1e9))))

(defn- compare!
  "Prints the median rates of both, and the median of the rounds' ratios."
  [{:keys [ns seconds rounds]} row through-clojure through-java]
  (doseq [n ns]
    (let [found  (->> (range (+ (long rounds) (long warm-up-rounds)))
                      ;; Alternate which API goes first.
                      (mapv (fn [i]
                              (if (even? i)
                                (let [a (rate n seconds through-clojure)] [a (rate n seconds through-java)])
                                (let [b (rate n seconds through-java)] [(rate n seconds through-clojure) b]))))
                      (drop warm-up-rounds))
          median (fn [xs] (nth (sort xs) (quot (count xs) 2)))]
      (println (format "%-6s N %4d   Clojure %,9.0f/s   Java %,9.0f/s   Java/Clojure %.2f"
                       row n (median (map first found)) (median (map second found))
                       (median (map (fn [[a b]] (/ b a)) found))))
      (flush))))

(defn- kv! [options value ^File dir]
  (with-open [^KvStore store (-> (Quorate/kv "a") (.directory (.toPath dir)) (.open))]
    (let [clojure-store (kv/attach (last (raft/running)))
          names         (mapv #(str "key/" %) (range keys-count))
          none          (make-array PutOption 0)]
      (compare! options "kv"
                (fn [i] (kv/put! clojure-store (nth names (rem (long i) keys-count)) value))
                (fn [i] (.put store (nth names (rem (long i) keys-count)) value none))))))

(defn- state! [options value ^File dir]
  (with-open [node (raft/start {:this-server "a", :servers ["a"], :log-directory (File. dir "clojure")
                                :reducer (fn [state _ _] [(inc (long state)) state]), :initial-state 0})
              ^ReplicatedState state (-> (Quorate/state "a" 0 (reify ReplicatedState$Apply
                                                                (apply [_ state _]
                                                                  (ReplicatedState$Step. (inc (long state)) state))))
                                         (.codecs (Codec/bytes) (Codec/number))
                                         (.directory (.toPath (File. dir "java")))
                                         (.open))]
    (compare! options "state" (fn [_] (raft/submit node value)) (fn [_] (.submit state value)))))

(def ^:private known
  {"--n" harness/numbers, "--seconds" harness/number, "--rounds" harness/number, "--bytes" harness/number})

(defn -main
  "Measures both rows."
  [& args]
  (let [asked   (harness/options known args)
        options {:ns (get asked "--n" [1 64 1024]), :seconds (get asked "--seconds" 2)
                 :rounds (get asked "--rounds" 5)}
        value   (byte-array (get asked "--bytes" 128))]
    (doseq [measure! [kv! state!]]
      (let [dir (harness/temporary-directory)]
        (try
          (measure! options value dir)
          (finally
            (harness/delete-tree! dir)))))
    (shutdown-agents)))
