(ns quorate.skips
  "Records tests that lack a prerequisite, so that the runner does not count them as passed."
  (:require [clojure.test :as test]))

(set! *warn-on-reflection* true)

(defmethod test/report ::skip [{:keys [reason]}]
  (test/with-test-out (println "skipped:" reason)))

(defn skip!
  "Marks the current test as skipped, even if a part of it runs."
  [reason]
  (test/report {:type ::skip, :reason reason}))
