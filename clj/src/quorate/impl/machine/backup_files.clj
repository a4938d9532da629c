(ns quorate.impl.machine.backup-files
  "Writes the file of a backup."
  (:require [clojure.java.io :as io]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.machine.archive :as archive])
  (:import (java.io File FileOutputStream InputStream)
           (java.nio.channels FileChannel)
           (java.nio.file CopyOption Files OpenOption StandardCopyOption)
           (java.nio.file.attribute FileAttribute)))

(set! *warn-on-reflection* true)

(defn- check-place [^File file]
  (cond (not (some-> file .getParentFile .isDirectory))
        (throw (errors/error :raft/invalid (str "There is no directory for " file "; make it first.")))

        (and (.exists file) (not (.isFile file)))
        (throw (errors/error :raft/invalid (str file " is no regular file; name a file for the backup.")))))

(defn- check-whole [part file]
  (when-let [{:keys [found]} (first (remove :ok? (archive/verify part)))]
    (throw (errors/error :raft/corrupt (str "The backup is incomplete or damaged, so " file " is unchanged; take it again, from another server. " found)))))

(defn write!
  "Writes the backup in `from` to the file `target`, which only its owner may read. That appears, or is replaced, when the checksums hold and all is on
  the disk. Throws ex-info `:raft/invalid` if no file can be there, `:raft/corrupt`, or IOException."
  [^InputStream from target]
  (let [file   (doto (.getCanonicalFile (io/file target)) check-place)
        folder (.toPath (.getParentFile file))
        part   (Files/createTempFile folder (.getName file) ".part" (make-array FileAttribute 0))]
    (try
      (with-open [out (FileOutputStream. (.toFile part))]
        (.transferTo from out)
        (.force (.getChannel out) true))
      (check-whole (.toFile part) file)
      (Files/move part (.toPath file) (into-array CopyOption [StandardCopyOption/ATOMIC_MOVE]))
      ;; The new name is durable only with its directory (fsync(2)).
      (with-open [directory (FileChannel/open folder (make-array OpenOption 0))]
        (.force directory true))
      (finally
        (Files/deleteIfExists part)))))
