(ns leiningen.compiled-classes
  "The Leiningen task `compiled-classes`: compiles the Java and Clojure sources whenever they have changed.

  Each version of the sources gets its own directory, because a running server loads classes lazily and old classes do
  not match a recompiled protocol or record. Concurrent builds take turns. Unused directories are deleted."
  (:require [bultitude.core :as bultitude]
            [clojure.java.io :as io]
            [leiningen.core.eval :as eval]
            [leiningen.core.main :as main])
  (:import (java.io File RandomAccessFile)))

(defn path
  "The class directory for the current sources in `root`, named after their latest change."
  [root]
  (let [files   (mapcat #(file-seq (io/file root %)) ["clj" "examples" "project.clj" "dev/lein"])
        changed (transduce (map #(.lastModified ^File %)) max 0 files)]
    (str "target/compiled/" (Long/toHexString changed))))

;; A compiled protocol call refers to the protocol's interface. tools.logging ships as source, so its interfaces are in
;; no jar, and ours must not bundle them. Compile these calls as ordinary function calls instead.
(def ^:private plain-calls
  '(do (compile 'clojure.tools.logging.impl)
       (doseq [function (vals (ns-publics 'clojure.tools.logging.impl))]
         (alter-meta! function dissoc :protocol))))

;; Logging macros embed their namespace as a printed constant, which is read when the function first runs. By default
;; it includes the docstring, as a map whose class the reader seeks in that thread's context class loader, where Clojure
;; may not be visible. The name alone finds the same namespace.
(def ^:private namespaces-by-name
  '(defmethod print-dup clojure.lang.Namespace [space out]
     (.write out (str "#=(find-ns " space ")"))))

(defn- delete-tree! [^File file]
  (run! delete-tree! (.listFiles file))
  (.delete file))

(defn- compile! [project]
  (let [project    (-> (dissoc project :prep-tasks) ; this task is one of them
                       (update :jvm-opts concat ["-XX:TieredStopAtLevel=1"]))
        roots      (map #(io/file (:root project) %) ["clj/src" "clj/server"])
        namespaces (sort (bultitude/namespaces-on-classpath :classpath roots :ignore-unreadable? false))]
    (main/apply-task "javac" project [])
    ;; Unlike `compile`, this loads each namespace only once.
    (eval/eval-in-project project `(do ~plain-calls
                                       ~namespaces-by-name
                                       (binding [*compile-files* true] (run! require '~namespaces))
                                       (shutdown-agents)))))

(def ^:private unused-ms
  "How long a directory is kept after its last use. Scripts use a class path after Leiningen has exited."
  3600000)

;; The open FOLDER.used files by path. Their locks last as long as this process, and hence the program it starts.
(defonce ^:private used (atom {}))

(defn- mark-of ^File [folder]
  (.getCanonicalFile (io/file (str folder ".used"))))

(defn- use! [folder]
  (let [mark (mark-of folder)]
    (when-not (@used mark)
      (let [file (RandomAccessFile. mark "rw")]
        (.lock (.getChannel file) 0 Long/MAX_VALUE true)
        (swap! used assoc mark file)))
    (.setLastModified mark (System/currentTimeMillis))))

(defn- unused? [folder]
  (let [mark (mark-of folder)]
    (and (< (.lastModified mark) (- (System/currentTimeMillis) unused-ms))
         ;; Closing the file would end this process's own lock, too (fcntl(2)).
         (not (@used mark))
         (with-open [file (RandomAccessFile. mark "rw")]
           (some? (.tryLock (.getChannel file)))))))

(defn- delete-unused! [^File parent]
  (doseq [folder (.listFiles parent)
          :let  [lock (io/file (str folder ".lock"))]
          ;; Only those that `once!` has made.
          :when (and (.exists lock) (unused? folder))
          ;; `done` first: a folder that has it must be whole.
          file  [(io/file folder "done") folder (mark-of folder) lock]]
    (delete-tree! file)))

(defn once!
  "Calls `f` to fill `folder` unless it is complete, while other processes wait. Then deletes its unused siblings."
  [folder f]
  (let [done (io/file folder "done")]
    (io/make-parents folder)
    (use! folder)
    (with-open [lock (RandomAccessFile. (str folder ".lock") "rw")]
      (.lock (.getChannel lock))
      (when-not (.exists done)
        (delete-tree! (io/file folder)) ; what an interrupted run left
        (binding [eval/*pump-in* false] ; what is typed meanwhile is for the REPL
          (f))
        (spit done "")
        (delete-unused! (.getParentFile (io/file folder)))))))

(defn compiled-classes
  "Compile all Java and Clojure sources, unless that was done since they changed."
  [{:keys [compile-path] :as project} & _]
  (once! compile-path #(compile! project)))
