(ns quorate.version-test
  "Every place that states the version states the same one."
  (:require [clojure.test :refer [are deftest is]]
            [quorate.impl.version :as version]))

(set! *warn-on-reflection* true)

(deftest builds-and-manual-agree-on-the-version
  (are [file pattern] (= #{version/current} (set (map second (re-seq pattern (slurp file)))))
    "Cargo.toml"              #"(?m)^version = \"(.+)\""
    "project.clj"             #"\(defproject \S+ \"(.+)\""
    "examples/bank/pom.xml"   #"<artifactId>quorate</artifactId>\s*<version>(.+)</version>"
    "examples/spring-boot/pom.xml" #"<artifactId>quorate-spring-boot-starter</artifactId>\s*<version>(.+)</version>"
    "docs/spring-boot.md"     #"<version>(.+)</version>"
    "docs/deployment.md"      #"quorate-(\d+\.\d+\.\d+)"
    "docs/installation.md"    #"(?:quorate[-a-z :{/\"]*|<version>)(\d+\.\d+\.\d+)"))

;; A manifest of one of Debian's jars once put its Clojure 1.11 first on the class path.
(deftest the-tests-run-on-the-clojure-that-the-project-names
  (is (= (clojure-version) (second (re-find #"org.clojure/clojure \"(.+?)\"" (slurp "project.clj"))))))
