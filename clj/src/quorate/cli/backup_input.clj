(ns quorate.cli.backup-input
  "The backup that a command reads: a file, or `-` for standard input."
  (:require [quorate.cli.progress :as progress]
            [quorate.spi.directories :as directories]
            [quorate.tools.answers :refer [refusing stop]]
            [quorate.tools.servers :as servers]
            [quorate.tools.terminal :as terminal]))

(set! *warn-on-reflection* true)

(defn- with-copy [options f]
  (when (terminal/terminal? 0)
    (stop 2 "Standard input is a terminal; pipe a backup into this command, or name a file."))
  (let [file (refusing (progress/showing "Reading" #(directories/spool-backup!
                                                     System/in (assoc options :progress-fn (progress/wanted %)))))]
    (try (f file)
         (finally (.delete ^java.io.File file)))))

(defn with-file
  "Returns `(f file)`. For the `path` `-`, that is a verified, temporary copy of standard input: in `TMPDIR`, or on the
  disk of the directory that it is restored into."
  ([path f] (with-file path nil f))
  ([path restore-into f]
   (if (= "-" path)
     (with-copy {:restore-into restore-into, :folder (servers/variable "TMPDIR")} (comp f str))
     (f path))))
