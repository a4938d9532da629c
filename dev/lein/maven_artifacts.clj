(ns leiningen.maven-artifacts
  "Implements the Leiningen task `published`: writes each artifact with its pom, sources and documentation."
  (:require [cemerick.pomegranate.aether :as aether]
            [clojure.data.xml :as xml]
            [clojure.java.io :as io]
            [clojure.string :as str]
            [leiningen.core.classpath :as classpath]
            [leiningen.core.eval :as eval]
            [leiningen.core.main :as main]
            [leiningen.pom :as pom])
  (:import (java.io ByteArrayOutputStream File PrintStream)
           (java.util.jar JarEntry JarOutputStream)
           (java.util.spi ToolProvider)))

(xml/alias-uri 'maven pom/pom-uri)

(defn- server-file?
  "The Java package `quorate` stays whole in the library, including the classes of quorate.ring, quorate.cli and
  quorate.load: two modules cannot share a package."
  [path]
  (re-find #"^quorate/((ring|http|load|cli|tools|common|page)/|logging\.)" path))

(defn- library-file?
  "Excludes the classes of dependencies, which AOT compilation writes too."
  [path]
  (not (or (server-file? path) (re-find #"^(?!quorate/).*\.class$|^done$" path))))

(defn- artifacts
  "Describes each artifact. `:include?` selects its files from the directories in `:contents` and `:sources`."
  [{:keys [root group version target-path] :as project}]
  (let [library-and (fn [profile]
                      (into [[(symbol group "quorate") version]]
                            (get-in (meta project) [:profiles profile :dependencies])))
        ;; No sources beside the classes: Clojure would recompile them wherever a repackaged jar loses its
        ;; timestamps, as in a Spring Boot fat jar.
        compiled    (cons (:compile-path project) (:resource-paths project))
        sources     (cons (io/file root "clj/src") (:java-source-paths project))]
    [{:name         "quorate"
      :description  (:description project)
      :dependencies (:dependencies (:without-profiles (meta project)))
      :contents     compiled
      :extra        {"module-info.class" (io/file target-path "module/module-info.class")}
      :sources      sources
      :docs         (io/file target-path "javadoc")
      :include?     library-file?}
     {:name         "quorate-server"
      :description  "Quorate's HTTP API, web page, command line and load generator."
      :dependencies (library-and :programs)
      :contents     compiled
      :sources      sources
      :docs         (io/file root "docs")
      :include?     server-file?}
     {:name         "quorate-fluree"
      :description  "The namespaces of fluree/raft, implemented by Quorate."
      :dependencies (library-and :fluree)
      :contents     [(io/file root "clj/fluree")]
      :sources      [(io/file root "clj/fluree")]
      :docs         (io/file root "docs")
      :include?     any?}]))

(defn- pom-xml
  "A minimal pom. Leiningen's own would name this machine's repositories and directories."
  [{:keys [group version license url]} {:keys [name description dependencies]}]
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
     (#'pom/xml-tags :dependencies dependencies)])))

(defn- manifest [name version]
  (str "Manifest-Version: 1.0\n"
       "Implementation-Title: " name "\n"
       "Implementation-Version: " version "\n"
       "Automatic-Module-Name: " (str/replace name "-" ".") "\n"))

(defn- write-jar!
  "Writes a reproducible jar: `extra`, a map from path to content, and the files in `folders` that pass `include?`."
  [jar folders include? extra]
  (io/make-parents jar)
  (let [files (into extra
                    (for [folder folders
                          file   (file-seq (io/file folder))
                          :let   [path (str (.relativize (.toPath (io/file folder)) (.toPath ^File file)))]
                          :when  (and (.isFile ^File file) (include? path))]
                      [path file]))]
    (with-open [out (JarOutputStream. (io/output-stream jar))]
      ;; JarInputStream finds the manifest only at the start.
      (doseq [[path content] (sort-by (fn [[path]] [(not= "META-INF/MANIFEST.MF" path) path]) files)]
        (.putNextEntry out (doto (JarEntry. ^String path) (.setTimeLocal (java.time.LocalDateTime/of 2020 1 1 0 0))))
        (io/copy content out)))))

(defn- jdk-tool! [name & arguments]
  (let [output (ByteArrayOutputStream.)
        out    (PrintStream. output true)]
    (when-not (zero? (.run ^ToolProvider (.get (ToolProvider/findFirst name)) out out (into-array (map str arguments))))
      (main/abort (str name " failed:\n" output)))))

(defn- javadoc! [{:keys [java-source-paths target-path] :as project}]
  (apply jdk-tool! "javadoc" "-quiet" "-Xdoclint:none" "-notimestamp" "-windowtitle" "Quorate"
         "-d" (io/file target-path "javadoc")
         "-classpath" (str/join File/pathSeparator (classpath/get-classpath project))
         (filter #(re-find #"quorate/(java|jni)/.*\.java$" (str %))
                 (mapcat (comp file-seq io/file) java-source-paths))))

(defn- module-descriptor! [{:keys [root version compile-path target-path] :as project}]
  (let [modules (filter #(re-find #"/(clojure|junit|opentest4j|apiguardian)-[^/]*\.jar$" %)
                        (classpath/get-classpath project))]
    (jdk-tool! "javac" "-proc:none" "--release" "17" "--module-version" version
               "--module-path" (str/join File/pathSeparator modules)
               "--patch-module" (str "quorate=" compile-path)
               "-d" (io/file target-path "module")
               (io/file root "clj/module/module-info.java"))))

(defn- write-artifact!
  "Writes an artifact's files to `folder`, and returns them as arguments for pomegranate."
  [{:keys [root group version] :as project} folder {:keys [name contents extra sources docs include?] :as artifact}]
  (let [file    (fn [ending] (io/file folder (str name "-" version ending)))
        pom     (pom-xml project artifact)
        licence {"META-INF/LICENSE" (io/file root "LICENSE")}]
    (write-jar! (file ".jar") contents include?
                (merge licence extra {"META-INF/MANIFEST.MF" (manifest name version)
                                      ;; tools.deps reads it from a jar given as :local/root.
                                      (str "META-INF/maven/" group "/" name "/pom.xml") pom}))
    (write-jar! (file "-sources.jar") sources include? licence)
    (write-jar! (file "-javadoc.jar") [docs] any? licence)
    (spit (file ".pom") pom)
    {:coordinates  [(symbol group name) version]
     :pom-file     (file ".pom")
     :artifact-map {[:extension "jar"]                       (file ".jar")
                    [:classifier "sources" :extension "jar"] (file "-sources.jar")
                    [:classifier "javadoc" :extension "jar"] (file "-javadoc.jar")}}))

(defn write!
  "See `leiningen.published/published`."
  [{:keys [target-path local-repo] :as project} & [install]]
  (eval/prep project)
  (javadoc! project)
  (module-descriptor! project)
  (doseq [artifact (artifacts project)
          :let     [files (write-artifact! project target-path artifact)
                    maven (io/file target-path "maven")]]
    (if install
      (apply aether/install :local-repo local-repo (mapcat identity files))
      ;; Keeps the resolver's metadata out of the user's local repository.
      (apply aether/deploy :repository {"maven" {:url (str (.toURI maven))}}
             :local-repo (io/file target-path "notes") (mapcat identity files)))
    (main/info (if install "Installed" "Wrote") (str (get (:artifact-map files) [:extension "jar"])))))
