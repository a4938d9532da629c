(ns quorate.ring.http.timeouts
  "Limits how long a request waits for the store."
  (:require [quorate.impl.futures :refer [fail-after]])
  (:import (java.util.concurrent CompletableFuture)))

(set! *warn-on-reflection* true)

(def ^:private grace-ms
  "The store should answer within the command timeout; a request fails if there is still no answer this much later."
  500)

(defn within
  "A copy of the future `answer` that fails if the store does not answer in time."
  ^CompletableFuture [{:keys [command-timeout-ms]} ^CompletableFuture answer]
  (fail-after (.copy answer) (+ (long command-timeout-ms) (long grace-ms))))
