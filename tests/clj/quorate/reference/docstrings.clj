(ns quorate.reference.docstrings
  "docs/reference/clojure.md."
  (:require [clojure.string :as str]
            [quorate.reference.markdown :as md]))

(set! *warn-on-reflection* true)

(def namespaces
  "The public namespaces, with the aliases that the manual gives them."
  '[[quorate.kv kv] [quorate.data d] [quorate.locks l] [quorate.queues q] [quorate.async qa] [quorate.raft raft]
    [quorate.backup backup] [quorate.replay replay] [quorate.test qt] [quorate.ring ring]])

(defn- title
  "The heading of a var. Those that would share an anchor, as `put!` and `put!!` would, also share a section."
  [v]
  (let [{:keys [ns name]} (meta v)]
    (md/code (str (or ((into {} namespaces) (ns-name ns)) (ns-name ns)) "/" name))))

(defn- publics [ns-symbol]
  (->> (vals (ns-publics ns-symbol))
       (filter #(and (:doc (meta %)) (not (:no-doc (meta %))) (not (re-find #"^(map)?->" (str (:name (meta %)))))))
       (sort-by (comp str :name meta))))

(def ^:private wikilink #"\[\[([^\s\[\]:\"]+)\]\]")

(defn- link [ns-symbol target]
  (let [found (ns-resolve ns-symbol (symbol target))]
    (cond (class? found)                                           (md/code target)
          (some #{found} (mapcat (comp publics first) namespaces)) (md/link (md/code target) (title found))
          :else (throw (ex-info (str "[[" target "]] in " ns-symbol " is not a documented var.") {})))))

(defn- linked
  "Prose in which `[[name]]` is a link, and nothing is mistaken for HTML."
  [ns-symbol text]
  (-> (str/replace text #"`[^`]*`|<" #(if (= "<" %) "&lt;" %))
      (str/replace #"`docs/([\w-]+\.md)`" "[$1]($1)")
      (str/replace wikilink #(link ns-symbol (second %)))))

(defn- indent ^long [line] (count (re-find #"^ *" line)))

(defn- dedent [n lines] (map #(subs % (min (long n) (indent %))) lines))

(defn- blocks
  "A paragraph as Markdown. Indented lines are a table or code, unless they continue an item of a list."
  [ns-symbol lines]
  (let [item?          #(re-find #"^(-|\d+\.) " %)
        [prose others] (split-with #(and (zero? (indent %)) (not (item? %))) lines)
        [shown after]  (split-with #(pos? (indent %)) others)]
    (cond (empty? lines)        nil
          (seq prose)           [(linked ns-symbol (str/join "\n" prose)) (blocks ns-symbol others)]
          (item? (first lines)) (linked ns-symbol (str/join "\n" lines))
          :else                 [(md/fence "text" (-> (str/join "\n" (dedent (apply min (map indent shown)) shown))
                                                      (str/replace wikilink "$1")))
                                 (blocks ns-symbol after)])))

(defn- markdown [ns-symbol docstring]
  (->> (dedent 2 (str/split-lines docstring))
       (partition-by str/blank?)
       (remove (comp str/blank? first))
       (map (partial blocks ns-symbol))))

(defn- described [ns-symbol v]
  (let [{:keys [name arglists doc]} (meta v)]
    [(some->> (seq arglists) (map #(pr-str (cons name %))) (str/join "\n") (md/fence "clojure"))
     (markdown ns-symbol doc)]))

(defn- sections [ns-symbol vars]
  (for [vars (->> (sort-by (comp count title) vars)
                  (group-by (comp md/anchor title))
                  vals
                  (sort-by (comp title first)))]
    [(str "### " (title (first vars))) (map (partial described ns-symbol) vars)]))

(defn page []
  (run! (comp require first) namespaces)
  (md/page "Clojure API" "the docstrings of the public namespaces"
           (md/table ["Namespace" "Alias"] (for [[n alias] namespaces] [(md/link (md/code n) (str n)) (md/code alias)]))
           (for [[n] namespaces
                 :let [{own false, fluree true} (group-by (comp boolean :fluree meta) (publics n))]]
             [(str "## " n)
              (markdown n (:doc (meta (the-ns n))))
              (sections n own)
              (when fluree
                [(str "## " n " for fluree/raft")
                 "Only programs that were [written for fluree/raft](from-fluree-raft.md) need these functions."
                 (sections n fluree)])])))
