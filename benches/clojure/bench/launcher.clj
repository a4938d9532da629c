(ns bench.launcher
  "Runs Quorate's servers as users do: through `bin/quorate`, which chooses their JVM options."
  (:require [bench.harness :as harness]
            [bench.process :as process]
            [clojure.java.io :as io]
            [clojure.string :as str])
  (:import (java.io File)
           (java.util HashSet)
           (java.util.jar Attributes$Name JarEntry JarFile JarOutputStream Manifest)))

(set! *warn-on-reflection* true)

(def baseline "The release that this build is compared with." "0.5.0")

(defn this-build
  "The `:classpath`, native `:library` and launcher `:script` of the build that runs the benchmark."
  []
  {:classpath (System/getProperty "java.class.path"), :library (System/getProperty "quorate.library")
   :script    "bin/quorate"})

(defn baseline-build
  "The same for [[baseline]]. `build_baseline` in benches/programs.sh sets the variables."
  []
  (update-vals {:classpath "QUORATE_RELEASED_CLASSPATH", :library "QUORATE_RELEASED_LIBRARY"
                :script    "QUORATE_RELEASED_SCRIPT"}
               #(or (System/getenv %) (throw (ex-info (str % " is not set. Use make bench.") {})))))

(defn- write-jar!
  "Merges the jars of `classpath` into an executable one, as `make dist` does."
  [file classpath]
  (let [manifest (Manifest.)
        written  (HashSet.)]
    (doto (.getMainAttributes manifest)
      (.put Attributes$Name/MANIFEST_VERSION "1.0")
      (.put Attributes$Name/MAIN_CLASS "quorate.cli.Main"))
    (with-open [out (JarOutputStream. (io/output-stream file) manifest)]
      (doseq [^String path (str/split classpath (re-pattern File/pathSeparator))
              :when        (str/ends-with? path ".jar")]
        (with-open [jar (JarFile. path)]
          (doseq [^JarEntry entry (enumeration-seq (.entries jar))
                  :let            [name (.getName entry)]
                  :when           (and (not= JarFile/MANIFEST_NAME name) (.add written name))]
            ;; Clojure uses a class only if it is newer than its source.
            (.putNextEntry out (doto (JarEntry. name) (.setTime (.getTime entry))))
            (io/copy (.getInputStream jar entry) out)))))))

(def ^:private installed
  "The variables for the script of a build. It has already run once, to create its class archive."
  (memoize
   (fn [{:keys [classpath script] :as build}]
     (let [dir       (harness/lasting-directory (str "launcher" (hash build)))
           jar       (io/file dir "quorate-server.jar")
           variables [(str "PATH=" (io/file (System/getProperty "java.home") "bin") ":" (System/getenv "PATH"))
                      (str "QUORATE_JAR=" jar) (str "QUORATE_CACHE=" (io/file dir "cache"))]]
       (write-jar! jar classpath)
       (process/execute! (concat ["env"] variables ["bash" script "version"]))
       variables))))

(defn command
  "The command `quorate` of `build`, with these JVM `options` for a server. Its arguments are to be appended."
  [{:keys [library script] :as build} options]
  (let [all (concat ["--enable-native-access=ALL-UNNAMED" (str "-Dquorate.library=" library)] options)]
    (concat ["env"] (installed build) [(str "JAVA_OPTS=" (str/join " " all)) "bash" script])))
