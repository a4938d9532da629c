(ns quorate.docs-test
  "Tests the documentation: the code in its pages runs, and its tables match the program.

  Each page has a test for each of its languages, such as `clojure-in-locks` and `java-in-locks`.

  - Clojure blocks run in order in one namespace. `; => VALUE` after a form is its expected result; words may follow.
    `...` in VALUE, also in a string, matches any rest.
  - Java blocks become one program, with the usual packages imported. A block that begins with `static` or `@` holds
    members of its class; the others run in order in `main`. `// TEXT` after a `println` is the expected line.
  - A Java block that begins with `// From FILE` is not run, but compared with that file of examples/spring-boot.
  - Paths \"/tmp/quorate...\" and \"data/...\" are replaced by a temporary directory.
  - Ports in addresses \"127.0.0.1:PORT\" are replaced by free ones."
  (:require [clojure.java.io :as io]
            [clojure.set :as set]
            [clojure.string :as str]
            [clojure.test :refer [deftest is testing]]
            [quorate.clusters :as clusters]
            [quorate.impl.config :as config]
            [quorate.kv]
            [quorate.raft :as raft])
  (:import (clojure.lang LineNumberingPushbackReader)
           (java.io ByteArrayOutputStream File PrintStream StringReader)
           (java.net URL URLClassLoader)
           (java.util.function LongConsumer)
           (javax.tools ToolProvider)))

(set! *warn-on-reflection* true)

