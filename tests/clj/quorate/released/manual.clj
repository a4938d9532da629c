(ns quorate.released.manual
  "Runs the current tests of the manual and the examples on those of the last release; see tests/released/manual.sh."
  (:require [clojure.test :as test]))

(set! *warn-on-reflection* true)

(def ^:private suites
  "Each namespace, and the names of its tests that run a page or an example."
  {'quorate.docs-test           #"(clojure|java)-in-.*"
   'quorate.embedding-page-test #".*"
   'quorate.examples-test       #".*"
   'quorate.orders-test         #".*"
   'quorate.python-worker-test  #".*"
   'quorate.cluster.ledger-test #".*"})

(defn- selected [only]
  (for [[suite pattern] suites
        [test-name v]   (sort (ns-interns (doto suite require)))
        :when           (and (:test (meta v)) (re-matches pattern (str test-name)))
        :when           (re-find only (str suite "/" test-name))]
    v))

(defn -main
  "Runs the tests in whose full name the regular expression `only` is found. Exits with 0 if they pass."
  [only]
  (binding [test/*report-counters* (ref test/*initial-report-counters*)]
    (let [vars (selected (re-pattern only))]
      (when (empty? vars)
        (println (str "No test matches " only ". Names look like quorate.docs-test/java-in-locks."))
        (System/exit 2))
      (test/test-vars vars))
    (test/do-report (assoc @test/*report-counters* :type :summary))
    (System/exit (if (test/successful? @test/*report-counters*) 0 1))))
