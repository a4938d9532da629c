(ns bench.clients.load
  "A closed loop for asynchronous clients: each completion starts the next operation. An operation is a function from
  a key's number to a CompletableFuture."
  (:require [bench.harness :as harness])
  (:import (java.util Arrays Random)
           (java.util.concurrent CompletableFuture CountDownLatch)
           (java.util.concurrent.atomic LongAdder)
           (java.util.function BiConsumer)))

(set! *warn-on-reflection* true)

(def payload (let [bytes (byte-array 128)] (.nextBytes (Random. 1) bytes) bytes))

(def key-names "One for each operation in flight." (mapv #(str "/k" %) (range 64)))

(def ^:private ramp-up-ms 300)

(defn payload? [^bytes value]
  (Arrays/equals value ^bytes payload))

(defn- chain! [{:keys [start valid?]} slot {:keys [^LongAdder counter ^CountDownLatch drained running failure]}]
  (.whenComplete ^CompletableFuture (start slot)
                 (reify BiConsumer
                   (accept [this result thrown]
                     (try
                       (some-> thrown throw)
                       (when-not (valid? result)
                         (throw (ex-info (str "Unexpected result: " result) {})))
                       (.increment counter)
                       (if @running
                         (.whenComplete ^CompletableFuture (start slot) this)
                         (.countDown drained))
                       (catch Throwable t
                         (reset! failure t)
                         (.countDown drained)))))))

(defn- measure
  "Operations per second over `ms`, and their `:total` including ramp-up. Throws if any operation fails."
  [workload n ms]
  (let [counter (LongAdder.)
        drained (CountDownLatch. n)
        run     {:counter counter, :drained drained, :running (atom true), :failure (atom nil)}
        sample  (fn [wait-ms] (Thread/sleep (long wait-ms)) [(.sum counter) (System/nanoTime)])]
    (dotimes [slot n]
      (chain! workload slot run))
    (let [before      (sample ramp-up-ms)
          [ops nanos] (mapv - (sample ms) before)]
      (reset! (:running run) false)
      (.await drained)
      (some-> @(:failure run) throw)
      {:rate (/ (* 1e9 ops) nanos), :total (.sum counter)})))

(defn serve!
  "Answers the driver until stdin ends. `(connect address)` returns the workloads of a client of that server alone,
  each as `{:start operation, :valid? predicate}`."
  [connect]
  (let [connected (memoize (fn [address]
                             (let [workloads (connect address)]
                               (run! deref (mapv (:start (:put workloads)) (range (count key-names))))
                               workloads)))]
    (harness/answering! (fn [{:keys [address workload n ms]}] (measure (workload (connected address)) n ms))))
  (.halt (Runtime/getRuntime) 0))
