(ns quorate.future-chains-test
  "The futures that the library and the server share."
  (:require [clojure.test :refer [deftest is]]
            [quorate.impl.futures :as futures])
  (:import (java.util.concurrent CompletableFuture TimeoutException)))

(set! *warn-on-reflection* true)

(def ^:private failure (ex-info "outer" {} (ex-info "its cause" {})))

(defn- wrapped
  "A future that fails with a CompletionException around [[failure]]."
  []
  (.copy (CompletableFuture/failedFuture failure)))

(defn- seen-by-java [^CompletableFuture future]
  @(.exceptionally future (reify java.util.function.Function (apply [_ thrown] thrown))))

(deftest then-takes-a-value-or-a-future
  (is (= [2 2] (for [f [inc #(futures/done (inc %))]] @(futures/then (futures/done 1) f)))))

(deftest functions-and-programs-get-the-failure-itself
  (is (identical? failure @(futures/otherwise (wrapped) identity)))
  (is (identical? failure @(futures/handle (wrapped) (fn [_ thrown] thrown))))
  (doseq [future [(futures/then (wrapped) identity)
                  (futures/then (futures/done 1) (fn [_] (wrapped)))
                  (futures/then (futures/done 1) (fn [_] (throw failure)))
                  (futures/all [(futures/done 1) (wrapped)])]]
    (is (identical? failure (seen-by-java future)))))

(deftest a-long-recursion-of-then-compose-completes
  (let [steps  (vec (repeatedly 50000 #(CompletableFuture.)))
        from   (fn from [i] (if-let [step (get steps i)]
                              (futures/then-compose step (fn [_] (from (inc i))))
                              (futures/done i)))
        result ^CompletableFuture (from 0)]
    (run! #(.complete ^CompletableFuture % nil) steps)
    (is (= 50000 (.getNow result :pending)))))

(deftest timeouts-end-only-pending-futures
  (is (= :late @(futures/complete-after (CompletableFuture.) :late 1)))
  (is (instance? TimeoutException (seen-by-java (futures/fail-after (CompletableFuture.) 1))))
  (is (= 1 @(futures/fail-after (futures/done 1) 0))))