(def ^:private not-run
  "By language, the pages whose code is a fragment, or is run by another test."
  {"clojure" #{"configuration" "embedding-http" "getting-started" "security"}
   "java"    #{"embedding-http" "getting-started" "installation" "shedlock" "spring-boot" "spring-details" "testing"}})

;; -------------------------------------------------------------------------------------------------- reading a page

(defn- blocks
  "The code blocks of a page in `language`, each as `[line text]`."
  [language page]
  (loop [[line & lines] (str/split-lines page), n 1, found [], open nil]
    (cond
      (nil? line) found
      (and open (str/starts-with? line "```")) (recur lines (inc n) (conj found open) nil)
      open        (recur lines (inc n) found (update open 1 str line "\n"))
      (= (str "```" language) line)            (recur lines (inc n) found [(inc n) ""])
      :else       (recur lines (inc n) found nil))))

(defn- read-form
  "The first form of `text`, its source with the comments before it, and the rest of the text; nil if there is none."
  [text]
  (let [in   (doto (LineNumberingPushbackReader. (StringReader. text)) .captureString)
        form (read {:eof ::end} in)]
    (when-not (= ::end form)
      (let [own (.getString in)]
        [form own (subs text (count own))]))))

(defn- expected
  "`[value]`, the expected result in the comment after a form; nil if there is none."
  [behind]
  (when-let [[_ text] (re-find #"\A\s*;+ => (.*(?:\n\s*;.*)*)" behind)]
    ;; Twice, because a map needs an even number of forms.
    [(read-string (-> text
                      (str/replace #"\n\s*;+" "\n")
                      (str/replace #"\.\.\.(?=\s*[\])}])" "... ...")))]))

(defn- like?
  "Whether the result `found` matches `said`, the one in the page."
  [said found]
  (let [open? (and (coll? said) (some #{'...} (if (map? said) (keys said) said)))]
    (cond
      (and (string? said) (string? found) (str/ends-with? said "..."))
      (str/starts-with? found (str/replace said #"\.\.\.$" ""))

      (and (map? said) (map? found))
      (let [said (dissoc said '...)]
        (and (or open? (= (count said) (count found)))
             (every? (fn [[k v]] (and (contains? found k) (like? v (get found k)))) said)))

      (and (sequential? said) (sequential? found))
      (let [said (take-while #(not= '... %) said)]
        (and ((if open? <= =) (count said) (count found))
             (every? true? (map like? said found))))

      :else (= said found))))

;; ----------------------------------------------------------------------------------------------------- running it

(defn- elsewhere
  "`code` with temporary directories and free ports."
  [code directory]
  (let [places (distinct (re-seq #"127\.0\.0\.1:\d+" code))
        free   (zipmap places (clusters/free-addresses (count places)))]
    (-> code
        (str/replace #"\"/?(tmp/quorate|data/)" (str "\"" directory "/$1"))
        (str/replace #"127\.0\.0\.1:\d+" free))))

(defn- lines-in [text]
  (count (re-seq #"\n" text)))

(defn- run-block
  "Evaluates the forms of `code`, which begins at `line` of `page`, in order."
  [page line code]
  (loop [text code, line line]
    (when-let [[form own behind] (read-form text)]
      (let [end   (+ (long line) (lines-in own))
            at    (str page ":" end ": " (str/trim own))
            value (try (eval form)
                       (catch Throwable t (throw (ex-info at {} t))))
            found (if (var? value) @value value)]
        (when-let [[said] (expected behind)]
          (is (like? said found) (str at "\nreturned " (pr-str found) "\nand not  " (pr-str said))))
        (recur behind end)))))

(defn- closing-nodes
  "Calls `(f)`, and closes the nodes and clients that it leaves open."
  [f]
  (let [alive (set (raft/running))]
    (try (f)
         (finally (run! raft/close (remove alive (raft/running)))))))

(defn- on-page
  "Calls `(f text)` with the text of `page`. Its data go to a temporary directory, and its nodes are closed at the end."
  [page f]
  (clusters/with-directory
   (fn [directory]
     ;; Longer timeouts than in the page, since other tests use the machine, too.
     (closing-nodes #(with-redefs [config/defaults (assoc config/defaults :default-command-timeout 20000)]
                       (f (elsewhere (slurp page) directory)))))))

(defn- in-new-namespace [f]
  (let [home (create-ns (gensym "quorate.docs-test.page"))]
    (try
      (binding [*ns* home, *warn-on-reflection* false]
        (refer-clojure)
        (f))
      (finally
        (remove-ns (ns-name home))))))

(defn- run-page [page text]
  (in-new-namespace #(doseq [[line code] (blocks "clojure" text)]
                       (run-block page line code))))

;; ------------------------------------------------------------------------------------------------------------ Java

(def ^:private usual-imports
  (for [package ["java.net" "java.nio.charset" "java.nio.file" "java.time" "java.util" "java.util.concurrent"
                 "java.util.concurrent.locks" "quorate.java"]]
    (str "import " package ".*;\n")))

(defn- java-program
  "The source of a class `Page`, from imports, members and the body of `main`."
  [code]
  (let [{:keys [imports members steps]}
        (group-by #(condp re-find % #"\Aimport " :imports, #"\A(static|@)" :members, :steps) code)]
    (str (str/join (concat usual-imports imports))
         "public final class Page {\n" (str/join "\n" members)
         "public static void main(String[] arguments) throws Exception {\n" (str/join "\n" steps) "}\n}\n")))

(defn- compiled
  "Compiles `source` in `directory`, with warnings as errors, and returns the class."
  ^Class [source directory]
  (let [file     (doto (io/file directory "Page.java") (spit source))
        messages (ByteArrayOutputStream.)
        options  ["--release" "25" "-Xlint:all,-path" "-Werror" "-d" (str directory)
                  "-cp" (System/getProperty "java.class.path") (str file)]]
    (is (zero? (.run (ToolProvider/getSystemJavaCompiler) nil messages messages (into-array String options)))
        (str messages))
    (Class/forName "Page" true (URLClassLoader. (into-array URL [(.toURL (.toURI (io/file directory)))])
                                                (.getContextClassLoader (Thread/currentThread))))))

(defn- printed-by
  "The lines that the `main` of `program` prints."
  [^Class program]
  (let [out System/out, said (ByteArrayOutputStream.)]
    (try
      (System/setOut (PrintStream. said true))
      (.invoke (.getMethod program "main" (into-array Class [(class (make-array String 0))])) nil
               (object-array [(make-array String 0)]))
      (finally (System/setOut out)))
    (str/split-lines (str said))))

(defn- run-program
  "Compiles the Java blocks `code`, calls `(prepare class)`, and checks what the program prints."
  [code prepare]
  (clusters/with-directory
   (fn [directory]
     (is (= (map second (re-seq #"println\(.*\);\s+// (.+)" (str/join code)))
            (remove empty? (printed-by (doto (compiled (java-program code) directory) prepare))))))))

(defn- run-java [_page text]
  (run-program (map second (blocks "java" text)) identity))

(defn run-together
  "Runs the Clojure, Java and shell blocks of `text` in the order of the page; the last by calling `(sh line code)`."
  [page text sh]
  (let [others (into {} (for [[language run] {"clojure" (partial run-block page), "sh" sh}
                              [line code]    (blocks language text)]
                          [line #(run line code)]))
        ;; The Java program calls back for the other blocks, so that its variables last through them.
        steps  (into (sorted-map) (concat (blocks "java" text)
                                          (for [line (keys others)] [line (str "other.accept(" line ");\n")])))
        other  (reify LongConsumer (accept [_ line] ((others line))))]
    (closing-nodes
     (fn []
       (in-new-namespace
        #(run-program (cons "static public java.util.function.LongConsumer other;" (vals steps))
                      (fn [^Class program] (.set (.getField program "other") nil other))))))))

(defn- written-pages
  "The README and the manual, without the generated pages of its reference."
  []
  (concat [(io/file "README.md")]
          (sort (.listFiles (io/file "docs")))
          (filter #(str/ends-with? (str %) "-details.md") (sort (.listFiles (io/file "docs/reference"))))))

(doseq [^File page     (written-pages)
        :let           [[_ title] (re-matches #"(.*)\.md" (.getName page))]
        :when          (and title (not= "docs/README.md" (str page)))
        [language run] {"clojure" run-page, "java" run-java}
        :when          (and (seq (blocks language (slurp page))) (not (contains? (not-run language) title)))
        :let           [check #(is (nil? (on-page page (fn [text] (run page text) nil))))]]
  (intern *ns* (with-meta (symbol (str language "-in-" title)) {:test check})))

(defn- code-lines [text]
  (remove str/blank? (map str/trim (str/split-lines text))))

;; A reader who has run the README's example skips those steps of the tutorial.
(deftest the-first-tutorial-continues-the-readme
  (let [forms    #(read-string (str "[" (str/join (map second %)) "]"))
        ;; Each reading of #(..) names its arguments anew.
        plain    #(str/replace (pr-str %) #"__\d+#" "")
        example  (forms (take 1 (blocks "clojure" (slurp "README.md"))))
        tutorial (forms (blocks "clojure" (slurp "docs/first-state-machine.md")))]
    (is (seq example))
    (is (= (map plain example) (map plain (take (count example) tutorial))))))

;; The example's own tests run these. An excerpt may leave out lines only at its blank lines and before its last one.
(deftest excerpts-match-the-spring-example
  (let [sources  (into {} (for [^File file (file-seq (io/file "examples/spring-boot/src"))] [(.getName file) file]))
        excerpts (for [[_ code] (blocks "java" (slurp "docs/spring-boot.md"))
                       excerpt  (re-seq #"(?s)// From (\S+)\n(.*?)(?=// From |\z)" code)]
                   excerpt)]
    (is (seq excerpts))
    (doseq [[_ file code] excerpts
            part          (str/split code #"\n\n|\n(?=\}\n*\z)")]
      (is (str/includes? (str/join "\n" (code-lines (slurp (sources file)))) (str/join "\n" (code-lines part)))
          (str file " lacks:\n" part)))))

;; ---------------------------------------------------------------------------------------------- tables and the code

(defn- named
  "The code in the first cells of a page's tables that matches `pattern`."
  [page pattern]
  (into #{}
        (comp (keep #(second (re-find #"^\|([^|]*)\|" %)))
              (mapcat #(re-seq #"`([^`]+)`" %))
              (map second)
              (filter #(re-matches pattern %)))
        (str/split-lines (slurp page))))

(defn- same-names [in-code in-page]
  (is (empty? (set/difference in-code in-page)) "the page lacks them")
  (is (empty? (set/difference in-page in-code)) "the code does not know them"))

(deftest every-error-is-described
  (let [sources (filter #(str/ends-with? (str %) ".clj") (mapcat (comp file-seq io/file) ["clj/src" "clj/server"]))]
    (same-names (into #{} (mapcat #(re-seq #":raft/[a-z-]+" (slurp %))) sources)
                (named "docs/errors.md" #":raft/[a-z-]+"))))

;; ------------------------------------------------------------------------------------------------------------ links

(defn- documents
  "All pages of the documentation."
  []
  (->> (concat (.listFiles (io/file ".")) (mapcat #(file-seq (io/file %)) ["clj" "docs" "examples" "tests"]))
       (filter #(str/ends-with? (str %) ".md"))))

(defn- prose [page]
  (str/replace (slurp page) #"(?s)```.*?```" ""))

(defn- anchors
  "The anchors of a page's headings."
  [page]
  (into #{}
        (map (fn [[_ heading]] (-> (str/lower-case heading)
                                   (str/replace #"[^\p{L}\p{N}_ -]" "")
                                   (str/replace " " "-"))))
        (re-seq #"(?m)^#+ (.*)$" (prose page))))

(deftest every-link-leads-somewhere
  (doseq [^File page (documents)
          [link path anchor] (re-seq #"\]\((?!\w+:)([^)#\s]*)#?([^)\s]*)\)" (prose page))
          :let [target (if (= "" path) page (io/file (.getParentFile page) path))]]
    (testing (str page " " link)
      (is (.exists ^File target))
      (when (and (seq anchor) (.exists ^File target))
        (is (contains? (anchors target) anchor))))))
