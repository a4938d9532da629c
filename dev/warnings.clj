;; Compiles every Clojure file under the given folders, once, and fails on warnings: about reflection in all files,
;; about boxed arithmetic only under clj/, whose folders must come first. Warnings from libraries are ignored. Also
;; reports unused aliases and private vars, except in the files of dev/legacy-files.txt.
(require '[clojure.java.io :as io] '[clojure.string :as str])
(import '(java.io File PrintWriter StringWriter))

(defn- clojure-files [folder]
  (->> (file-seq (io/file folder))
       (filter #(and (.isFile ^File %) (re-find #"\.cljc?$" (.getName ^File %))))
       ;; These need another class path, so tests/compiled/run.sh checks them separately.
       (remove #(and (= "tests" folder) (str/starts-with? (str %) "tests/stock-ring/")))
       (sort-by str)))

(def ^:private loaded-before (loaded-libs))

(defn- lib-of [file]
  (some-> (re-find #"\A\(ns (?:\^\S+ )*([\w.-]+)" (slurp file)) second symbol))

(defn- compiled?
  "Whether `file` was compiled because another one requires it."
  [file]
  (let [lib (lib-of file)]
    (and (contains? (loaded-libs) lib) (not (contains? loaded-before lib)))))

(defn- about?
  "Whether a line of the compiler is a warning about one of `files`. It names a required file by its path on the class
  path, and a replaced name by its namespace."
  [files line]
  (if-let [path (second (re-find #"^(?:Reflection|Boxed math) warning, (.*?):\d" line))]
    (some #(str/ends-with? (.getAbsolutePath ^File %) path) files)
    (re-find #"^WARNING.* in namespace: (quorate\.|user|prepare)" line)))

(defn- warnings-of
  "Loads `file`. Returns the warnings about `files` that this causes, or the reason why it does not compile."
  [files ^File file]
  (let [err (StringWriter.)]
    (try
      (binding [*err*                (PrintWriter. err true)
                *warn-on-reflection* true
                *unchecked-math*     (if (str/starts-with? (str file) "clj/") :warn-on-boxed false)]
        (load-file (str file)))
      (filter #(about? files %) (str/split-lines (str err)))
      (catch Throwable e
        [(str file " does not compile: " (or (some-> e ex-cause ex-message) (ex-message e)))]))))

(defn- identifiers
  "All symbols and keywords in `file`, including its metadata, as read in the namespace `space`."
  [file space]
  (->> (binding [*ns* space, *default-data-reader-fn* (fn [_ form] form)]
         (read-string {:read-cond :allow} (str "[" (slurp file) "\n]")))
       (tree-seq any? #(concat (meta %) (when (coll? %) %)))
       (filter ident?)))

(defn- unused
  "Warnings about the unused aliases and private vars of `file`, which has been loaded."
  [file]
  (when-let [space (some-> (lib-of file) find-ns)]
    (let [found    (identifiers file space)
          prefixes (set (keep namespace found))
          mentions (frequencies (for [x found :when (and (symbol? x) (contains? #{nil (str space)} (namespace x)))]
                                  (name x)))]
      (concat (for [[alias target] (ns-aliases space)
                    ;; The reader expands aliases in syntax quotes and ::keywords.
                    :when (not-any? prefixes [(str alias) (str target)])]
                (str file ": unused alias " alias))
              (for [[sym var] (ns-interns space)
                    :when (and (:private (meta var)) (= 1 (mentions (name sym))))]
                (str file ": unused private var " sym))))))

(let [files    (mapcat clojure-files *command-line-args*)
      legacy?  (comp (set (str/split-lines (slurp "dev/legacy-files.txt"))) str)
      warnings (-> (into [] (comp (remove compiled?) (mapcat #(warnings-of files %))) files)
                   (into (comp (remove legacy?) (mapcat unused)) files))]
  (run! println warnings)
  (println (count files) "files," (count warnings) "warnings")
  (shutdown-agents)
  (System/exit (if (and (seq files) (empty? warnings)) 0 1)))
