(ns quorate.settings-manual
  "The manual's tables of settings. `quorate.settings-test` checks and rewrites them."
  (:require [clojure.string :as str]
            [quorate.impl.config.rules :as rules]
            [quorate.impl.config.settings :as settings]
            [quorate.spi.settings :as server]))

(set! *warn-on-reflection* true)

(def pages "The pages that have such tables." ["docs/configuration.md" "docs/clients.md"])

(defn- code [x] (str "`" x "`"))

(defn- values [{:keys [type variable-row?] :as row}]
  (let [shown (if variable-row? (comp code name) code)]
    (when-not (= :port type)
      (rules/values-text (cond-> row (vector? type) (assoc :type (mapv shown type)))))))

(def ^:private columns
  {"Key"              (comp code :key)
   "Key in `:limits`" (comp code :key)
   "Variable"         (comp code :variable)
   "Default"          rules/default-text
   "Values"           values
   "Description"      rules/description})

(defn- table [first-columns rows]
  (let [titles (concat first-columns ["Default" "Values" "Description"])
        line   #(str/replace (str "| " (str/join " | " %) " |\n") #" +" " ")]
    (apply str (line titles) "|" (str/join (repeat (count titles) "---|")) "\n"
           (for [row rows :when (:doc row)]
             (line (map #((columns %) row) titles))))))

(defn- variables [place]
  (for [row server/rows :when (place (:in row))]
    (assoc row :variable-row? true)))

(defn- table-named [title]
  (case title
    "Variables"   (table ["Variable"] (variables :server))
    "HTTP limits" (table ["Variable" "Key in `:limits`"] (variables :http))
    "Clients"     (table ["Key"] (sort-by #(not= title (:section %)) (settings/rows :client)))
    (table ["Key"] (filter #(= title (:section %)) (settings/rows :node :store)))))

(defn current
  "The text of `page` with current tables between its markers."
  [page]
  (str/replace (slurp page) #"(?s)(<!-- settings: (.+?) -->\n).*?(<!-- /settings -->)"
               (fn [[_ start title end]] (str start "\n" (table-named title) "\n" end))))
