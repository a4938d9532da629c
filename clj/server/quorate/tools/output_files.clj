(ns quorate.tools.output-files
  "Files that a command replaces as a whole, so that killing it leaves the previous one intact."
  (:require [clojure.java.io :as io]
            [quorate.spi.backup-files :as backup-files])
  (:import (java.io File FileOutputStream)
           (java.nio.file Files)
           (java.nio.file.attribute FileAttribute)))

(set! *warn-on-reflection* true)

(defn- target ^File [path]
  (.getCanonicalFile (io/file path)))

(defn replaceable?
  "Whether `path` is, or could become, a regular file in an existing directory."
  [path]
  (let [file (target path)]
    (and (some-> file .getParentFile .isDirectory) (or (.isFile file) (not (.exists file))))))

(defn- part-of ^File [^File file private?]
  (if private?
    (.toFile (Files/createTempFile (.getParent (.toPath file)) (.getName file) ".part" (make-array FileAttribute 0)))
    (File/createTempFile (str (.getName file) "-0-") ".part" (.getParentFile file))))

(defn check-writable
  "Throws the IOException with which [[replace!]] would begin."
  [path]
  (Files/delete (.toPath (part-of (target path) true))))

(defn replace!
  "Returns `(f writer)`. The file at the [[replaceable?]] `path` appears only once it is complete. If it is `:private?`,
  only its owner can read it."
  [path {:keys [private?]} f]
  (let [file (target path)
        part (doto (part-of file private?) .deleteOnExit)]
    (try
      (let [result (with-open [stream (FileOutputStream. part)
                               out    (io/writer stream)]
                     (let [result (f out)]
                       (.flush out)
                       (.force (.getChannel stream) true)
                       result))]
        ;; Windows cannot rename it while it is open.
        (backup-files/move-into-place! part file)
        result)
      (finally
        (Files/deleteIfExists (.toPath part))))))
