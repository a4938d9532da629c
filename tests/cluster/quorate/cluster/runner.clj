(ns quorate.cluster.runner
  "Runs the tests with real processes. The last line is `N passed, N failed, N skipped`, the numbers of tests."
  (:require [clojure.test :as test]
            [quorate.cluster.access-test]
            [quorate.cluster.cli-test]
            [quorate.cluster.client-faults-test]
            [quorate.cluster.client-port-test]
            [quorate.cluster.conditions-test]
            [quorate.cluster.data-test]
            [quorate.cluster.deployment-test]
            [quorate.cluster.disaster-test]
            [quorate.cluster.docs-test]
            [quorate.cluster.environment-test]
            [quorate.cluster.durability-test]
            [quorate.cluster.exhaustion-test]
            [quorate.cluster.foreign-test]
            [quorate.cluster.join-test]
            [quorate.cluster.load-test]
            [quorate.cluster.lock-command-test]
            [quorate.cluster.locks-test]
            [quorate.cluster.queues-test]
            [quorate.cluster.manual-test]
            [quorate.cluster.members-test]
            [quorate.cluster.page-test]
            [quorate.cluster.partitions-test]
            [quorate.cluster.places-test]
            [quorate.cluster.process :as process]
            [quorate.cluster.refusal-test]
            [quorate.cluster.scaling-test]
            [quorate.cluster.shipped-test]
            [quorate.cluster.skips :as skips]
            [quorate.cluster.slow-test]
            [quorate.cluster.table-test]
            [quorate.cluster.three-test]))

(set! *warn-on-reflection* true)

(def ^:private suites
  '[quorate.cluster.table-test quorate.cluster.conditions-test quorate.cluster.docs-test quorate.cluster.refusal-test
    quorate.cluster.places-test quorate.cluster.slow-test quorate.cluster.durability-test quorate.cluster.three-test
    quorate.cluster.members-test quorate.cluster.locks-test quorate.cluster.data-test quorate.cluster.queues-test quorate.cluster.load-test
    quorate.cluster.cli-test quorate.cluster.shipped-test quorate.cluster.disaster-test quorate.cluster.page-test
    quorate.cluster.access-test quorate.cluster.partitions-test quorate.cluster.manual-test
    quorate.cluster.client-port-test quorate.cluster.client-faults-test quorate.cluster.scaling-test
    quorate.cluster.join-test quorate.cluster.foreign-test quorate.cluster.exhaustion-test
    quorate.cluster.lock-command-test quorate.cluster.deployment-test quorate.cluster.environment-test])

(def ^:private totals (atom {:ran 0, :failed #{}}))

(defn- note-failure []
  (swap! totals update :failed conj (or (first test/*testing-vars*) (gensym "fixture"))))

(defn- observed
  "clojure.test's reports, with each test announced and the failed ones noted."
  [report]
  (fn [{:keys [type] :as event}]
    (case type
      :begin-test-var (do (swap! totals update :ran inc)
                          (println " " (:name (meta (:var event)))))
      (:fail :error)  (note-failure)
      nil)
    (report event)))

(defn -main
  "Runs the suites named in `names`, or all."
  [& names]
  (.addShutdownHook (Runtime/getRuntime) (Thread. ^Runnable process/kill-all))
  (with-redefs [test/report (observed test/report)]
    (apply test/run-tests (or (seq (map symbol names)) suites)))
  (let [{:keys [ran failed]} @totals
        failures (count failed)
        skipped  (count (remove failed @skips/skipped))]
    (println (str (max 0 (- (long ran) failures skipped)) " passed, " failures " failed, " skipped " skipped"))
    (shutdown-agents)
    (System/exit (if (and (pos? (long ran)) (zero? failures)) 0 1))))
