(ns quorate.scripts-test
  "Decisions of the shell scripts, with stand-ins for the programs that they run."
  (:require [clojure.java.io :as io]
            [clojure.java.shell :as shell]
            [clojure.string :as str]
            [clojure.test :refer [deftest is]]
            [quorate.clusters :as clusters]))

(set! *warn-on-reflection* true)

(defn- program! [directory program script]
  (doto (io/file directory program) (spit (str "#!/bin/sh\n" script "\n")) (.setExecutable true)))

(def ^:private java
  "Writes the options of a new archive into it, and prints the archive that a real run is given."
  "for word; do case $word in
     -XX:ArchiveClassesAtExit=*) echo \"archive $*\" >\"${word#*=}\" ;;
     -XX:SharedArchiveFile=*) cat \"${word#*=}\" ;;
   esac; done")

(defn- archive-of [directory variable options]
  (:out (shell/sh "env" "-u" "JAVA_OPTS" "-u" "JAVA_TOOL_OPTIONS" "-u" "JDK_JAVA_OPTIONS" "-u" "_JAVA_OPTIONS"
                  (str "PATH=" directory ":" (System/getenv "PATH")) (str "QUORATE_CACHE=" directory "/cache")
                  (str "QUORATE_JAR=" directory "/java") (str variable "=" options) "bin/quorate" "serve")))

(deftest the-launcher-has-one-rule-for-every-source-of-options
  (clusters/with-directory
   (fn [directory]
     (program! directory "java" java)
     (doseq [variable ["JAVA_OPTS" "JAVA_TOOL_OPTIONS" "JDK_JAVA_OPTIONS" "_JAVA_OPTIONS"]]
       (is (re-find #"^archive -XX:Archive" (archive-of directory variable "-Xmx1g -Da=b@c")) variable)
       (is (re-find #"^archive -XX:\+UseCompactObjectHeaders "
                    (archive-of directory variable "-Xmx1g -XX:+UseCompactObjectHeaders"))
           variable)
       ;; The JVM refuses to start with both.
       (doseq [options ["-XX:AOTCache=a.aot" "@options" "-Xmx1g -XX:VMOptionsFile=options" "-Xshare:off"]]
         (is (= "" (archive-of directory variable options)) (str variable "=" options)))))))

(deftest installing-waits-for-another-apt-get-but-not-for-other-errors
  (doseq [[error status calls] [["E: Could not get lock /var/lib/apt/lists/lock." 0 ["update" "update" "install"]]
                                ["E: The repository is not signed." 1 ["update"]]]]
    (clusters/with-directory
     (fn [directory]
       (let [log      (io/file directory "calls")
             script   (slurp "dev/deps.sh")
             function (subs script (str/index-of script "maven_repo=") (str/index-of script "# pinned INSTALLER"))]
         (program! directory "apt-get" (str "echo $1 >>" log "; [ $(wc -l <" log ") -gt 1 ] || ! echo '" error "'"))
         (program! directory "id" "echo 0")
         (program! directory "sleep" "")
         (is (= [status calls]
                [(:exit (shell/sh "env" (str "PATH=" directory ":" (System/getenv "PATH"))
                                  "bash" "-euc" (str function "install curl")))
                 (str/split-lines (slurp log))])))))))
