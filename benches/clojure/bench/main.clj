(ns bench.main
  "Runs one benchmark for dev/bench.sh: `bench.main NAMESPACE [--OPTION VALUE]...`. The namespace defines

  - `defaults`, its options as a map. A default also gives the type: a positive number, a vector of numbers, a vector
    of all the strings to choose from, false for a flag, or nil for any text;
  - `quick`, the defaults that `--quick` changes;
  - `(measure! options)`, which calls `bench.harness/row!`."
  (:require [bench.harness :as harness]
            [clojure.string :as str]
            [clojure.tools.cli :as cli])
  (:import (java.util.logging Level Logger)))

(set! *warn-on-reflection* true)

(defn- option [[k default]]
  (let [flag      (str "--" (name k))
        items     #(vec (distinct (str/split % #",")))
        with-type (fn [what parse valid?] [nil (str flag " VALUE") what :parse-fn parse :validate [valid? what]])]
    (cond (false? default)          [nil flag]
          (nil? default)            [nil (str flag " VALUE")]
          (number? default)         (with-type "a positive number" parse-long pos-int?)
          (number? (first default)) (with-type "positive numbers, separated by commas" #(mapv parse-long (items %))
                                      #(every? pos-int? %))
          :else                     (with-type (str "some of " (str/join "," default)) items
                                      #(every? (set default) %)))))

(defn -main
  "Exits with 1 if a measurement fails, and with 2 for invalid options."
  [space & args]
  (.setLevel (Logger/getLogger "") Level/WARNING)
  (let [defined  #(deref (requiring-resolve (symbol space %)))
        defaults (merge {:quick false, :help false, :dir nil, :out nil} (defined "defaults"))
        {:keys [options arguments errors summary]} (cli/parse-opts args (map option (sort-by key defaults)))]
    (when (or errors (seq arguments) (:help options))
      (run! println (concat errors (map #(str "Unexpected argument: " %) arguments) ["Options:" summary]))
      (System/exit 2))
    (harness/begin! (peek (str/split space #"\.")) options)
    (harness/attempt! space #((defined "measure!") (merge defaults (when (:quick options) (defined "quick")) options)))
    (System/exit (if (harness/failed?) 1 0))))
