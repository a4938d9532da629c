(ns bench.outages.figures
  "Turns the times of successful requests into outages, and those into a table. All times are in election timeouts."
  (:require [clojure.string :as str])
  (:import (java.util Locale)))

(def limit "An outage of this length counts as no recovery." 30.0)

(def operations [:writes :reads :expiry])

(defn longest-gap
  "The longest time without one of `successes` that overlaps the period from `from` to `to`, and at most [[limit]]."
  [successes from to]
  (let [[before during] (split-with #(<= % from) (sort (filter #(<= % to) successes)))
        times           (concat [(or (last before) from)] during [to])]
    (min limit (double (reduce max (map - (rest times) times))))))

(defn decided?
  "Whether, at `now`, the outage that was open at `until` has ended or reached the [[limit]]."
  [successes until now]
  (let [latest (reduce max successes)]
    (and (<= until now) (or (<= until latest) (<= limit (- now latest))))))

(defn outages
  "For each operation, the longest gap on any server. Each of `servers` maps the operations to their successes."
  [servers from to]
  (into {} (for [operation operations]
             [operation (reduce max (map #(longest-gap (operation %) from to) servers))])))

(defn- figure [outage]
  (if (< outage limit) (String/format Locale/ROOT "%.1f" (object-array [outage])) "no recovery"))

(defn- cell
  "The median and the maximum. Of two middle values it takes the higher, since no recovery has no mean."
  [trials operation]
  (if-let [sorted (not-empty (vec (sort (keep operation trials))))]
    (let [[median most] (map figure [(sorted (quot (count sorted) 2)) (peek sorted)])]
      (if (= "no recovery" median) median (str median " (" most ")")))
    "skipped"))

(defn table
  "Markdown for `trials`. Each has its `:fault` and `:system`, and either its outages or why it was `:skipped`."
  [trials]
  (let [line    #(str "| " (str/join " | " %) " |")
        columns (for [operation operations, system (distinct (map :system trials))] [operation system])
        grouped (group-by (juxt :fault :system) trials)]
    (str/join "\n" (concat [(line (cons "Fault" (for [[operation system] columns]
                                                  (str (str/capitalize (name operation)) ", " system))))
                            (str "|" (str/join (repeat (inc (count columns)) "---|")))]
                           (for [fault (distinct (map :fault trials))]
                             (line (cons fault (for [[operation system] columns]
                                                 (cell (grouped [fault system]) operation)))))
                           (distinct (for [{:keys [fault system skipped]} trials :when skipped]
                                       (str "\nSkipped on " system ": " fault ". " skipped)))))))
