(ns bench.side-by-side.publish
  "Writes the tables and the plot of `bench.side-by-side` beside its rows. Its -main puts them into the docs."
  (:require [bench.side-by-side.figures :as figures]
            [bench.side-by-side.plot :as plot]
            [clojure.java.io :as io]
            [clojure.string :as str]
            [clojure.walk :as walk]
            [quorate.ring.json :as json]))

(defn- refuse! [& words]
  (throw (ex-info (apply str words) {})))

(defn- read-rows
  "The `:machine` and the measured `:rows` in the directory `out`. Of a repeated measurement, the last one counts."
  [out]
  (let [file (io/file out "side-by-side.jsonl")
        _    (when-not (.exists file) (refuse! file " does not exist. Run make bench-side-by-side first."))
        all  (map #(walk/keywordize-keys (json/read %)) (str/split-lines (slurp file)))]
    {:machine (:more (last (filter #(= "machine" (:system %)) all)))
     :rows    (map peek (vals (group-by (juxt :system :variant :round) (filter :ops_per_s all))))}))

(defn- sections
  "The generated text, by the name of its place in the docs."
  [{:keys [rows], {:keys [cores processor java]} :machine}]
  (let [rounds (count (set (map :round rows)))
        total  (reduce min (map (comp :keys :more) rows))
        setup  (str (if (= 1 rounds) "One round" (str "Medians of " rounds " rounds")) " on " (figures/number total)
                    " keys. Three servers and the client share " cores " cores (" processor "), with Java " java ".")]
    (array-map "headline" (str (figures/headline rows) "\n\n" setup)
               "ratios"   (figures/ratio-table rows)
               "details"  (str setup "\n\n" (figures/details rows)))))

(defn write!
  "Writes side-by-side.md and side-by-side.svg into `out`, from the rows there. Returns the table of ratios."
  [out]
  (let [{:keys [rows] :as results} (read-rows out)]
    (when (empty? rows)
      (refuse! "Nothing was measured."))
    (spit (io/file out "side-by-side.svg") (plot/svg rows))
    (spit (io/file out "side-by-side.md") (str (str/join "\n\n" (vals (sections results))) "\n"))
    (figures/ratio-table rows)))

(defn replace-section
  "`document` with `text` between the comments that mark `section`."
  [document section text]
  (let [[begin end] (map #(str "<!-- " section " " % " -->") ["begins" "ends"])
        [from to]   (map #(or (str/index-of document %) (refuse! "The line " % " is missing.")) [begin end])]
    (str (subs document 0 from) begin "\n\n" text "\n\n" (subs document to))))

(defn- publish! [out]
  (let [{:keys [rows] :as results} (read-rows out)
        missing (concat (remove (set (map :variant rows)) figures/headline-cases)
                        (remove (set (map :system rows)) figures/headline-systems))]
    (when (seq missing)
      (refuse! "The run in " out " lacks " (str/join ", " missing) ". Publish a full run."))
    (when-not (every? #{100000 1000000} (map (comp :keys :more) rows))
      (refuse! "The run in " out " did not use 100,000 keys, which the docs describe. Publish a full run."))
    (doseq [[section text] (sections results)
            :let [file (if (= "headline" section) "README.md" "docs/benchmark-results.md")]]
      (spit file (replace-section (slurp file) section text)))
    (spit "docs/images/side-by-side.svg" (plot/svg rows))
    (println "Updated README.md, docs/benchmark-results.md and docs/images/side-by-side.svg.")))

(defn -main [out]
  (try (publish! out)
       (catch clojure.lang.ExceptionInfo e
         (binding [*out* *err*] (println (ex-message e)))
         (System/exit 1))))
