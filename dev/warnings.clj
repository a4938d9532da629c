;; Compiles every Clojure file under the given folders, once, and fails on warnings: about reflection in all files, about boxed
;; arithmetic only under clj/, whose folders must come first. Warnings from libraries are ignored.
(require '[clojure.java.io :as io] '[clojure.string :as str])
(import '(java.io File PrintWriter StringWriter))

(defn- clojure-files [folder]
  (->> (file-seq (io/file folder))
       (filter #(and (.isFile ^File %) (re-find #"\.cljc?$" (.getName ^File %))))
       (sort-by str)))

(def ^:private loaded-before (loaded-libs))

(defn- compiled?
  "Whether `file` was compiled because another one requires it."
  [file]
  (let [lib (some-> (re-find #"\A\(ns ([\w.-]+)" (slurp file)) second symbol)]
    (and (contains? (loaded-libs) lib) (not (contains? loaded-before lib)))))

(defn- about?
  "Whether a line of the compiler is a warning about one of `files`. It names a required file by its path on the class path, and a
  replaced name by its namespace."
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

(let [files    (mapcat clojure-files *command-line-args*)
      warnings (into [] (comp (remove compiled?) (mapcat #(warnings-of files %))) files)]
  (run! println warnings)
  (println (count files) "files," (count warnings) "warnings")
  (shutdown-agents)
  (System/exit (if (and (seq files) (empty? warnings)) 0 1)))
