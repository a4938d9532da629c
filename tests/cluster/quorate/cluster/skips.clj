(ns quorate.cluster.skips
  "Records tests that lack a prerequisite, so that the runner does not count them as passed."
  (:require [clojure.test :as test]))

(set! *warn-on-reflection* true)

(def skipped "The vars of the tests that were skipped, wholly or in part." (atom #{}))

(defn skip!
  "Marks the current test as skipped and prints the `reason`."
  [reason]
  (swap! skipped conj (first test/*testing-vars*))
  (println "    skipped:" reason))
