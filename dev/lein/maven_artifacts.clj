(ns leiningen.maven-artifacts
  "Implements the Leiningen task `published`: writes each artifact with its pom, sources and documentation."
  (:require [cemerick.pomegranate.aether :as aether]
            [clojure.data.xml :as xml]
            [clojure.java.io :as io]
            [clojure.string :as str]
            [leiningen.core.classpath :as classpath]
            [leiningen.core.eval :as eval]
            [leiningen.core.main :as main]
            [leiningen.integrations :as integrations]
            [leiningen.jars :as jars]
            [leiningen.pom :as pom])
  (:import (java.io File)))

(xml/alias-uri 'maven pom/pom-uri)

(defn- server-file?
  "The Java package `quorate` stays whole in the library, including the classes of quorate.ring, quorate.cli and
  quorate.load: two modules cannot share a package."
  [path]
  (re-find #"^quorate/((ring|http|load|cli|tools|common|page)/|logging\.)" path))

(defn- junit-file?
  "In the library, its module would need JUnit's. Maven would then put JUnit on the module path, where the tests of a
  modular project cannot read it."
  [path]
  (str/starts-with? path "quorate/java/junit/"))

(defn- library-file?
  "Excludes the classes of dependencies, which AOT compilation writes too."
  [path]
  (not (or (server-file? path) (junit-file? path) (re-find #"^(?!quorate/).*\.class$|^done$" path))))

(defn- javadoc! [{:keys [java-source-paths target-path] :as project}]
  (jars/delete-tree! (io/file target-path "javadoc"))
  (jars/jdk-tool! "javadoc" "-quiet" "-Xdoclint:none" "-notimestamp" "-windowtitle" "Quorate"
                  "-d" (io/file target-path "javadoc")
                  "-classpath" (str/join File/pathSeparator (classpath/get-classpath project))
                  (filter #(re-find #"quorate/(java|jni)/.*\.java$" (str %))
                          (mapcat (comp file-seq io/file) java-source-paths))))

(defn- module-descriptor! [{:keys [root version compile-path target-path] :as project}]
  (let [modules (filter #(re-find #"/clojure-[^/]*\.jar$" %) (classpath/get-classpath project))]
    (jars/jdk-tool! "javac" "-proc:none" "--release" "25" "--module-version" version
                    "--module-path" (str/join File/pathSeparator modules)
                    "--patch-module" (str "quorate=" compile-path)
                    "-d" (io/file target-path "module")
                    (io/file root "clj/module/module-info.java"))))

(defn- core-artifacts
  "Describes each artifact. `:include?` selects its files from the directories in `:contents` and `:sources`.
  `:build!` runs first, with the jars of Quorate's artifacts that this one needs, and all other dependencies."
  [{:keys [root target-path] :as project}]
  (let [library-and (fn [profile] (cons :quorate (get-in (meta project) [:profiles profile :dependencies])))
        ;; No sources beside the classes: Clojure would recompile them wherever a repackaged jar loses its
        ;; timestamps, as in a Spring Boot fat jar.
        compiled    (cons (:compile-path project) (:resource-paths project))
        sources     (list* (io/file root "clj/src") (io/file root "clj/server") (:java-source-paths project))]
    [{:name         "quorate"
      :description  (:description project)
      :dependencies (:dependencies (:without-profiles (meta project)))
      :build!       (fn [_ _] (javadoc! project) (module-descriptor! project))
      :contents     compiled
      :extra        {"module-info.class" (io/file target-path "module/module-info.class")}
      :sources      sources
      :docs         (io/file target-path "javadoc")
      :include?     library-file?}
     {:name         "quorate-server"
      :description  "Quorate's HTTP API, console, command line and load generator."
      :dependencies (library-and :programs)
      :contents     compiled
      :sources      sources
      :docs         (io/file root "docs")
      :include?     server-file?}
     {:name         "quorate-junit"
      :description  "A JUnit extension that starts Quorate clusters."
      ;; Projects choose their own version of JUnit.
      :dependencies (map #(if (vector? %) (conj % :scope "provided") %) (library-and :provided))
      :contents     compiled
      :sources      sources
      :docs         (io/file target-path "javadoc")
      :include?     junit-file?}
     {:name         "quorate-fluree"
      :description  "The namespaces of fluree/raft, implemented by Quorate."
      :dependencies (library-and :fluree)
      :contents     [(io/file root "clj/fluree")]
      :sources      [(io/file root "clj/fluree")]
      :docs         (io/file root "docs")
      :include?     any?}]))

(defn- own-name
  "The name of the artifact if `dependency` is one of Quorate's own, written `:name` or `[:name & options]`."
  [dependency]
  (let [id (if (keyword? dependency) dependency (first dependency))]
    (when (keyword? id) (name id))))

(defn- with-needed
  "The artifacts with these `names` and those that they depend on, each after its dependencies."
  ([all names] (with-needed all names []))
  ([all names dependents]
   (distinct
    (mapcat (fn [name]
              (let [artifact (first (filter #(= name (:name %)) all))
                    path     (conj dependents name)]
                (when-not artifact
                  (main/abort (str "There is no artifact " name ", only " (str/join ", " (map :name all)) ".")))
                (when (some #{name} dependents)
                  (main/abort (str "These artifacts depend on each other: " (str/join ", " path) ".")))
                (concat (with-needed all (keep own-name (:dependencies artifact)) path) [artifact])))
            names))))

(defn- pom-xml
  "A minimal pom. Leiningen's own would name this machine's repositories and directories."
  [{:keys [group version license url scm developers]} {:keys [name description dependencies]}]
  (xml/indent-str
   (xml/sexp-as-element
    [::maven/project {:xmlns pom/pom-uri}
     [::maven/modelVersion "4.0.0"]
     [::maven/groupId group]
     [::maven/artifactId name]
     [::maven/version version]
     [::maven/name name]
     [::maven/description description]
     (when url [::maven/url url])
     [::maven/licenses [::maven/license [::maven/name (:name license)] [::maven/url (:url license)]]]
     (when (seq developers)
       [::maven/developers (for [{:keys [name email]} developers]
                             [::maven/developer [::maven/name name] [::maven/email email]])])
     (when scm
       [::maven/scm
        [::maven/connection (str "scm:git:" scm)]
        [::maven/developerConnection (str "scm:git:" scm)]
        [::maven/url (str/replace scm #"\.git$" "")]])
     (#'pom/xml-tags :dependencies (for [dependency dependencies]
                                     (if-let [own (own-name dependency)]
                                       (into [(symbol group own) version] (when (vector? dependency) (rest dependency)))
                                       dependency)))])))

(defn- manifest [name version]
  (str "Manifest-Version: 1.0\n"
       "Implementation-Title: " name "\n"
       "Implementation-Version: " version "\n"
       "Automatic-Module-Name: " (str/replace name "-" ".") "\n"))

(defn- file-of [{:keys [target-path version]} {:keys [name]} ending]
  (io/file target-path (str name "-" version ending)))

(defn- write-artifact!
  "Writes an artifact's files, and returns them as arguments for pomegranate."
  [{:keys [root group version] :as project} {:keys [name contents extra sources docs include?] :as artifact}]
  (let [file     (partial file-of project artifact)
        pom      (pom-xml project artifact)
        licence  {"META-INF/LICENSE" (io/file root "LICENSE")}
        included (fn [folders] (into licence (filter (comp include? key)) (jars/files folders)))]
    (jars/write! (file ".jar") (merge (included contents) extra
                                      {"META-INF/MANIFEST.MF" (manifest name version)
                                       ;; tools.deps reads it from a jar given as :local/root.
                                       (str "META-INF/maven/" group "/" name "/pom.xml") pom}))
    (jars/write! (file "-sources.jar") (included sources))
    (jars/write! (file "-javadoc.jar") (merge licence (jars/files [docs])))
    (spit (file ".pom") pom)
    {:coordinates  [(symbol group name) version]
     :pom-file     (file ".pom")
     :artifact-map {[:extension "jar"]                       (file ".jar")
                    [:classifier "sources" :extension "jar"] (file "-sources.jar")
                    [:classifier "javadoc" :extension "jar"] (file "-javadoc.jar")}}))

(defn- build! [project all artifact]
  (when-let [f (:build! artifact)]
    (let [needed (with-needed all [(:name artifact)])]
      (f (map #(file-of project % ".jar") (butlast needed))
         ;; Its own come first, so that their versions win.
         (vals (reduce (fn [chosen [id :as dependency]] (if (chosen id) chosen (assoc chosen id dependency)))
                       (array-map)
                       (remove own-name (mapcat :dependencies (reverse needed)))))))))

(defn- variable
  "Refuses a value that the JVM could not decode, because a published pom cannot be corrected."
  [name]
  (let [value (not-empty (System/getenv name))]
    (when (some-> value (str/includes? "\uFFFD"))
      (main/abort (str name " has characters that cannot be decoded. Write it in UTF-8, and set LC_ALL=C.UTF-8.")))
    value))

(defn- release-details
  "What the publisher states in the environment; see docs/publishing.md."
  []
  (let [given     #(variable (str "QUORATE_" %))
        developer (fn [text]
                    (if-let [[_ name email] (re-matches #"\s*(\S.*?)\s+<(\S+)>\s*" text)]
                      {:name name, :email email}
                      (main/abort "QUORATE_DEVELOPERS must have the form 'NAME <EMAIL>; NAME <EMAIL>'.")))]
    (into {}
          (filter val)
          {:group      (given "GROUP")
           :url        (given "URL")
           :scm        (given "SCM")
           :developers (some->> (some-> (given "DEVELOPERS") (str/split #";")) (mapv developer))})))

(defn write!
  "See `leiningen.published/published`."
  [{:keys [target-path local-repo] :as project} & arguments]
  (let [project   (merge project (release-details))
        install?  (some #{"install"} arguments)
        all       (concat (core-artifacts project) (integrations/artifacts project))
        artifacts (doall (with-needed all (or (seq (remove #{"install"} arguments)) (map :name all))))]
    (eval/prep project)
    (doseq [artifact artifacts]
      (build! project all artifact)
      (let [files (mapcat identity (write-artifact! project artifact))]
        (if install?
          (apply aether/install :local-repo local-repo files)
          ;; Keeps the resolver's metadata out of the user's local repository.
          (apply aether/deploy :repository {"maven" {:url (str (.toURI (io/file target-path "maven")))}}
                 :local-repo (io/file target-path "notes") files)))
      (main/info (if install? "Installed" "Wrote") (str (file-of project artifact ".jar"))))))
