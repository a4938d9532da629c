(ns bench.coordination.summary
  "Summarizes the coordination benchmark's rows as Markdown. Every ratio is formed within a round."
  (:require [bench.tables :refer [spread table]]
            [clojure.string :as str]))

(set! *warn-on-reflection* true)

(defn- ratios [above below]
  (map #(/ (double (:ops_per_s %1)) (double (:ops_per_s %2))) above below))

(defn text
  "The tables for `rows`, which are in the order of their rounds."
  [rows]
  (let [of    (group-by (juxt :system :variant :n) rows)
        cases (distinct (map (juxt :variant :n) rows))
        both  (fn [pattern f] (map #(spread pattern (f %)) ["Quorate" "Curator"]))
        each  (fn [pattern variant n f] (both pattern #(keep f (of [% variant n]))))]
    (str/join
     "\n"
     [(table ["operations per second" "threads" "Quorate" "Curator" "Quorate / Curator"]
             (for [[variant n] cases]
               (concat [variant n] (each "%,.0f" variant n :ops_per_s)
                       [(spread "%.2f" (ratios (of ["Quorate" variant n]) (of ["Curator" variant n])))])))
      (table ["cost and fairness" "threads" "Quorate" "Curator"]
             (for [[variant n] cases, :when (#{"own-lock" "swap"} variant)]
               (if (= "swap" variant)
                 (list* "slowest server's share of swaps, %" n (each "%.1f" variant n (comp :slowest_percent :more)))
                 (list* "lock and unlock, in puts" n (both "%.2f" #(ratios (of [% "put" n]) (of [% variant n])))))))
      (table ["CPU microseconds per operation" "threads" "Quorate" "Curator"]
             (for [[variant n] cases]
               (list* variant n (each "%,.0f" variant n (comp :cpu_us :more)))))
      (str "Stolen CPU time: " (or (spread "%.2f" (keep (comp :stolen :more) rows)) "unknown") "\n")])))
