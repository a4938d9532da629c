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

(def ^:private stolen-max "With more of the CPU time taken by the hypervisor, a figure means little." 0.2)

(defn flaws
  "Why the `rows` of one part must not be published. Each of `wanted` names a row that must exist, by some of
  `:system`, `:variant`, `:n` and `:keys`."
  [rows wanted]
  (let [subject (fn [row] (assoc (select-keys row [:system :variant :n]) :keys (figures/size row)))
        label   #(str/join " " (keep % [:system :variant :n :keys]))
        rounds  (frequencies (map subject rows))
        most    (reduce max 0 (vals rounds))]
    (concat (for [each wanted, :when (not-any? #(= each (select-keys % (keys each))) (keys rounds))]
              (str (label each) " is missing"))
            (for [[each n] rounds, :when (< n most)]
              (str (label each) " has " n " of " most " rounds"))
            (for [row rows, :when (:leader_changed (:more row))]
              (str (label (subject row)) " had a change of leader"))
            (for [row rows, :when (<= stolen-max (:stolen (:more row) 0))]
              (str (label (subject row)) " lost too much CPU time to the hypervisor")))))

(def ^:private wanted-stores
  (for [system figures/headline-systems, variant figures/headline-cases
        :when  (not (and (= "etcd" system) (str/includes? variant "jobs")))]
    {:system system, :variant variant, :keys 1000000}))

(def ^:private wanted-entries
  (for [[system variant] (cons [(first figures/libraries) "edn"] (map #(vector % "bytes") figures/libraries))
        n                [1 64 1024]]
    {:system system, :variant variant, :n n}))

(defn- wanted-sizes [rows]
  (for [size    (into #{10000 10000000} (map figures/size) rows)
        system  figures/storage-systems
        variant figures/size-cases]
    {:system system, :variant variant, :keys size}))

(def places
  "The generated sections of each page."
  {"docs/benchmark-results.md" ["headline" "ratios" "details" "sizes" "new-entry headline" "new-entry"]})

(defn- publish! [out]
  (let [{:keys [rows] :as results} (read-rows out "side-by-side")
        entries (:rows (read-rows out "new-entry"))
        sizes   (:rows (read-rows out "sizes"))]
    (when-let [found (seq (concat (flaws rows wanted-stores) (flaws entries wanted-entries)
                                  (flaws sizes (wanted-sizes sizes))))]
      (refuse! "The run in " out " cannot be published: " (str/join "; " found) ". Repeat these with KEEP=1."))
    (let [texts (assoc (sections results)
                       "new-entry headline" (figures/new-entry-headline entries)
                       "new-entry" (figures/new-entry-ratios entries)
                       "sizes" (str "![The table as a plot](images/sizes.svg)\n\n" (figures/sizes-table sizes)))
          ;; Nothing is written unless everything can be.
          files (into {"docs/images/side-by-side.svg" (plot/svg rows), "docs/images/sizes.svg" (size-plot/svg sizes)}
                      (for [[file names] places]
                        [file (reduce #(replace-section %1 %2 (texts %2)) (slurp file) names)]))]
      (doseq [[file text] files]
        (spit file text)))
    (println "Updated docs/benchmark-results.md and the plots in docs/images. Copy the new figures into README.md.")))

(defn -main [out]
  (try (publish! out)
       (catch clojure.lang.ExceptionInfo e
         (binding [*out* *err*] (println (ex-message e)))
         (System/exit 1))))
