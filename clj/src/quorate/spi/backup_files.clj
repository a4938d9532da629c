(ns quorate.spi.backup-files
  "What `quorate export` and `backup` need for their output files. Unlike `quorate.spi.directories`, this does not load
  the native library."
  (:require [clojure.java.io :as io]
            [quorate.impl.machine.backup-format :as backup-format]
            [quorate.impl.machine.gzip :as gzip]
            [quorate.impl.machine.platform :as platform])
  (:import (clojure.lang ExceptionInfo)))

(set! *warn-on-reflection* true)

(defn backup?
  "Whether `path` is a readable, regular file that begins like a backup, plain or gzipped."
  [path]
  (let [file (io/file path)]
    (and (.isFile file) (.canRead file)
         (with-open [in (io/input-stream file)]
           (try (gzip/unpacking in backup-format/begins?)
                (catch ExceptionInfo _ false))))))

(defn move-into-place!
  "Atomically renames the file `part` to `file`; see [[platform/move-into-place!]]."
  [part file]
  (platform/move-into-place! part file))
