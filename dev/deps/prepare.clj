(ns prepare
  "What `clojure -X:deps prep` runs for programs that name Quorate's sources in their deps.edn."
  (:require [clojure.java.io :as io]
            [clojure.string :as str])
  (:import (java.io File)
           (java.nio.file CopyOption Files)
           (java.util.spi ToolProvider)))

(set! *warn-on-reflection* true)

(defn- fail! [message]
  (binding [*out* *err*] (println message))
  (System/exit 2))

(defn compile-java!
  "Compiles the library's Java classes into `folder`, without the HTTP server, whose dependencies deps.edn omits."
  [folder]
  (let [sources (filter #(re-matches #"clj/java/quorate/(?!http/).*\.java" (str %)) (file-seq (io/file "clj/java")))
        options ["--release" "25" "-nowarn" "-cp" (System/getProperty "java.class.path") "-d" (str folder)]
        javac   (.orElse (ToolProvider/findFirst "javac") nil)]
    (when-not javac
      (fail! "Quorate's Java classes must be compiled: install a JDK, 25 or newer; this is a JRE."))
    (when-not (zero? (.run ^ToolProvider javac System/out System/err
                           ^"[Ljava.lang.String;" (into-array String (concat options (map str sources)))))
      (fail! "Quorate's Java classes could not be compiled; see above."))))

(defn- native-library! []
  (when (str/blank? (System/getenv "QUORATE_LIBRARY"))
    (println "Building Quorate's native library with Rust 1.100 or newer. The first build takes 10 to 20 minutes;"
             "set QUORATE_LIBRARY=FILE to use a prebuilt one."))
  (when-not (zero? (-> (ProcessBuilder. ["dev/native-resources.sh"]) .inheritIO .start .waitFor))
    (fail! (str "Quorate's native library could not be built; see above. Install Rust (https://rustup.rs), or set"
                " QUORATE_LIBRARY=FILE to a prebuilt library, such as the one in Quorate's jar."))))

(defn- copy-tree! [from to]
  (doseq [^File file (file-seq (io/file from)) :when (.isFile file)]
    (let [target (io/file to (str (.relativize (.toPath (io/file from)) (.toPath file))))]
      (io/make-parents target)
      (io/copy file target))))

(defn prepare
  "Creates target/deps atomically."
  [_]
  (let [part (io/file "target/deps.part")
        done (io/file "target/deps")]
    (run! #(.delete ^File %) (reverse (concat (file-seq done) (file-seq part))))
    (native-library!)
    (compile-java! part)
    (copy-tree! "target/jar-resources" part)
    (Files/move (.toPath part) (.toPath done) (into-array CopyOption []))
    nil))
