(ns quorate.old-java-test
  "The scripts in bin refuse a Java that is too old, which would otherwise throw UnsupportedClassVersionError."
  (:require [clojure.java.io :as io]
            [clojure.java.shell :as shell]
            [clojure.test :refer [deftest is]]
            [quorate.clusters :as clusters]))

(set! *warn-on-reflection* true)

(defn- run-with-java
  "Runs `script` with a `java` whose answer to -fullversion is `answer`, and which otherwise prints \"started\"."
  [script answer]
  (clusters/with-directory
   (fn [directory]
     (let [java (io/file directory "java")]
       (spit java (str "#!/bin/sh\nif [ \"$1\" = -fullversion ]; then echo '" answer "' >&2; else echo started; fi\n"))
       (.setExecutable java true)
       (shell/sh "env" (str "PATH=" directory ":" (System/getenv "PATH")) "QUORATE_CACHE="
                 (str "QUORATE_JAR=" java) (str "QUORATE_CLASSPATH=" java) script "--help")))))

(def ^:private scripts ["bin/quorate" "bin/quorate-load"])

(deftest an-old-java-is-named-and-not-started
  (doseq [script  scripts
          version ["1.8.0_452-b09" "17.0.15+6-Debian-1deb12u1" "24+36"]
          :let    [{:keys [exit out err]} (run-with-java script (str "openjdk full version \"" version "\""))]]
    (is (= [1 "" version] [exit out (second (re-find #"Java 25 or newer is needed, but \S+/java is (\S+)\. " err))])
        (str script ": " err))))

(deftest a-current-or-unknown-java-is-started
  (doseq [script scripts
          answer ["openjdk full version \"25.0.3+9-LTS\"" "java full version \"26-ea+1\"" "Unrecognized option"]]
    (is (= {:exit 0, :out "started\n", :err ""} (run-with-java script answer)) (str script ": " answer))))

(deftest the-real-java-names-its-version-in-the-expected-form
  (is (re-find (re-pattern (str "full version \"" (.feature (Runtime/version))))
               (:err (shell/sh (str (System/getProperty "java.home") "/bin/java") "-fullversion")))))
