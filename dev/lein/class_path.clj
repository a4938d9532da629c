(ns leiningen.class-path
  "Keeps the jars that project.clj names ahead of Debian's. Leiningen lists jars in no particular order, and the
  manifests of Debian's nREPL and Ring pull in Debian's own, older Clojure."
  (:require [leiningen.core.classpath :as classpath]
            [robert.hooke :as hooke])
  (:import (java.io File)
           (java.util.jar JarFile)))

(defn- names-other-jars? [^File jar]
  (with-open [file (JarFile. jar)]
    (some? (some-> (.getManifest file) .getMainAttributes (.getValue "Class-Path")))))

(hooke/add-hook #'classpath/resolve-managed-dependencies ::order
                (fn [resolve-jars & arguments] (sort-by names-other-jars? (apply resolve-jars arguments))))
