(ns quorate.ring.gathering-test
  "When the server holds writes back, and that each of them goes and is answered."
  (:require [clojure.test :refer [deftest is testing]])
  (:import (java.util.concurrent CompletableFuture ExecutionException Executor TimeUnit)
           (java.util.function Consumer Supplier)
           (quorate.http Gathering)))

(set! *warn-on-reflection* true)

(def ^:private at-once (reify Consumer (accept [_ all] (.run ^Runnable all))))

(defn- write! ^CompletableFuture [^Gathering gathering start]
  (.write gathering (reify Supplier (get [_] (start)))))

(defn- by-hand
  "`:write!` writes n times; `:started` has the futures of the writes that went; `:tick!` lets the time pass."
  []
  (let [started   (atom [])
        timers    (atom [])
        gathering (Gathering. at-once (reify Executor (execute [_ task] (swap! timers conj task))))]
    {:gathering gathering
     :started   started
     :write!    (fn [n] (vec (repeatedly n (fn [] (write! gathering #(peek (swap! started conj (CompletableFuture.))))))))
     :tick!     (fn [] (run! #(.run ^Runnable %) (first (reset-vals! timers []))))}))

(deftest writes-wait-until-they-are-as-many-as-the-unanswered
  (let [{:keys [write! started]} (by-hand)]
    (doseq [[more gone] [[7 7] [1 8] [7 8] [1 16] [15 16] [1 32] [32 64] [64 128] [63 128] [1 192]]]
      (write! more)
      (is (= gone (count @started))))))

(deftest answers-let-them-go-and-reach-their-own-callers
  (let [{:keys [write! started]} (by-hand)
        answers (write! (+ Gathering/FEW 2))]
    (is (= Gathering/FEW (count @started)))
    (dotimes [i (count answers)]
      (.complete ^CompletableFuture (@started i) i))
    (is (= (range (count answers)) (map #(.getNow ^CompletableFuture % nil) answers)))))

(deftest so-does-the-time-when-nothing-is-answered
  (let [{:keys [write! started tick!]} (by-hand)]
    (write! 9)
    (tick!)
    (is (= 9 (count @started)))
    (testing "also those that came after the ones for which the clock was set"
      (write! 10)
      (tick!)
      (is (= 18 (count @started)))
      (tick!)
      (is (= 19 (count @started))))))

(deftest refusals-and-failures-are-answers-too
  (let [{:keys [gathering started], many! :write!} (by-hand)
        no (ex-info "No." {})]
    (doseq [start [#(throw no) #(CompletableFuture/failedFuture no)]
            _     (range 20)]
      (is (identical? no (try (.get (write! gathering start) 0 TimeUnit/SECONDS)
                              (catch ExecutionException e (ex-cause e))))))
    (many! Gathering/FEW)
    (is (= Gathering/FEW (count @started)) "none of them counts as unanswered")))

(deftest among-threads-and-with-the-real-clock-each-write-is-answered
  (let [gathering (Gathering. at-once)
        _lost     (dotimes [_ 20] (write! gathering #(CompletableFuture.)))
        client    (fn [c] (future (mapv (fn [i] (.get (write! gathering #(.completeOnTimeout (CompletableFuture.) [c i] 1 TimeUnit/MILLISECONDS))
                                                      20 TimeUnit/SECONDS))
                                        (range 50))))]
    (is (= (for [c (range 30)] (for [i (range 50)] [c i]))
           (map deref (mapv client (range 30)))))))
