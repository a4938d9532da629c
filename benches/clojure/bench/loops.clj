(ns bench.loops
  "Closed loops for blocking and for asynchronous operations. Each throws the first failure of an operation."
  (:require [bench.harness :as harness]
            [bench.process :as process])
  (:import (java.util.concurrent CompletableFuture CountDownLatch Semaphore TimeUnit)
           (java.util.concurrent.atomic LongAdder)
           (java.util.function BiConsumer)))

(set! *warn-on-reflection* true)

(defn- observe
  "Calls `(launch! i step! end!)` for each of `n` loops. A loop calls `step!` after each operation, goes on while that
  returns true, and then calls `end!` with its failure or nil. Returns the `:ops_per_s`, `:cpu-us` and the `:counts` of
  each loop for `ms` in which all were running, and the `:total` of operations, including ramp-up."
  [n ramp-up-ms ms launch!]
  (let [counters (vec (repeatedly n #(LongAdder.)))
        ended    (CountDownLatch. n)
        running  (atom true)
        failure  (atom nil)
        counts   (fn [] (mapv #(.sum ^LongAdder %) counters))
        sample   (fn [ms] (Thread/sleep (long ms)) (into [(System/nanoTime) (process/cpu-us :self)] (counts)))]
    (doseq [[i ^LongAdder counter] (map-indexed vector counters)]
      (launch! i #(do (.increment counter) @running) #(do (compare-and-set! failure nil %) (.countDown ended))))
    (let [before                 (sample ramp-up-ms)
          [nanos cpu-us & grown] (mapv - (sample ms) before)]
      (reset! running false)
      (when-not (.await ended 3 TimeUnit/MINUTES)
        (throw (ex-info (str (.getCount ended) " operations never returned.") {} @failure)))
      (some-> @failure throw)
      {:ops_per_s (/ (* 1e9 (reduce + grown)) nanos), :cpu-us cpu-us, :counts (vec grown)
       :total (reduce + (counts))})))

(defn blocking
  "Runs each of `operations`, functions without arguments, repeatedly on a thread of its own. See [[observe]]."
  [operations ms]
  (let [operations (vec operations)]
    (observe (count operations) 400 ms
             (fn [i step! end!]
               (let [operation (operations i)]
                 (.start (Thread. #(end! (try (while (do (operation) (step!)))
                                              (catch Throwable t t))))))))))

(defn pipelined
  "Keeps `n` operations in flight: `(start i)` returns a CompletableFuture, whose completion starts the next. Every
  result must be `valid?`. See [[observe]]."
  [{:keys [start valid?], :or {valid? any?}} n ms]
  (observe n 300 ms
           (fn [i step! end!]
             (.whenComplete ^CompletableFuture (start i)
                            (reify BiConsumer
                              (accept [this result thrown]
                                (try
                                  (some-> thrown throw)
                                  (when-not (valid? result)
                                    (throw (ex-info (str "Unexpected result: " result) {})))
                                  (if (step!) (.whenComplete ^CompletableFuture (start i) this) (end! nil))
                                  (catch Throwable t (end! t)))))))))

(defn fill!
  "Calls `(write! i)`, which returns a CompletableFuture, for each i below `total`, `n` at a time. Returns the seconds."
  [total n write!]
  (let [room    (Semaphore. n)
        failure (atom nil)
        ended   (reify BiConsumer
                  (accept [_ _ thrown]
                    (when thrown (compare-and-set! failure nil thrown))
                    (.release room)))]
    (harness/seconds (fn []
                       (dotimes [i total]
                         (.acquire room)
                         (.whenComplete ^CompletableFuture (write! i) ended))
                       (.acquire room n)
                       (some-> @failure throw)))))
