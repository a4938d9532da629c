(ns bench.side-by-side.publish
  "Writes the tables and plots of `bench.side-by-side` and `bench.sizes` beside their rows. Its -main puts them, and
  those of `bench.new-entry`, into the docs."
  (:require [bench.side-by-side.figures :as figures]
            [bench.side-by-side.plot :as plot]
            [bench.side-by-side.size-plot :as size-plot]
            [clojure.java.io :as io]
            [clojure.string :as str]
            [clojure.walk :as walk]
            [quorate.ring.json :as json]))

(defn- refuse! [& words]
  (throw (ex-info (apply str words) {})))

(defn- read-rows
  "The `:machine` and the measured `:rows` of `part` in the directory `out`. Of a repeated measurement, the last
  one counts."
  [out part]
  (let [file (io/file out (str part ".jsonl"))
        _    (when-not (.exists file) (refuse! file " does not exist. Run make bench PARTS=" part " first."))
        all  (map #(walk/keywordize-keys (json/read %)) (str/split-lines (slurp file)))]
    {:machine (:more (last (filter #(= "machine" (:system %)) all)))
     :rows    (map peek (vals (group-by (juxt :system :variant :n figures/size :round) (filter :ops_per_s all))))}))

(defn- sections
  "The generated text, by the name of its place in the docs."
  [{:keys [rows], {:keys [cores processor java]} :machine}]
  (let [rounds (count (set (map :round rows)))
        total  (reduce max (map figures/size rows))
        setup  (str (if (= 1 rounds) "One round" (str "Medians of " rounds " rounds")) " on " (figures/number total)
                    " keys. Three servers and the client share " cores " cores (" processor "), with Java " java ".")]
    (array-map "headline" (str (figures/headline rows) "\n\n" setup)
               "ratios"   (figures/ratio-table rows)
               "details"  (str setup "\n\n" (figures/details rows)))))

(defn write!
  "Writes side-by-side.md and side-by-side.svg into `out`, from the rows there. Returns the table of ratios."
  [out]
  (let [{:keys [rows] :as results} (read-rows out "side-by-side")]
    (when (empty? rows)
      (refuse! "Nothing was measured."))
    (spit (io/file out "side-by-side.svg") (plot/svg rows))
    (spit (io/file out "side-by-side.md") (str (str/join "\n\n" (vals (sections results))) "\n"))
    (figures/ratio-table rows)))

(defn write-sizes!
  "Writes sizes.svg into `out`, from the rows there. Returns their table."
  [out]
  (let [{:keys [rows]} (read-rows out "sizes")]
    (when (empty? rows)
      (refuse! "Nothing was measured."))
    (spit (io/file out "sizes.svg") (size-plot/svg rows))
    (figures/sizes-table rows)))

(defn replace-section
  "`document` with `text` between the comments that mark `section`."
  [document section text]
  (let [[begin end] (map #(str "<!-- " section " " % " -->") ["begins" "ends"])
        [from to]   (map #(or (str/index-of document %) (refuse! "The line " % " is missing.")) [begin end])]
    (str (subs document 0 from) begin "\n\n" text "\n\n" (subs document to))))

(defn- publish! [out]
  (let [{:keys [rows] :as results} (read-rows out "side-by-side")
        entries (:rows (read-rows out "new-entry"))
        sizes   (:rows (read-rows out "sizes"))
        missing (concat (remove (set (map :variant rows)) figures/headline-cases)
                        (remove (set (map :system rows)) figures/headline-systems)
                        (remove (set (map :system entries)) figures/libraries)
                        (remove (set (map figures/size sizes)) [10000 10000000]))]
    (when (seq missing)
      (refuse! "The run in " out " lacks " (str/join ", " missing) ". Publish a full run."))
    (when-not (every? #{100000 1000000} (map figures/size rows))
      (refuse! "The run in " out " did not use a million keys, which the docs describe. Publish a full run."))
    (doseq [[section text] (assoc (sections results)
                                  "new-entry headline" (figures/new-entry-headline entries)
                                  "new-entry" (figures/new-entry-ratios entries)
                                  "sizes" (figures/sizes-table sizes))
            :let [file (if (str/ends-with? section "headline") "README.md" "docs/benchmark-results.md")]]
      (spit file (replace-section (slurp file) section text)))
    (spit "docs/images/side-by-side.svg" (plot/svg rows))
    (spit "docs/images/sizes.svg" (size-plot/svg sizes))
    (println "Updated README.md, docs/benchmark-results.md and the plots in docs/images.")))

(defn -main [out]
  (try (publish! out)
       (catch clojure.lang.ExceptionInfo e
         (binding [*out* *err*] (println (ex-message e)))
         (System/exit 1))))
