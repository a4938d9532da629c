(ns quorate.test-runner-test
  "The test runner must never count a failure as a pass, nor lose a test between the tiers."
  (:require [clojure.java.io :as io]
            [clojure.java.shell :as shell]
            [clojure.string :as str]
            [clojure.test :refer [deftest is]]
            [quorate.clusters :as clusters]))

(set! *warn-on-reflection* true)

(def ^:private samples
  {"a_test" '[(ns sample.a-test (:require [clojure.test :refer [deftest is]] [quorate.skips :as skips]))
              (deftest passes (is true))
              (deftest fails (is false))
              (deftest throws (throw (Exception.)))
              (deftest fails-on-another-thread (doto (Thread. (fn [] (is false))) .start .join))
              (deftest skips (skips/skip! "no reason"))
              (deftest slow (is true))]
   "b_test" '[(ns sample.b-test) (no-such-function)]
   "c_test" '[(ns sample.c-test (:require [clojure.test :refer [deftest]]))
              (deftest hangs @(promise))]})

(defn- run
  "Runs the samples with `rules`. Returns the exit status, and the status of each test by its name."
  [rules tier limit-s]
  (clusters/with-directory
   (fn [directory]
     (doseq [[file-name forms] samples
             :let [file (io/file directory "tests/clj/sample" (str file-name ".clj"))]]
       (io/make-parents file)
       (spit file (str/join "\n" (map pr-str forms))))
     (run! #(.mkdir (io/file directory %)) ["taken" "failures"])
     (spit (io/file directory "rules") rules)
     (let [command (clusters/java-command "-cp" (str (System/getProperty "java.class.path") ":tests/clj")
                                          "clojure.main" "-m" "quorate.test-runner" "." tier (str limit-s) "1")]
       [(:exit (shell/with-sh-dir directory (apply shell/sh command)))
        (into {} (for [line (str/split-lines (slurp (io/file directory "results")))
                       :let [[status _ id] (str/split line #"\t")]]
                   [(subs id (count "sample.")) status]))]))))

(deftest each-test-runs-in-one-tier-and-every-kind-of-failure-counts
  (let [rules "sample.a-test !sample.a-test/slow sample.c-test/none clients/ # sample.b-test"]
    (is (= [0 {"a-test/passes" "passed", "a-test/fails" "failed", "a-test/throws" "failed"
               "a-test/fails-on-another-thread" "failed", "a-test/skips" "skipped"}]
           (run (str/replace rules "clients/" "") "quick" 600)))
    (is (= [0 {"a-test/slow" "passed", "b-test/fixture" "failed"}]
           (run (str "sample.c-test " rules) "rest" 600)))))

(deftest a-hung-test-fails-and-ends-its-jvm
  (let [[exit results] (run "sample.c-test" "quick" 2)]
    (is (= 1 exit))
    (is (= ["failed"] (vals results)))))
