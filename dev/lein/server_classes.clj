(ns leiningen.server-classes
  "The Leiningen task `server-classes`: puts the classes of the ring server into an archive of the JVM's own (class data sharing), from which a
  server starts with a third of the processor time. For that they must be in jars, and these must come first on the class path."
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
  "Options that silence a JVM about archives. It does without one that it cannot use, such as that of another JDK."
  ["-Xlog:cds=off" "-Xlog:cds+dynamic=off"])

(defn- jar! [file folders]
  (let [arguments (into ["--create" "--no-compress" "--file" file] (mapcat (fn [folder] ["-C" (str folder) "."])) folders)]
    (when-not (zero? (.run (.get (ToolProvider/findFirst "jar")) System/out System/err ^"[Ljava.lang.String;" (into-array String arguments)))
      (main/abort "The server's classes could not be put into a jar; see above."))))

(def ^:private rehearsal
  "Loads most of the classes of a start. It cannot start a server: the native library may still be in the making."
  '(do (require 'quorate.ring.main 'quorate.ring.queues)
       (force (quorate.ring.cluster/client {}))
       (System/exit 0)))

(defn- archive! [project archive jars]
  (let [status (apply eval/sh (or (:java-cmd project) (System/getenv "JAVA_CMD") "java")
                      (concat quiet [(str "-XX:ArchiveClassesAtExit=" archive) "-XX:TieredStopAtLevel=1" "-cp" (str/join File/pathSeparator jars)
                                     "clojure.main" "-e" (pr-str rehearsal)]))]
    (when-not (zero? status)
      (main/warn "This JVM made no archive of the server's classes, so servers start more slowly."))))

(defn- build! [project folder]
  (let [all       (project/set-profiles project [:default :compiled])
        jar       (str folder "/server.jar")
        libraries (filter #(str/ends-with? % ".jar") (classpath/get-classpath (project/set-profiles project [:programs :standalone])))]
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
  "Build the archive of the server's classes, unless that was done since the sources changed. Prints its path, and then its class path."
  [project & _]
  (let [{:keys [archive jars]} (built project)]
    (println archive)
    (println (str/join File/pathSeparator jars))))
