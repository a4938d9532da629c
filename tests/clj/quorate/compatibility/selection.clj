(ns quorate.compatibility.selection
  "Loads an earlier release's test namespaces form by form, without the forms that depend on that release's internals.
  tests/compatibility/README.md states the rule."
  (:require [clojure.java.io :as io]
            [clojure.string :as str]
            [quorate.compatibility.moves :as moves])
  (:import (clojure.lang LineNumberingPushbackReader RT)
           (java.io StringReader)))

(set! *warn-on-reflection* true)

(def ^:private internal #"^quorate\.(impl|http)\b")

(def ^:private defaults
  "The one exception: its values are documented, and the test of the manual's examples raises a timeout in it."
  'quorate.impl.config/defaults)

(defn- undocumented?
  "True for the parts of the server and the command line. Tests may use them for as long as they exist, anywhere."
  [lib]
  (or (moves/moved? (str lib))
      (re-find #"^quorate\.(ring\.(?!(handler|main)$)|load\.|cli\.|spi\b)" (str lib))))

(def ^:private in-text
  "Internals in code for another JVM, and the release's scripts and REPL tools, which need its own sources."
  #"quorate\.impl\b|^bin/[\w-]+|^dev/[\w-]+\.sh|^clj/dev$")

(def ^:private ^:dynamic *checkout* "The canonical path of the folder with the tests." nil)

(defn- path-of [lib]
  (str/replace (namespace-munge lib) "." "/"))

(defn- test-source
  "The source of `lib` if it belongs to the tests."
  [lib]
  (when-let [url (io/resource (str (path-of lib) ".clj") (RT/baseLoader))]
    (when (and (str/starts-with? (str lib) "quorate.")
               (= "file" (.getProtocol url))
               (str/starts-with? (.getCanonicalPath (io/file url)) *checkout*))
      url)))

(defn- unavailable?
  "True if the namespace or class `lib` must not or cannot be loaded."
  [lib]
  (if (undocumented? lib)
    (not-any? #(io/resource (str (path-of lib) %)) ["__init.class" ".class" ".clj"])
    (re-find internal (str lib))))

(defn- parts
  "Everything in `form`, including type hints."
  [form]
  (tree-seq any? #(concat (some-> % meta :tag list) (when (coll? %) %)) form))

(defn- qualified
  "What `sym` means in the current namespace. A class stands for its constructor and its members."
  [sym]
  (if-let [prefix (some-> (namespace sym) symbol)]
    (symbol (str (get (ns-aliases *ns*) prefix prefix)) (name sym))
    (let [found (get (ns-map *ns*) sym)]
      (if (var? found)
        (symbol found)
        (symbol (str *ns*) (str/replace (name sym) #"(?<=.)\.$" ""))))))

(defn- reason-of-name [excluded sym]
  (let [full  (qualified sym)
        lib   (symbol (namespace full))
        found (some-> (find-ns lib) ns-interns (get (symbol (name full))))]
    (or (excluded full)
        (excluded (symbol (str *ns*) (str lib)))
        (when (re-find internal (name sym)) (str sym))
        (when-not (or (test-source lib) (= defaults full))
          (cond (unavailable? lib) (str lib)
                (if found
                  (and (str/starts-with? (str lib) "quorate.") (:private (meta found)))
                  (and (undocumented? lib) (find-ns lib)))
                (str full))))))

(defn- reason
  "The first internal that `form` depends on, or nil. `excluded` maps the names left out so far to their reasons."
  [excluded form]
  (some #(cond (symbol? %)            (reason-of-name excluded %)
               (string? %)            (re-find in-text %)
               (qualified-keyword? %) (when (re-find internal (namespace %)) (namespace %)))
        (parts form)))

(defn- defined-names [[head sym :as form]]
  (when (and (symbol? head) (str/starts-with? (name head) "def") (simple-symbol? sym))
    (case (name head)
      ("defrecord" "deftype") [sym (symbol (str "->" sym)) (symbol (str "map->" sym))]
      "defprotocol"           (cons sym (map first (filter seq? form)))
      "defmethod"             nil
      [sym])))

(defn- exclude! [state names why]
  (swap! state update :excluded into (for [sym names] [(symbol (str *ns*) (str sym)) why])))

(declare load!)

(defn- require! [state spec]
  (let [[lib & {:keys [as refer]}] (if (symbol? spec) [spec] spec)]
    (cond
      (test-source lib)  (load! state lib)
      (unavailable? lib) (create-ns lib)
      :else              (require lib))
    (when as (alias as lib))
    (if (= :all refer)
      (clojure.core/refer lib)
      (doseq [sym refer]
        (if-let [why (reason (:excluded @state) (symbol (str lib) (str sym)))]
          (exclude! state [sym] why)
          (clojure.core/refer lib :only [sym]))))))

(defn- import! [state spec]
  (doseq [class-name (if (symbol? spec) [(str spec)] (map #(str (first spec) "." %) (rest spec)))]
    (if (unavailable? class-name)
      (exclude! state [(peek (str/split class-name #"\."))] class-name)
      (eval `(import ~(symbol class-name))))))

(defn- enter!
  "Evaluates the `ns` form, but loads no internals."
  [state form]
  (let [clause? (fn [kinds clause] (and (seq? clause) (kinds (first clause))))
        specs   (fn [kind] (mapcat rest (filter #(clause? #{kind} %) form)))]
    (eval (remove #(clause? #{:require :import} %) form))
    (run! #(require! state %) (specs :require))
    (run! #(import! state %) (specs :import))))

(defn- without-docstring [[head sym doc & more :as form]]
  (if (and (defined-names form) (string? doc) (seq more)) (list* head sym more) form))

(defn- evaluate! [state lib form]
  (let [names (defined-names form)
        head  (some-> (first form) name)
        test? (contains? #{"deftest" "defspec"} head)
        id    (str lib "/" (or (first names) head))
        note! #(swap! state update-in [:tests lib] (fnil conj []) (assoc % :test id))]
    (if-let [why (reason (:excluded @state) (without-docstring form))]
      (do (exclude! state names why)
          (when test? (note! {:left-out why}))
          (when (= "use-fixtures" head) (swap! state assoc-in [:without-fixture lib] why)))
      (try (eval form)
           (when test? (note! {:var (resolve (first names))}))
           (catch Exception e
             (note! {:failures [(str "Does not load: " (or (ex-cause e) e))]}))))))

(defn- load! [state lib]
  (when-not (get-in @state [:tests lib])
    (swap! state assoc-in [:tests lib] [])
    (with-open [in (LineNumberingPushbackReader. (StringReader. (moves/updated (slurp (test-source lib)))))]
      (binding [*ns* *ns*, *file* (str (path-of lib) ".clj"), *warn-on-reflection* false
                *source-path* (str (peek (str/split (path-of lib) #"/")) ".clj")]
        (enter! state (read in))
        (doseq [form (take-while #(not= ::end %) (repeatedly #(read {:eof ::end} in)))]
          (evaluate! state lib form))))))

(defn loader
  "Returns a function that loads a test namespace from the folder `checkout` and returns its tests: maps of `:test`,
  the name, and one of `:var`, `:left-out`, the internal that it depends on, and `:failures`, if it does not compile."
  [checkout]
  (let [state (atom {:excluded {}})]
    (fn [lib]
      (binding [*checkout* (.getCanonicalPath (io/file checkout))]
        (load! state lib))
      (let [why (get-in @state [:without-fixture lib])]
        (for [test (get-in @state [:tests lib])]
          (if (and why (:var test)) {:test (:test test), :left-out why} test))))))
