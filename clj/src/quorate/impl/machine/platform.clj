(ns quorate.impl.machine.platform
  "What differs between operating systems."
  (:import (java.io File IOException)
           (java.nio.channels FileChannel)
           (java.nio.file CopyOption Files OpenOption StandardCopyOption StandardOpenOption)
           (java.nio.file.attribute FileAttribute PosixFilePermissions)))

(set! *warn-on-reflection* true)

(defn windows?
  "Whether this JVM runs on Windows."
  []
  (.startsWith (System/getProperty "os.name" "") "Windows"))

(defn create-private-directory!
  "Creates `dir`, accessible only to its owner, unless it exists. Missing ancestors get the usual mode. Throws
  IOException."
  [^File dir]
  (let [private (PosixFilePermissions/asFileAttribute (PosixFilePermissions/fromString "rwx------"))]
    (some-> (.getParentFile dir) .mkdirs)
    (Files/createDirectories (.toPath dir) (into-array FileAttribute (when-not (windows?) [private])))))

(defn force!
  "Forces `file`, or the entries of a directory, to the disk. Throws IOException.

  Windows cannot do that for a directory, and for a file it needs write access."
  [^File file]
  (when-not (and (windows?) (.isDirectory file))
    (let [access (if (windows?) StandardOpenOption/WRITE StandardOpenOption/READ)]
      (with-open [channel (FileChannel/open (.toPath file) (into-array OpenOption [access]))]
        (.force channel true)))))

(def ^:private unsupported-message
  "The text of EINVAL in this process's locale, since Java does not report error numbers. Linux returns that error for
  whatever cannot be synced, such as /dev/null."
  (delay (try (force! (File. "/dev/null"))
              "Invalid argument"
              (catch IOException e (ex-message e)))))

(defn move-into-place!
  "Atomically renames `part` to `file`, and makes that durable unless the file system cannot sync a directory, like some
  network and FUSE ones. That is good enough for a backup or an export, but not for a data directory."
  [^File part ^File file]
  (Files/move (.toPath part) (.toPath file) (into-array CopyOption [StandardCopyOption/ATOMIC_MOVE]))
  (try (force! (.getParentFile file))
       (catch IOException e
         (when-not (= @unsupported-message (ex-message e))
           (throw e)))))
