(ns leiningen.integrations
  "Builds the artifacts that have dependencies of their own. Each is a folder clj/NAME with any of the folders `java`,
  `src` (Clojure, shipped as source) and `resources`, and a file artifact.edn:

  | Key             | Value                                                                                       |
  |-----------------|---------------------------------------------------------------------------------------------|
  | `:name`         | The artifact ID                                                                             |
  | `:description`  | For the pom                                                                                 |
  | `:dependencies` | As in Leiningen. Quorate's own artifacts are keywords: `:quorate`, `[:name :optional true]` |
  | `:compile-only` | Not in the pom. Resolved separately, and placed after the dependencies on the class path    |
  | `:processors`   | Annotation processors                                                                       |"
  (:require [clojure.edn :as edn]
            [clojure.java.io :as io]
            [clojure.java.shell :as shell]
            [clojure.string :as str]
            [leiningen.core.classpath :as classpath]
            [leiningen.core.main :as main]
            [leiningen.jars :as jars])
  (:import (java.io File)))

(defn- class-path [files]
  (str/join File/pathSeparator files))

(defn- resolved
  "The jars of `dependencies`, including transitive ones."
  [project dependencies]
  (when (seq dependencies)
    (classpath/resolve-managed-dependencies :dependencies :managed-dependencies
                                            (assoc project :dependencies dependencies :managed-dependencies []))))

(defn- javac!
  "Uses a process of its own: Leiningen is on the boot class path, from where annotation processors cannot be loaded."
  [& arguments]
  (let [javac                  (io/file (System/getProperty "java.home") "bin/javac")
        {:keys [exit out err]} (apply shell/sh (map str (flatten [javac "-J-XX:TieredStopAtLevel=1" arguments])))]
    (when-not (zero? exit)
      (main/abort (str "javac failed:\n" out err)))))

(defn- compile! [project {:keys [compile-only processors java resources classes docs name]} own-jars dependencies]
  (let [sources (sort (filter #(str/ends-with? (str %) ".java") (file-seq java)))
        common  ["--release" "25" "-encoding" "UTF-8" "-Werror" "-classpath"
                 (class-path (distinct (concat own-jars (resolved project dependencies)
                                               (resolved project compile-only))))]]
    (run! jars/delete-tree! [classes docs])
    ;; Annotation processors look for resources beside the classes.
    (doseq [[path file] (jars/files [resources])]
      (io/make-parents classes path)
      (io/copy file (io/file classes path)))
    ;; The two lints that are off report faults of other projects: stale manifests, and unclaimed annotations.
    (javac! common "-g" "-parameters" "-Xlint:all,-path,-processing" "-d" classes
            (if (seq processors) ["-processorpath" (class-path (resolved project processors))] "-proc:none")
            sources)
    (jars/jdk-tool! "javadoc" common "-quiet" "-Xdoclint:all" "-notimestamp" "-windowtitle" name "-d" docs sources)))

(defn- described [^File file]
  (let [description (edn/read-string (slurp file))]
    (when-let [unknown (seq (keys (dissoc description :name :description :dependencies :compile-only :processors)))]
      (main/abort (str file " has the unknown keys " (vec unknown) "; see dev/lein/integrations.clj.")))
    (when-not (every? string? ((juxt :name :description) description))
      (main/abort (str file " needs a :name and a :description.")))
    description))

(defn artifacts
  "Describes each artifact, as `leiningen.maven-artifacts` expects."
  [{:keys [root target-path] :as project}]
  (for [folder (sort (.listFiles (io/file root "clj")))
        :let   [file (io/file folder "artifact.edn")]
        :when  (.isFile file)
        :let   [{:keys [name] :as artifact} (described file)
                [java src resources]        (map #(io/file folder %) ["java" "src" "resources"])
                [classes docs]              (map #(io/file target-path "integrations" name %) ["classes" "javadoc"])
                artifact                    (assoc artifact :java java :resources resources :classes classes
                                                   :sources [java src resources] :include? any?)]]
    (if (.isDirectory ^File java)
      (let [artifact (assoc artifact :contents [src classes] :docs docs)]
        (assoc artifact :build! (partial compile! project artifact)))
      (assoc artifact :contents [src resources] :docs (io/file root "docs")))))
