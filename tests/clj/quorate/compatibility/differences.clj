(ns quorate.compatibility.differences
  "Compares the results of earlier releases' tests with tests/compatibility/differences.edn."
  (:require [clojure.edn :as edn]
            [clojure.java.io :as io]
            [clojure.string :as str]))

(set! *warn-on-reflection* true)

(def kinds
  "The kinds of differences with their headings, in the order of the report."
  (array-map :break      "Known breaks of released programs"
             :correction "Wrong results that were corrected"
             :extension  "Refusals that were lifted, and additions"
             :internals  "Tests that rely on internals or on the wording of messages"
             :race       "Tests with a race of their own, which may pass or fail"))

(defn expectations
  "One map for each failure that `differences` expect, with the `:release`, the `:test` and a `:text` in its message.
  A failure of kind `:race` is `:optional?`."
  [differences]
  (for [{:keys [kind releases tests]} differences, release releases, [test texts] tests, text texts]
    {:release release, :test test, :text text, :optional? (= :race kind)}))

(defn problems
  "The failures in `results` that are not `expected`, and the expected ones that did not occur. Each has the
  `:release`, the `:test`, and either `:unlisted`, a message, or `:obsolete`, a text."
  [expected results]
  (let [id       #(select-keys % [:release :test])
        texts    (update-vals (group-by id expected) #(map :text %))
        messages (update-vals (group-by id results) #(mapcat :failures %))
        skipped  (set (map id (filter :skipped results)))]
    (concat (for [result results, message (:failures result)
                  :when (not-any? #(str/includes? message %) (texts (id result)))]
              (assoc (id result) :unlisted message))
            (for [{:keys [text optional?] :as one} expected
                  :when (not (or optional? (skipped (id one)) (some #(str/includes? % text) (messages (id one)))))]
              (assoc (id one) :obsolete text)))))

(defn- print-differences [differences]
  (doseq [[kind heading] kinds
          :let  [listed (filter #(= kind (:kind %)) differences)]
          :when (seq listed)]
    (println "\n===" heading)
    (doseq [{:keys [releases reason tests]} listed]
      (println (str "- " (str/join ", " releases) ": " (str/replace reason #"\s+" " ")))
      (run! #(println "   " %) (sort (keys tests))))))

(defn- outcome [failed {:keys [failures skipped left-out] :as result}]
  (cond (failed (select-keys result [:release :test])) :failed
        (seq failures)                                 :different
        skipped                                        :skipped
        left-out                                       :left-out
        :else                                          :passed))

(defn- print-counts [failed results]
  (doseq [[release tests] (sort-by key (group-by :release results))
          :let [{:keys [passed different failed skipped left-out]} (group-by #(outcome failed %) tests)]]
    (println (str "\n=== " release ": " (count passed) " passed, " (count different) " differ as expected, "
                  (count failed) " failed, " (count skipped) " skipped, " (count left-out) " left out"))
    (doseq [{:keys [test skipped]} skipped]
      (println (str "skipped " test ": " skipped)))
    (doseq [[lib tests] (sort-by key (group-by #(namespace (symbol (:test %))) left-out))]
      (println (str "left out " (count tests) " of " lib ": " (str/join ", " (distinct (map :left-out tests))))))))

(defn- print-problems [found]
  (doseq [{:keys [release test unlisted obsolete]} found]
    (println (str "\nFAIL " release " " test))
    (println (if unlisted
               (subs unlisted 0 (min 2000 (count unlisted)))
               (str "The listed difference no longer occurs; remove it from differences.edn: " obsolete)))))

(defn- read-results [folder]
  (for [file (sort (.listFiles (io/file folder)))
        :when (str/ends-with? (str file) ".edn")
        line (str/split-lines (slurp file))]
    (edn/read-string line)))

(defn -main
  "Reports on the results in `folder`, which are those of the tests of `releases` that match the regex `only`."
  [file folder only & releases]
  (let [differences (filter #(some (set releases) (:releases %)) (edn/read-string (slurp file)))
        results     (read-results folder)
        found       (problems (filter #(and ((set releases) (:release %)) (re-find (re-pattern only) (:test %)))
                                      (expectations differences))
                              results)
        failed      (set (map #(select-keys % [:release :test]) found))
        {:keys [passed different skipped] :or {passed 0, different 0, skipped 0}}
        (frequencies (map #(outcome failed %) results))]
    (print-counts failed results)
    (print-differences differences)
    (print-problems found)
    (when (empty? results)
      (println "\nNo test matches" only))
    (println (str "\n" passed " passed, " different " differ as expected, " (count failed) " failed, " skipped
                  " skipped"))
    (System/exit (if (and (empty? found) (pos? (+ (long passed) (long different)))) 0 1))))
