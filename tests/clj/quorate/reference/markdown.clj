(ns quorate.reference.markdown
  "The Markdown of the generated pages in docs/reference."
  (:require [clojure.string :as str]))

(set! *warn-on-reflection* true)

(defn code [x] (str "`" x "`"))

(defn codes [xs] (str/join ", " (map code xs)))

(defn one-line [text] (str/replace (str/trim text) #"\s+" " "))

(defn anchor
  "The anchor that GitHub gives to `heading`."
  [heading]
  (-> (str/lower-case heading) (str/replace #"[^\p{L}\p{N}_ -]" "") (str/replace " " "-")))

(defn link [text heading] (str "[" text "](#" (anchor heading) ")"))

(defn fence [language text] (str "```" language "\n" (str/trimr text) "\n```"))

(defn table
  "Nil without `rows`."
  [titles rows]
  (when (seq rows)
    (let [line #(one-line (str "| " (str/join " | " (map (fn [cell] (str/replace (str cell) "|" "\\|")) %)) " |"))]
      (str/join "\n" (list* (line titles) (str "|" (str/join (repeat (count titles) "---|"))) (map line rows))))))

(defn page
  "A page of `blocks`, which may be nested or nil. Their links to other pages are relative to docs, as in the sources."
  [title source & blocks]
  (-> (str/join "\n\n" (list* (str "# " title)
                              (str "<!-- Generated from " source ". Do not edit; run quorate.reference-test with "
                                   "QUORATE_REWRITE=1. -->")
                              (remove nil? (flatten blocks))))
      (str/replace #"\]\((?=[\w/.-]+\.md[#)])" "](../")
      (str "\n")))
