(ns quorate.reference.settings
  "docs/reference/settings.md. `edn_config/tests.rs` in the bridge compares its defaults and ranges with the engine's."
  (:require [quorate.impl.config.rules :as rules]
            [quorate.impl.config.settings :as settings]
            [quorate.reference.markdown :as md]
            [quorate.spi.settings :as server]))

(set! *warn-on-reflection* true)

(defn- values [{:keys [type variable-row?] :as row}]
  (let [shown (if variable-row? (comp md/code name) md/code)]
    (when-not (= :port type)
      (rules/values-text (cond-> row (vector? type) (assoc :type (mapv shown type)))))))

(def ^:private columns
  {"Key"              (comp md/code :key)
   "Key in `:limits`" (comp md/code :key)
   "Variable"         (comp md/code :variable)
   "Default"          rules/default-text
   "Values"           values
   "Description"      rules/description})

(defn- table [first-columns rows]
  (let [titles (concat first-columns ["Default" "Values" "Description"])]
    (md/table titles (map (apply juxt (map columns titles)) (filter :doc rows)))))

(defn- variables [place]
  (for [row server/rows :when (place (:in row))]
    (assoc row :variable-row? true)))

(defn- plain-names
  "The variables that other programs may use too, by what an invalid value does under the plain name."
  []
  (let [by (group-by :plain-name server/rows)]
    (md/table ["An invalid value under the plain name is" "Variables"]
              (for [[treatment text] [[:ignored "Ignored with a warning, where that is safe"]
                                      [:refused "Refused: the default could expose the server or put data at risk"]]]
                [text (md/codes (map :variable (by treatment)))]))))

(defn page []
  (md/page "Settings" "the table in quorate.impl.config.settings"
           "Times are in milliseconds and sizes in bytes. [Configuration](configuration.md) explains how to set these."
           "## Members"
           "The options of `kv/open` and `raft/start`."
           (for [rows (partition-by :section (filter :doc (settings/rows :node :store)))]
             [(str "### " (:section (first rows))) (table ["Key"] rows)])
           "## Clients"
           "The options of `kv/connect` and `raft/connect`."
           (table ["Key"] (sort-by #(not= "Clients" (:section %)) (settings/rows :client)))
           "## Server variables"
           "The variables of `quorate serve`. Each is also a flag, such as `--data-dir` for `DATA_DIR`. Flags omit
           the prefix `QUORATE_`."
           (table ["Variable"] (variables :server))
           "### HTTP limits"
           (table ["Variable" "Key in `:limits`"] (variables :http))
           "### Variables of other programs"
           "These can also be [written with the prefix](configuration.md#variables-of-other-programs) `QUORATE_`."
           (plain-names)))
