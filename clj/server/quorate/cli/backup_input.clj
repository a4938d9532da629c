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

(defn- with-plain [backup restore-into f]
  (let [showing (fn [spool] (progress/showing "Reading" #(spool (progress/wanted %))))]
    (refusing (directories/with-plain-backup
                backup {:restore-into restore-into, :folder (servers/variable "TMPDIR"), :showing showing} f))))

(defn- pipe? [^File file]
  (and (.canRead file) (not (.isFile file)) (not (.isDirectory file))))

(defn with-file
  "Returns `(f file)`. For a pipe, a gzipped file or the `path` `-`, that is a verified, temporary copy: in `TMPDIR`, or
  in the directory that it is restored into."
  ([path f] (with-file path nil f))
  ([path restore-into f]
   (cond (= "-" path)
         (if (terminal/terminal? 0)
           (stop 2 "Standard input is a terminal; pipe a backup into this command, or name a file.")
           (with-plain System/in restore-into f))

         (pipe? (io/file path))
         (with-open [^InputStream in (io/input-stream (io/file path))]
           (with-plain in restore-into f))

         :else (with-plain path restore-into f))))
