(ns leiningen.published
  "The Leiningen task `published`. Its implementation is loaded on demand, so other tasks do not wait for it."
  (:require [clojure.java.io :as io]))

(def ^:private parts (io/file (.getParent (io/file *file*)) "maven_artifacts.clj"))

(defn published
  "Write all artifacts to the Maven repository target/lein/maven, or with `install` to the local Maven repository."
  [project & arguments]
  (load-file (str parts))
  (apply (ns-resolve 'leiningen.maven-artifacts 'write!) project arguments))
