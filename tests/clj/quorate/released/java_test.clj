(ns quorate.released.java-test
  "The members of quorate.java listed in tests/released/*/java.txt keep their signatures."
  (:require [clojure.java.io :as io]
            [clojure.string :as str]
            [clojure.test :refer [deftest is]]
            [quorate.released.fixtures :as fixtures])
  (:import (java.io PrintWriter StringWriter)
           (java.util.spi ToolProvider)))

(set! *warn-on-reflection* true)

(defn- members
  "The lines of java.txt for the current version of a class; nil if the class is gone."
  [class-name]
  (when-let [file (io/resource (str (str/replace class-name "." "/") ".class"))]
    (let [^ToolProvider javap (.orElseThrow (ToolProvider/findFirst "javap"))
          text                (StringWriter.)
          out                 (PrintWriter. text)]
      (is (zero? (.run javap out out ^"[Ljava.lang.String;" (into-array ["-protected" (str file)]))) (str text))
      (map #(str class-name ":" %) (str/split-lines (str text))))))

(deftest java-members-keep-their-signatures
  (doseq [release (fixtures/releases-since-0-3)
          :let [lines (str/split-lines (slurp (io/file release "java.txt")))]
          [class-name released] (group-by #(first (str/split % #":")) lines)]
    (is (= [] (remove (set (members class-name)) released)) (str release))))
