(ns quorate.impl.config.rules
  "Turns rows of `quorate.impl.config.settings` into checks, the engine's configuration and text."
  (:require [clojure.string :as str]))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(defn one-of
  "\"a, b or c\"."
  [choices]
  (str (some-> (butlast choices) (as-> others (str (str/join ", " others) " or "))) (last choices)))

(defn- number-rule [type [least most]]
  (let [what (case type :ms "a number of milliseconds", :bytes "a number of bytes", :count "an integer")]
    [(cond most         (str what " from " (or least 1) " to " most)
           least        (str what ", at least " least)
           (= :ms type) "a positive whole number of milliseconds"
           :else        "a positive integer")
     #(and (int? %) (<= (long (or least 1)) (long %) (long (or most Long/MAX_VALUE))))]))

(defn- rule [{:keys [valid type range engine-checks-range?]}]
  (cond valid          valid
        (vector? type) [(one-of type) (set type)]
        :else          (case type
                         :flag     ["true or false" boolean?]
                         :function ["a function" ifn?]
                         :any      ["any value" any?]
                         (number-rule type (when-not engine-checks-range? range)))))

(defn by-key
  "The `[description predicate]` of the valid values of each row."
  [rows]
  (into {} (map (juxt :key rule)) rows))

(defn for-engine
  "The values of `config` that `rows` pass to the engine unchanged, under the engine's names."
  [rows config]
  (into {} (for [{:keys [key engine]} rows
                 :when (and engine (contains? config key))]
             [(if (keyword? engine) engine key) (get config key)])))

(defn description
  "The row's `:doc` on one line."
  [row]
  (str/replace (:doc row) #"\s+" " "))

(defn default-text
  "The row's default in Markdown; nil if it has none."
  [{:keys [default default-text]}]
  (cond default-text                              default-text
        (or (keyword? default) (string? default)) (str "`" (pr-str default) "`")
        (some? default)                           (str default)))

(defn values-text
  "The row's choices or range in words; nil if it has neither."
  [{:keys [type], [least most] :range}]
  (cond (vector? type) (one-of type)
        most           (str (or least 1) " to " most)
        least          (str "at least " least)))
