(ns quorate.repl-test
  "What a new user meets at a REPL: the default log, the README's first example, and redefined records."
  (:require [clojure.java.io :as io]
            [clojure.string :as str]
            [clojure.test :refer [deftest is]]
            [quorate.clusters :as clusters]
            [quorate.raft :as raft])
  (:import (java.io File)
           (java.util.concurrent TimeUnit)))

(set! *warn-on-reflection* true)

(defn- library-class-path
  "This JVM's class path without the server's logging libraries."
  []
  (->> (str/split (System/getProperty "java.class.path") (re-pattern File/pathSeparator))
       (remove #(re-find #"slf4j|log4j|commons-logging" (.getName (io/file %))))
       (str/join File/pathSeparator)))

(defn- output-of
  "Runs the Clojure `code` in a JVM without any logging configuration, until its output satisfies `done?`."
  [directory code done?]
  (let [program (doto (io/file directory "program.clj") (spit (str code "\n(read-line)\n(System/exit 0)")))
        out     (io/file directory "out")
        process (-> (ProcessBuilder. (clusters/java-command "-Dclojure.spec.skip-macros=true" "-Duser.language=en"
                                                            "-cp" (library-class-path) "clojure.main" (str program)))
                    (.redirectErrorStream true)
                    (.redirectOutput out)
                    (.start))]
    (try
      (clusters/eventually 600 #(or (done? (slurp out)) (not (.isAlive process))))
      (slurp out)
      (finally
        (.waitFor (.destroyForcibly process) 60 TimeUnit/SECONDS)))))

;; java.util.logging's default format named an anonymous function of tools.logging as the source of every line.
(deftest the-first-example-reports-its-leader-and-logs-under-quorates-names
  (clusters/with-directory
   (fn [directory]
     (let [free     (zipmap ["127.0.0.1:7101" "127.0.0.1:7102" "127.0.0.1:7103"] (clusters/free-addresses 3))
           example  (-> (second (re-find #"(?s)```clojure\n(.*?)```" (slurp "README.md")))
                        (str/replace "/tmp/" (str directory "/"))
                        (str/replace #"127\.0\.0\.1:\d+" free))
           ;; The unknown setting causes a warning from Clojure code.
           code     (str/replace example ":initial-state"
                                 (str ":strict-config false, :no-such-setting 1, :default-command-timeout 60000"
                                      ", :initial-state"))
           expected [#"Leader: [abc]" #" quorate\.engine[\w.]*\RINFO: " #" quorate\.impl\.config[\w.]*\RWARNING: "]
           said     (output-of directory code (fn [said] (every? #(re-find % said) expected)))]
       (doseq [line expected]
         (is (re-find line said) said))
       (is (not (str/includes? said "clojure.tools.logging")) said)))))

(defn- define-point!
  "Evaluates the record's definition, as reloading its namespace does. Returns its constructor."
  []
  (binding [*ns* (the-ns 'quorate.repl-test)]
    (eval '(do (defrecord Point [x]) ->Point))))

(deftest a-restarted-node-reads-its-records-with-the-reloaded-class
  (clusters/with-directory
   (fn [directory]
     (let [start! #(raft/start {:this-server "a", :servers ["a"], :log-directory (str directory)
                                :log-bytes clusters/log-bytes, :default-command-timeout 60000
                                :initial-state [], :reducer (fn [points point _] [(conj points point) nil])})
           points #(raft/state % {:consistency :linearizable})
           old    (define-point!)]
       (with-open [^java.io.Closeable node (start!)]
         (raft/submit!! node (old 1))
         @(raft/snapshot! node)
         (raft/submit!! node (old 2))
         (is (= [(old 1) (old 2)] (points node))))
       (let [fresh (define-point!)]
         (is (not= (old 1) (fresh 1)))
         (with-open [^java.io.Closeable node (start!)]
           (is (= [(fresh 1) (fresh 2)] (points node)) "from the snapshot and from the log")))))))
