(ns quorate.cli.backup-input
  "The backup that a command reads: a file, a named pipe, or `-` for standard input. It may be gzipped."
  (:require [clojure.java.io :as io]
            [quorate.cli.progress :as progress]
            [quorate.spi.directories :as directories]
            [quorate.tools.answers :refer [refusing stop]]
            [quorate.tools.servers :as servers]
            [quorate.tools.terminal :as terminal])
  (:import (java.io File InputStream)))

(set! *warn-on-reflection* true)

(defn- with-copy [in restore-into f]
  (let [options    {:restore-into restore-into, :folder (servers/variable "TMPDIR")}
        ^File file (refusing (progress/showing "Reading" #(directories/spool-backup!
                                                           in (assoc options :progress-fn (progress/wanted %)))))]
    (try (f (str file))
         (finally (.delete file)))))

(defn- pipe? [^File file]
  (and (.canRead file) (not (.isFile file)) (not (.isDirectory file))))

(defn with-file
  "Returns `(f file)`. For a pipe, a gzipped file or the `path` `-`, that is a verified, temporary copy: in `TMPDIR`, or
  on the disk of the directory that it is restored into."
  ([path f] (with-file path nil f))
  ([path restore-into f]
   (cond (= "-" path)
         (if (terminal/terminal? 0)
           (stop 2 "Standard input is a terminal; pipe a backup into this command, or name a file.")
           (with-copy System/in restore-into f))

         (or (pipe? (io/file path)) (directories/gzipped? path))
         (with-open [^InputStream in (io/input-stream (io/file path))]
           (with-copy in restore-into f))

         :else (f path))))
