(ns leiningen.published
  "The Leiningen task `published`. Its implementation is loaded on demand, so other tasks do not wait for it."
  (:require [clojure.java.io :as io]))

(def ^:private folder (.getParent (io/file *file*)))

(defn published
  "Write artifacts to the Maven repository target/lein/maven, or with `install` to the local Maven repository.

  Further arguments name artifacts, such as quorate-server: only they and those that they need are built."
  [project & arguments]
  (doseq [part ["jars" "integrations" "maven_artifacts"]]
    (load-file (str (io/file folder (str part ".clj")))))
  (apply (ns-resolve 'leiningen.maven-artifacts 'write!) project arguments))
