(ns quorate.reference-test
  "The generated pages in docs/reference are current. With QUORATE_REWRITE=1, these tests rewrite them."
  (:require [clojure.java.io :as io]
            [clojure.string :as str]
            [clojure.test :refer [deftest is]]
            [quorate.cli :as cli]
            [quorate.cli.details :as details]
            [quorate.reference.commands :as commands]
            [quorate.reference.docstrings :as docstrings]
            [quorate.reference.markdown :as md]
            [quorate.reference.metrics :as metrics]
            [quorate.reference.routes :as routes]
            [quorate.reference.settings :as settings]
            [quorate.ring.openapi :as openapi]
            [quorate.ring.openapi.descriptions :as descriptions]))

(set! *warn-on-reflection* true)

(defn- check [title current]
  (let [file     (str "docs/reference/" title ".md")
        headings (map second (re-seq #"(?m)^#+ (.*)" (str/replace current #"(?s)```.*?```" "")))]
    (when (System/getenv "QUORATE_REWRITE")
      (spit file current))
    (is (nil? (first (remove #(apply = %) (map vector (conj (str/split-lines (slurp file)) :end)
                                               (conj (str/split-lines current) :end)))))
        (str file " is stale; run this test with QUORATE_REWRITE=1."))
    (is (empty? (for [[anchor n] (frequencies (map md/anchor headings)) :when (not= 1 n)] anchor))
        "links to these headings would be ambiguous")))

(deftest every-description-belongs-to-a-route-or-command
  (is (empty? (remove (set (map :id openapi/documented)) (keys descriptions/all))))
  (is (empty? (remove @#'cli/commands (keys @#'details/texts)))))

(deftest every-namespace-for-applications-is-in-the-reference
  (is (= (set (map first docstrings/namespaces))
         (set (for [file  (mapcat #(.list (io/file % "quorate")) ["clj/src" "clj/server"])
                    :let  [[_ title] (re-matches #"(.*)\.clj" file)]
                    :when (and title (not (#{"cli" "load" "spi"} title)))]
                (symbol (str "quorate." title)))))))

(deftest settings-are-current (check "settings" (settings/page)))
(deftest routes-are-current (check "routes" (routes/page)))
(deftest metrics-are-current (check "metrics" (metrics/page)))
(deftest commands-are-current (check "commands" (commands/page)))
(deftest docstrings-are-current (check "clojure" (docstrings/page)))
