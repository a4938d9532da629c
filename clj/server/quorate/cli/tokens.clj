(ns quorate.cli.tokens
  "The commands that list, create and revoke access tokens."
  (:require [clojure.string :as str]
            [quorate.cli.requests :refer [ask data show]]
            [quorate.cli.tables :as tables]
            [quorate.common.controls :refer [safe-line]]
            [quorate.ring.json :as json]
            [quorate.spi.grants :as grants]
            [quorate.tools.answers :refer [say warn]]
            [quorate.tools.http :as http]))

(set! *warn-on-reflection* true)

(def usage
  "The arguments of `quorate token`."
  (str/join " " (cons "NAME" (for [{:keys [option value]} (concat grants/flags grants/lists)]
                               (str "[" option (some->> value (str " ")) "]")))))

(defn- cell
  "Typed grants are listed as EDN already."
  [token {:keys [typed?] k :key}]
  (str/join " " (map (if typed? str pr-str) (k token))))

(defn- table [tokens]
  (let [flags   (filter #(or (= :admin? %) (some % tokens)) [:admin? :metrics?])
        lists   (filter #(or (#{:read :write} (:key %)) (some (:key %) tokens)) grants/lists)
        heading #(.toUpperCase (str/replace (name %) "?" "") java.util.Locale/ROOT)]
    (tables/table (cons (into ["TOKEN"] (map heading) (concat flags (map :key lists)))
                        (for [token tokens]
                          (-> [(:name token)]
                              (into (map #(if (% token) "yes" "no")) flags)
                              (into (map #(cell token %)) lists)))))))

(defn- in-words [{:keys [name admin? allows warnings]}]
  (when-let [lines (and (not admin?) (seq (concat allows (map #(str "Warning: " %) warnings))))]
    (into ["" (safe-line (str name ":"))] (map #(str "  " (safe-line %))) lines)))

(defn list-all [context []]
  (show context "/_tokens" (fn [{:keys [tokens]}] (concat (table tokens) (mapcat in-words tokens)))))

(defn create
  "Prints the new token, which cannot be retrieved later."
  [{:keys [options json?] :as context} [token-name]]
  (let [content (into {"name" token-name, "admin" false}
                      (for [{:keys [option field]} (concat grants/flags grants/lists) :when (options option)]
                        [field (options option)]))
        made    (data context "POST" "/_tokens" {:body (.getBytes (json/write content) "UTF-8")})]
    (when-not json?
      (run! #(warn (str "Warning: " %)) (:warnings made)))
    (say context made (:token made))))

(defn revoke [{:keys [force?] :as context} [token-name]]
  (ask context "DELETE" (str "/_tokens/" (http/escaped token-name) (when force? "?force=true")))
  (say context {:revoked token-name}))
