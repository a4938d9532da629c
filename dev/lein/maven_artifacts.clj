(ns leiningen.maven-artifacts
  "For the Leiningen task `published`: writes what other projects depend on as a Maven repository, target/lein/maven. `quorate` is the library;
  `quorate-server` has the HTTP server, its page, the program `quorate` and the load generator. With each come its sources and documentation."
  (:require [cemerick.pomegranate.aether :as aether]
            [clojure.data.xml :as xml]
            [clojure.java.io :as io]
            [clojure.java.shell :as shell]
            [clojure.string :as str]
            [leiningen.core.classpath :as classpath]
            [leiningen.core.eval :as eval]
            [leiningen.core.main :as main]
            [leiningen.pom :as pom])
  (:import (java.io ByteArrayOutputStream File PrintStream)
           (java.util.jar JarEntry JarOutputStream)
           (java.util.spi ToolProvider)))

(xml/alias-uri 'maven pom/pom-uri)

(defn- of-the-server? [path]
  (re-find #"^quorate/(ring|http|load|cli|page|logging)(?![a-z])" path))

(defn- of-the-library?
  "Whether a file belongs to `quorate`. Classes of other libraries, compiled along, belong to nobody."
  [path]
  (not (or (of-the-server? path)
           (re-find #"^(?!quorate/).*\.class$|^done$" path))))

(defn- artifacts
  "Name, description, dependencies, and which files of this project belong to it."
  [{:keys [group version description] :as project}]
  [{:name         "quorate"
    :description  description
    :dependencies (:dependencies (:without-profiles (meta project)))
    :has?         of-the-library?}
   {:name         "quorate-server"
    :description  "Quorate's HTTP server, its page, the program quorate and the load generator."
    :dependencies (into [[(symbol group "quorate") version]] (get-in (meta project) [:profiles :programs :dependencies]))
    :has?         of-the-server?}])

(defn- pom-xml
  "Less than Leiningen's own pom, which names this machine's repositories and folders."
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

(defn- entry
  "Clojure takes a class only if it is newer than its source, and a jar's times are even seconds."
  ^JarEntry [path]
  (doto (JarEntry. ^String path)
    (.setTimeLocal (java.time.LocalDateTime/of 2020 1 1 0 (if (str/ends-with? path ".class") 1 0)))))

(defn- write-jar!
  "Writes the files below `folders` for which `has?` holds, and `more`, a map of paths and contents. The same files give the same jar."
  [jar folders has? more]
  (io/make-parents jar)
  (let [files (into (into (sorted-map) more)
                    (for [folder folders
                          :let   [from (.toPath (io/file folder))]
                          file   (file-seq (io/file folder))
                          :when  (.isFile ^File file)
                          :let   [path (str/replace (str (.relativize from (.toPath ^File file))) File/separator "/")]
                          :when  (has? path)]
                      [path file]))]
    (with-open [out (JarOutputStream. (io/output-stream jar))]
      (doseq [[path content] files]
        (.putNextEntry out (entry path))
        (io/copy content out)))))

(defn- javadoc! [project folder]
  (let [said    (ByteArrayOutputStream.)
        out     (PrintStream. said true)
        sources (for [source (:java-source-paths project)
                      file   (file-seq (io/file source))
                      :when  (re-find #"quorate/(java|jni)/.*\.java$" (str file))]
                  (str file))
        options ["-quiet" "-Xdoclint:none" "-notimestamp" "-windowtitle" "Quorate" "-d" folder
                 "-classpath" (str/join File/pathSeparator (classpath/get-classpath project))]]
    (when-not (zero? (.run ^ToolProvider (.get (ToolProvider/findFirst "javadoc")) out out (into-array String (concat options sources))))
      (main/abort (str "javadoc failed:\n" said)))))

(defn- class-list
  "The classes from jars and folders that a program in Java loads before it opens a store, in order, as lines: the list for quorate.impl.Preloader."
  [{:keys [target-path] :as project}]
  (let [program (io/file target-path "Loads.java")
        log     (io/file target-path "loaded")]
    (spit program "class Loads { public static void main(String[] none) throws Exception { Class.forName(\"quorate.java.KvStore\"); } }")
    (let [{:keys [exit err]} (shell/sh (str (io/file (System/getProperty "java.home") "bin" "java")) "-XX:ActiveProcessorCount=1" "-XX:TieredStopAtLevel=1"
                                       "-Xlog:class+load:file=loaded:none:filecount=0"
                                       "-cp" (str/join File/pathSeparator (classpath/get-classpath project)) (str program)
                                       :dir target-path)]
      (when-not (zero? exit)
        (main/abort (str "The compiled classes cannot be loaded:\n" err))))
    (str/join (for [[_ loaded] (re-seq #"(?m)^((?:clojure|quorate)\.\S+) source: file:" (slurp log))]
                (str loaded "\n")))))

(defn- write-artifact!
  "Writes an artifact's files to `folder`. Returns them as pomegranate takes them."
  [{:keys [root group version compile-path source-paths java-source-paths resource-paths] :as project} folder {:keys [name has?] :as artifact}]
  (let [file    (fn [ending] (io/file folder (str name "-" version ending)))
        pom     (pom-xml project artifact)
        licence {"META-INF/LICENSE" (io/file root "LICENSE")}]
    ;; tools.deps reads the pom in a jar that a program names by its file.
    (write-jar! (file ".jar") (concat [compile-path] source-paths resource-paths) has?
                (cond-> (assoc licence (str "META-INF/maven/" group "/" name "/pom.xml") (.getBytes ^String pom "UTF-8"))
                  (= "quorate" name) (assoc "quorate/java/classes.txt" (class-list project))))
    (write-jar! (file "-sources.jar") (concat source-paths java-source-paths) has? licence)
    (write-jar! (file "-javadoc.jar") [(if (= "quorate" name) (io/file folder "javadoc") (io/file root "docs"))] (constantly true) licence)
    (spit (file ".pom") pom)
    {:coordinates  [(symbol group name) version]
     :pom-file     (file ".pom")
     :artifact-map {[:extension "jar"]                       (file ".jar")
                    [:classifier "sources" :extension "jar"] (file "-sources.jar")
                    [:classifier "javadoc" :extension "jar"] (file "-javadoc.jar")}}))

(defn write!
  "Writes the jars and poms of `project` to the Maven repository target/lein/maven; with the argument `install`, to Maven's local repository."
  [{:keys [target-path local-repo] :as project} & [install]]
  (eval/prep project)
  (javadoc! project (str (io/file target-path "javadoc")))
  (doseq [artifact (artifacts project)
          :let     [files (write-artifact! project target-path artifact)
                    maven (io/file target-path "maven")]]
    (if install
      (apply aether/install :local-repo local-repo (mapcat identity files))
      ;; A local repository of its own, for what the resolver notes down.
      (apply aether/deploy :repository {"maven" {:url (str (.toURI maven))}} :local-repo (io/file target-path "notes") (mapcat identity files)))
    (main/info (if install "Installed" "Wrote") (str (get (:artifact-map files) [:extension "jar"])))))
