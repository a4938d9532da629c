(ns leiningen.server-classes
  "The Leiningen task `server-classes`: builds a class data sharing archive for the server. The JVM requires the
  archived classes to be in jars at the start of the class path."
  (:require [clojure.java.io :as io]
            [clojure.string :as str]
            [leiningen.compiled-classes :as compiled]
            [leiningen.core.classpath :as classpath]
            [leiningen.core.eval :as eval]
            [leiningen.core.main :as main]
            [leiningen.core.project :as project])
  (:import (java.io File)
           (java.util.spi ToolProvider)))

(def quiet
  "Keeps the JVM from reporting on stdout that it ignores an archive, such as one from another JDK."
  ["-Xlog:cds*=off"])

(defn- jar! [file folders]
  (let [arguments (into ["--create" "--no-compress" "--file" file] (mapcat #(vector "-C" (str %) ".")) folders)
        jar       ^ToolProvider (.get (ToolProvider/findFirst "jar"))]
    (when-not (zero? (.run jar System/out System/err ^"[Ljava.lang.String;" (into-array String arguments)))
      (main/abort "Could not build the server's jar; see above."))))

(def ^:private training-run
  "Loads the server's classes. It starts no server, so it does not need the native library."
  '(do (require 'quorate.cli 'quorate.ring.main)
       (System/exit 0)))

(defn- archive! [project archive jars]
  (let [status (apply eval/sh (or (:java-cmd project) (System/getenv "JAVA_CMD") "java")
                      (concat quiet [(str "-XX:ArchiveClassesAtExit=" archive) "-XX:TieredStopAtLevel=1"
                                     "-cp" (str/join File/pathSeparator jars)
                                     "clojure.main" "-e" (pr-str training-run)]))]
    (when-not (zero? status)
      (main/warn "This JVM could not create a class data sharing archive, so servers will start more slowly."))))

(defn- build! [project folder]
  (let [all       (project/set-profiles project [:default :compiled])
        jar       (str folder "/server.jar")
        libraries (filter #(str/ends-with? % ".jar")
                          (classpath/get-classpath (project/set-profiles project [:programs :standalone])))]
    (compiled/compiled-classes all)
    (io/make-parents jar)
    (jar! jar [(:compile-path all) (io/file (:root project) "clj/resources")])
    (archive! project (str folder "/server.jsa") (cons jar libraries))
    (spit (io/file folder "jars") (str/join "\n" libraries))))

(defn built
  "`{:archive path, :jars paths}` for the present sources of `project`; builds them if they are not there."
  [{:keys [root] :as project}]
  (let [folder (str root "/" (compiled/path root) "-server")]
    (compiled/once! folder #(build! project folder))
    {:archive (str folder "/server.jsa")
     :jars    (cons (str folder "/server.jar") (str/split-lines (slurp (io/file folder "jars"))))}))

(defn server-classes
  "Build the server's class archive if the sources have changed. Print its path, then its class path."
  [project & _]
  (let [{:keys [archive jars]} (built project)]
    (println archive)
    (println (str/join File/pathSeparator jars))))
