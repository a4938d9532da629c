(ns leiningen.jars
  "Writes reproducible jars, and runs the JDK's tools in Leiningen's own JVM."
  (:require [clojure.java.io :as io]
            [leiningen.core.main :as main])
  (:import (java.io ByteArrayOutputStream File PrintStream)
           (java.time LocalDateTime)
           (java.util.jar JarEntry JarOutputStream)
           (java.util.spi ToolProvider)))

(defn files
  "The files in `folders`, as a map from relative path to file. A folder may be missing."
  [folders]
  (into {}
        (for [folder folders
              file   (file-seq (io/file folder))
              :when  (.isFile ^File file)]
          [(str (.relativize (.toPath (io/file folder)) (.toPath ^File file))) file])))

(defn delete-tree! [folder]
  (run! #(.delete ^File %) (reverse (file-seq (io/file folder)))))

(defn- entry-time
  "Clojure loads a namespace from its classes only if they are newer than its source. The margin covers time zones."
  [path]
  (LocalDateTime/of (if (re-find #"\.cljc?$" path) 2019 2020) 1 1 0 0))

(defn write!
  "Writes `entries`, a map from path to a file or a string."
  [jar entries]
  (io/make-parents jar)
  (with-open [out (JarOutputStream. (io/output-stream jar))]
    ;; JarInputStream finds the manifest only at the start.
    (doseq [[path content] (sort-by (fn [[path]] [(not= "META-INF/MANIFEST.MF" path) path]) entries)]
      (.putNextEntry out (doto (JarEntry. ^String path) (.setTimeLocal (entry-time path))))
      (io/copy content out))))

(defn jdk-tool!
  "Runs a tool such as javac, and shows its output only if it fails. Nested arguments are flattened."
  [name & arguments]
  (let [output (ByteArrayOutputStream.)
        out    (PrintStream. output true)
        tool   ^ToolProvider (.get (ToolProvider/findFirst name))
        words  (into-array String (map str (remove nil? (flatten arguments))))]
    (when-not (zero? (.run tool out out ^"[Ljava.lang.String;" words))
      (main/abort (str name " failed:\n" output)))))
