(ns bench.tables
  "Markdown tables of medians."
  (:require [clojure.string :as str])
  (:import (java.util Locale)))

(set! *warn-on-reflection* true)

(defn spread
  "The median of `xs` with their range, or nil if there are none."
  [pattern xs]
  (when-let [sorted (not-empty (vec (sort (map double xs))))]
    (let [n      (count sorted)
          median (/ (+ (sorted (quot n 2)) (sorted (quot (dec n) 2))) 2)]
      (String/format Locale/ROOT (str pattern " (" pattern " to " pattern ")")
                     (to-array [median (first sorted) (peek sorted)])))))

(defn table [head lines]
  (when-let [lines (seq (filter #(every? some? %) lines))]
    (str/join (for [cells (list* head (map (constantly "---") head) lines)]
                (str "| " (str/join " | " cells) " |\n")))))

(defn ratio [a b]
  (when (and a b (pos? b))
    (/ (double a) b)))

(defn figure
  "`x` with about three significant digits or as a whole number; empty for nil."
  [x]
  (if x
    (String/format Locale/ROOT (cond (or (integer? x) (<= 100 x)) "%,.0f", (<= 10 x) "%.1f", :else "%.2f")
                   (to-array [(double x)]))
    ""))
