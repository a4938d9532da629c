;; Compiles every Clojure file under the given folders, once, and fails on warnings: about reflection in all files,
;; about boxed arithmetic only under clj/, which must come first. Warnings from libraries are ignored. Also reports
;; unused aliases, imports and private vars, except in the files of dev/legacy-files.txt.
;;
;; The property `classes` names a folder of compiled classes on the class path. The namespaces in it are not compiled
;; again; their bytecode is searched instead. The build cannot report boxing itself, because :warn-on-boxed would also
;; turn off the checks for overflow.
(require '[clojure.java.io :as io] '[clojure.string :as str])
(import '(clojure.lang Numbers WarnBoxedMath)
        '(java.io File PrintWriter StringWriter)
        '(java.lang.classfile ClassFile ClassFile$Option MethodModel)
        '(java.lang.classfile.instruction InvokeInstruction LineNumber)
        '(java.lang.invoke MethodType)
        '(java.lang.reflect Method))

(defn- clojure-files [folder]
  (->> (file-seq (io/file folder))
       (filter #(and (.isFile ^File %) (re-find #"\.cljc?$" (.getName ^File %))))
       ;; These need another class path, so dev/verify.sh checks them separately.
       (remove #(and (#{"tests" "examples"} folder) (re-find #"^(tests/stock-ring|examples/chat)/" (str %))))
       (sort-by str)))

(def ^:private loaded-before (loaded-libs))

(defn- lib-of [file]
  (some-> (re-find #"\A\(ns (?:\^\S+ )*([\w.-]+)" (slurp file)) second symbol))

(defn- compiled?
  "Whether `file` was compiled because another one requires it."
  [file]
  (let [lib (lib-of file)]
    (and (contains? (loaded-libs) lib) (not (contains? loaded-before lib)))))

(def ^:private classes (System/getProperty "classes"))

(defn- has-classes? [file]
  (and classes (.exists (io/file classes (str (str/escape (str (lib-of file)) {\. \/, \- \_}) "__init.class")))))

(def ^:private boxed-math
  "The names and descriptors of the methods that the compiler warns about."
  (set (for [^Method method (.getMethods Numbers)
             :when (if-let [^WarnBoxedMath mark (.getAnnotation method WarnBoxedMath)]
                     (.value mark)
                     (some #{Object Number} (.getParameterTypes method)))]
         [(.getName method)
          (.descriptorString (MethodType/methodType (.getReturnType method) (.getParameterTypes method)))])))

(defn- fault [^InvokeInstruction call]
  (let [method (str (.name call))]
    (case (.asInternalName (.owner call))
      "clojure/lang/Numbers"   (when (boxed-math [method (str (.type call))]) (str "boxed math: " method))
      "clojure/lang/Reflector" (when (re-find #"^(invoke|setInstanceField)" method) "reflection")
      nil)))

(defn- bytecode-warnings
  "Warnings about the reflection and boxed arithmetic in Quorate's classes below `folder`."
  [folder]
  (let [parser (ClassFile/of (make-array ClassFile$Option 0))]
    (for [^File file          (file-seq (io/file folder "quorate"))
          :when               (str/ends-with? (.getName file) ".class")
          ^MethodModel method (.methods (.parse ^ClassFile parser (.toPath file)))
          :let                [code (vec (.orElse (.code method) nil))]
          [index element]     (map-indexed vector code)
          :let                [problem (when (instance? InvokeInstruction element) (fault element))]
          :when               problem
          :let                [line (last (filter #(instance? LineNumber %) (take index code)))]]
      (str (subs (str file) (inc (count folder))) ", line " (some-> ^LineNumber line .line) ": " problem))))

(defn- about?
  "Whether a line of the compiler is a warning about one of `files`. It names a required file by its path on the class
  path, and a replaced name by its namespace."
  [files line]
  (if-let [path (second (re-find #"^(?:Reflection|Boxed math) warning, (.*?):\d" line))]
    (some #(str/ends-with? (.getAbsolutePath ^File %) path) files)
    (re-find #"^WARNING.* in namespace: (quorate\.|bench\.|examples\.|leiningen\.|user|prepare)" line)))

(defn- warnings-of
  "Loads `file`. Returns the warnings about `files` that this causes, or the reason why it does not compile."
  [files ^File file]
  (let [err (StringWriter.)]
    (try
      (binding [*err*                (PrintWriter. err true)
                *warn-on-reflection* true
                *unchecked-math*     (if (str/starts-with? (str file) "clj/") :warn-on-boxed false)]
        (if (has-classes? file) (require (lib-of file)) (load-file (str file))))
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
  "Warnings about the unused aliases, imports and private vars of `file`, which has been loaded."
  [file]
  (when-let [space (some-> (lib-of file) find-ns)]
    (let [found    (identifiers file space)
          prefixes (set (keep namespace found))
          mentions (frequencies (for [x found :when (and (symbol? x) (contains? #{nil (str space)} (namespace x)))]
                                  (name x)))
          ;; Foo, Foo., Foo/bar, and package.Foo as the reader expands it in a syntax quote.
          types    (frequencies (for [x found :when (symbol? x)]
                                  (re-find #"[^.]+(?=\.?$)" (or (namespace x) (name x)))))
          imported (->> (read-string {:read-cond :allow} (slurp file))
                        (filter #(and (seq? %) (= :import (first %))))
                        (mapcat rest)
                        (mapcat #(if (symbol? %) [(re-find #"[^.]+$" (str %))] (map str (rest %)))))]
      (concat (for [[alias target] (ns-aliases space)
                    ;; The reader expands aliases in syntax quotes and ::keywords.
                    :when (not-any? prefixes [(str alias) (str target)])]
                (str file ": unused alias " alias))
              (for [type imported :when (= 1 (types type))]
                (str file ": unused import " type))
              (for [[sym var] (ns-interns space)
                    :when (and (:private (meta var)) (= 1 (mentions (name sym))))]
                (str file ": unused private var " sym))))))

(let [files    (distinct (mapcat clojure-files *command-line-args*))
      legacy?  (comp (set (str/split-lines (slurp "dev/legacy-files.txt"))) str)
      warnings (-> (into [] (comp (remove compiled?) (mapcat #(warnings-of files %))) files)
                   (into (comp (remove legacy?) (mapcat unused)) files)
                   (into (some-> classes bytecode-warnings)))]
  (run! println warnings)
  (println (count files) "files," (count warnings) "warnings")
  (shutdown-agents)
  (System/exit (if (and (seq files) (empty? warnings)) 0 1)))
