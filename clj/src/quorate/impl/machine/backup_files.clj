(ns quorate.impl.machine.backup-files
  "Writes backup files atomically."
  (:require [clojure.java.io :as io]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.machine.archive :as archive]
            [quorate.impl.machine.progress :as progress])
  (:import (java.io File FileOutputStream InputStream)
           (java.nio.channels FileChannel)
           (java.nio.file CopyOption Files OpenOption StandardCopyOption)
           (java.nio.file.attribute FileAttribute)))

(set! *warn-on-reflection* true)

(defn- check-target [^File file]
  (cond (not (some-> file .getParentFile .isDirectory))
        (throw (errors/error :raft/invalid (str "There is no directory for " file "; create it first.")))

        (and (.exists file) (not (.isFile file)))
        (throw (errors/error :raft/invalid (str file " is not a regular file; specify a file for the backup.")))))

(defn- check-integrity [part file progress-fn]
  (when-let [{:keys [found]} (first (remove :ok? (archive/verify part progress-fn)))]
    (throw (errors/error :raft/corrupt (str "The backup is incomplete or damaged, so " file
                                            " is unchanged; retry on another server. " found)))))

(defn write!
  "Copies the backup stream `from` to the file `target`, readable only by its owner. The file is created or replaced
  only after the copy has been synced and verified. Throws ex-info `:raft/invalid` for an unusable path,
  `:raft/corrupt`, or IOException. `:total` is the expected size, for `:progress-fn`."
  [^InputStream from target & {:keys [progress-fn total]}]
  (let [file   (doto (.getCanonicalFile (io/file target)) check-target)
        folder (.toPath (.getParentFile file))
        part   (Files/createTempFile folder (.getName file) ".part" (make-array FileAttribute 0))]
    (try
      (with-open [out (FileOutputStream. (.toFile part))]
        (progress/copy! from out total progress-fn)
        (.force (.getChannel out) true))
      (check-integrity (.toFile part) file progress-fn)
      (Files/move part (.toPath file) (into-array CopyOption [StandardCopyOption/ATOMIC_MOVE]))
      ;; The rename is durable only once the directory is synced (fsync(2)).
      (with-open [directory (FileChannel/open folder (make-array OpenOption 0))]
        (.force directory true))
      (finally
        (Files/deleteIfExists part)))))
