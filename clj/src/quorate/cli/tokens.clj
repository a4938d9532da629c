(ns quorate.cli.tokens
  "The commands that list, create and revoke access tokens."
  (:require [clojure.string :as str]
            [quorate.cli.requests :refer [ask data show]]
            [quorate.cli.tables :as tables]
            [quorate.common.http :as http]
            [quorate.ring.json :as json]
            [quorate.tools.answers :refer [say]]))

(set! *warn-on-reflection* true)

(def ^:private grants
  "Each option with its field in `/_tokens`."
  [["--read" :read] ["--write" :write] ["--read-edn" :read-edn] ["--write-edn" :write-edn] ["--data" :data]
   ["--lock" :locks] ["--queue" :queues] ["--log" :logs] ["--group" :groups]])

(defn- cell
  "Typed grants are listed as EDN already."
  [token field]
  (str/join " " (map (if (#{:read :write :groups} field) pr-str str) (field token))))

(defn- table [{:keys [tokens]}]
  (let [fields (filter #(or (#{:read :write} %) (some % tokens)) (map second grants))]
    (tables/table (cons (into ["TOKEN" "ADMIN"] (map #(.toUpperCase (name %) java.util.Locale/ROOT)) fields)
                        (for [token tokens]
                          (into [(:name token) (if (:admin? token) "yes" "no")] (map #(cell token %)) fields))))))

(defn list-all [context []]
  (show context "/_tokens" table))

(defn create
  "Prints the new token, which cannot be retrieved later."
  [{:keys [options] :as context} [token-name]]
  ;; Servers of 0.3.0 reject fields that they do not know, even empty ones.
  (let [content (into {:name token-name, :admin (contains? options "--admin")}
                      (for [[option field] grants :when (options option)]
                        [field (options option)]))
        made    (data context "POST" "/_tokens" {:body (.getBytes (json/write content) "UTF-8")})]
    (say context made (:token made))))

(defn revoke [{:keys [force?] :as context} [token-name]]
  (ask context "DELETE" (str "/_tokens/" (http/escaped token-name) (when force? "?force=true")))
  (say context {:revoked token-name}))
