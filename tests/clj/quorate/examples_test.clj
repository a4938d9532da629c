(ns quorate.examples-test
  "The examples do what their READMEs say."
  (:require [clojure.java.io :as io]
            [clojure.string :as str]
            [clojure.test :refer [deftest is testing]]
            [examples.kv-fluree :as kv-fluree]
            [quorate.clusters :as clusters])
  (:import (java.io File StringWriter)
           (java.util List)
           (java.util.concurrent TimeUnit)
           (javax.tools ToolProvider)))

(set! *warn-on-reflection* true)

(defmacro ^:private with-output
  "The result of `body` and its output."
  [& body]
  `(let [out# (StringWriter.)]
     [(binding [*out* out#] ~@body) (str out#)]))

;; ------------------------------------------------------------------------------------------------------- kv-fluree

(deftest a-store-in-fluree-s-way-tells-its-story
  (clusters/with-directory
   (fn [directory]
     (let [[states said] (with-output (kv-fluree/story directory))]
       (is (= 4 (count states)) said)
       (is (apply = states) said)
       (is (= (assoc (zipmap (range 50) (range 250 300)) 49 :last) (first states)))
       (is (re-find #"c is back with 50 keys from snapshot [1-9]" said) said)))))

;; ------------------------------------------------------------------------------------------------------------ java

(defn- java-example
  "Compiles the example with warnings as errors. Returns javac's status and messages."
  [^File classes]
  (let [messages (java.io.ByteArrayOutputStream.)
        status   (.run (ToolProvider/getSystemJavaCompiler) nil messages messages
                       (into-array String ["--release" "25" "-Xlint:all,-path" "-Werror" "-d" (str classes)
                                           "-cp" (System/getProperty "java.class.path")
                                           "examples/java/src/QuorateFromJava.java"]))]
    [status (str messages)]))

(defn- run-java-example
  "Runs the compiled example in another JVM. Returns its exit status (`:late` if it did not end) and its output."
  [^File classes ^File directory]
  (let [class-path (str classes File/pathSeparator (System/getProperty "java.class.path"))
        output  (io/file directory "output")
        command (clusters/java-command "-Xcheck:jni" "-cp" class-path "QuorateFromJava"
                                       (str (io/file directory "data")))
        process (-> (ProcessBuilder. ^List command)
                    (.redirectErrorStream true)
                    (.redirectOutput output)
                    (.start))]
    (try
      [(if (.waitFor process 120 TimeUnit/SECONDS) (.exitValue process) :late) (slurp output)]
      (finally (.destroyForcibly process)))))

(deftest plain-java-uses-the-store
  (clusters/with-directory
   (fn [directory]
     (let [classes (doto (io/file directory "classes") .mkdirs)]
       (is (= [0 ""] (java-example classes)))
       (testing "twice in one directory: the second run finds what the first wrote"
         (doseq [visit [1 2]]
           (let [[status said] (run-java-example classes directory)]
             (is (= 0 status) said)
             (is (str/includes? said (str "visits: " visit)) said)
             (is (not (re-find #"WARNING|FATAL" said)) said))))))))
