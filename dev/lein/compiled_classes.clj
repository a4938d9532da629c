(ns leiningen.compiled-classes
  "The Leiningen task `compiled-classes`: compiles the project's Java and Clojure sources, once for each state of the sources.

  Each state has a folder of its own (`path`). A running server loads classes late, so nobody may replace them; and classes of
  unchanged namespaces do not fit a protocol or record that was compiled again. Servers that start at the same time take turns. Folders that
  nobody uses any more are deleted."
  (:require [clojure.java.io :as io]
            [leiningen.core.eval :as eval]
            [leiningen.core.main :as main])
  (:import (java.io File RandomAccessFile)))

(defn path
  "The folder for classes of the present sources of the project in the folder `root`, named after the latest change."
  [root]
  (let [files   (mapcat #(file-seq (io/file root %)) ["clj" "examples" "project.clj" "dev/lein"])
        changed (transduce (map #(.lastModified ^File %)) max 0 files)]
    (str "target/compiled/" (Long/toHexString changed))))

;; Clojure compiles the call of a protocol's function to a call of the protocol's interface, and that class exists only where the namespace
;; of the protocol is compiled, too. The jar has no classes of other libraries, so tools.logging's functions must be called like any others.
(def ^:private plain-calls
  '(do (compile 'clojure.tools.logging.impl)
       (doseq [function (vals (ns-publics 'clojure.tools.logging.impl))]
         (alter-meta! function dissoc :protocol))))

;; Each namespace begins by referring to all names of clojure.core, and a server loads some ninety namespaces. Only code that is compiled in it
;; later, as in a REPL, needs them. So Quorate's compiled namespaces leave that out in programs that are not in Clojure.
(def ^:private refer-in-clojure-only
  '(alter-meta! #'refer assoc :inline
                (fn [& arguments]
                  (let [call (list 'clojure.core/apply 'clojure.core/refer (vec arguments))]
                    (if (.startsWith (str *ns*) "quorate.")
                      (list 'if '(quorate.impl.Program/isInJava) nil call)
                      call)))))

(defn- delete-tree! [^File file]
  (run! delete-tree! (.listFiles file))
  (.delete file))

(defn- compiling
  "The project for the tasks that compile: without tasks before them, of which this is one, and with a JVM that does not optimise its code,
  as all of it runs once."
  [project]
  (-> (dissoc project :prep-tasks)
      (update :injections concat [plain-calls refer-in-clojure-only])
      (update :jvm-opts concat ["-XX:TieredStopAtLevel=1" "-XX:MetaspaceSize=256m"])))

(def ^:private unused-ms "A folder stays so long after it was last asked for: scripts use a class path after Leiningen has ended." 3600000)

;; The open files FOLDER.used by their paths. Their locks last as long as this process, and so as the program that it starts.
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
  "Calls `f` to fill `folder`, unless that was done. Of several processes, one does it and the others wait. Then deletes the unused folders beside it."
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
  (once! compile-path #(doseq [task ["javac" "compile"]]
                         (main/apply-task task (compiling project) []))))
