(ns quorate.outage-figures-test
  "The arithmetic of `make bench PARTS=outages`."
  (:require [clojure.string :as str]
            [clojure.test :refer [deftest is]]))

;; The benchmarks are not on the class path of the tests.
(load-file "benches/clojure/bench/outages/figures.clj")
(alias 'figures 'bench.outages.figures)

(deftest a-gap-runs-from-the-last-success-before-it
  (is (= 4.0 (figures/longest-gap [1 9 14 13 15] 10 15)) "an earlier gap does not count")
  (is (= 7.0 (figures/longest-gap [9 11 12 19 20] 10 20)) "nor need it begin with the fault")
  (is (= 9.0 (figures/longest-gap [9 11 25] 10 20)) "it may be open at the end")
  (is (= figures/limit (figures/longest-gap [9] 10 90))))

(deftest a-trial-lasts-until-its-last-outage-is-known
  (is (not (figures/decided? [9 19] 20 19.5)))
  (is (not (figures/decided? [9 19] 20 48)))
  (is (figures/decided? [9 19] 20 49))
  (is (figures/decided? [9 21] 20 21)))

(deftest the-worst-server-counts-for-each-operation
  (is (= {:writes 3.0, :reads 4.0, :expiry 2.0}
         (figures/outages [{:writes [0 3], :reads [0 2], :expiry [0 2]} {:writes [0 2], :reads [0], :expiry [0 2]}]
                          0 4))))

(deftest the-table-has-no-number-for-what-was-not-measured
  (let [trial (fn [system writes reads]
                {:fault "Crash", :system system, :writes writes, :reads reads, :expiry figures/limit})]
    (is (= ["| Fault | Writes, A | Writes, B | Reads, A | Reads, B | Expiry, A | Expiry, B |"
            "|---|---|---|---|---|---|---|"
            "| Crash | 2.0 (9.0) | skipped | 3.0 (no recovery) | skipped | no recovery | skipped |"
            ""
            "Skipped on B: Crash. It needs root."]
           (str/split-lines (figures/table [(trial "A" 9.0 3.0) (trial "A" 1.0 figures/limit) (trial "A" 2.0 1.0)
                                            {:fault "Crash", :system "B", :skipped "It needs root."}]))))))
