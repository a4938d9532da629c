(ns quorate.impl.machine.backup-files
  "Writes backups: to files atomically, to streams, and to temporary files for the engine to read."
  (:require [clojure.java.io :as io]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.machine.archive :as archive]
            [quorate.impl.machine.backup-format :as backup-format]
            [quorate.impl.machine.gzip :as gzip]
            [quorate.impl.machine.platform :as platform]
            [quorate.impl.machine.progress :as progress]
            [quorate.impl.machine.restoring :as restoring])
  (:import (clojure.lang ExceptionInfo)
           (java.io File FileOutputStream IOException InputStream OutputStream)
           (java.nio.file Files)
           (java.nio.file.attribute FileAttribute)))

(set! *warn-on-reflection* true)

(defn- check-target [^File file]
  (cond (not (some-> file .getParentFile .isDirectory))
        (throw (errors/error :raft/invalid (str "There is no directory for " file "; create it first.")))

        (and (.exists file) (not (.isFile file)))
        (throw (errors/error :raft/invalid (str file " is not a regular file; specify a file for the backup.")))))

(defn whole?
  "See [[backup-format/whole?]]. Throws IOException."
  [file]
  (with-open [in (io/input-stream (io/file file))]
    (backup-format/whole? in)))

(defn contents
  "The named `:groups` in the backup `file`, and whether the node itself is a key-value `:store?`. Nil if the file is
  damaged. The options are those of [[archive/read-backup]]."
  [file {:keys [progress-fn folder]}]
  (let [parts (archive/verify file progress-fn folder)]
    (when (every? :ok? parts)
      {:groups (into [] (keep #(second (re-matches #"(.+)/backup" (:part %)))) parts)
       :store? (backup-format/store? (io/input-stream (io/file file)))})))

(defn- check-integrity [part file progress-fn]
  (when-let [{:keys [found]} (first (remove :ok? (archive/verify part progress-fn)))]
    (throw (errors/error :raft/corrupt (str "The backup is incomplete or damaged, so " file
                                            " is unchanged; retry on another server. " found)))))

(defn write!
  "Copies the backup stream `from` to the file `target`, readable only by its owner. The file is created or replaced
  only after the copy has been synced and verified. Throws ex-info `:raft/invalid` for an unusable path,
  `:raft/corrupt`, or IOException. `:total` is the expected size, for `:progress-fn`.

  `:short-lived?` also removes an unfinished copy when the JVM is stopped. An application would leak its name, and could
  not take a backup in a shutdown hook."
  [^InputStream from target & {:keys [progress-fn total short-lived?]}]
  (let [file   (doto (.getCanonicalFile (io/file target)) check-target)
        folder (.toPath (.getParentFile file))
        part   (Files/createTempFile folder (.getName file) ".part" (make-array FileAttribute 0))]
    (try
      (when short-lived?
        (.deleteOnExit (.toFile part)))
      (with-open [out (FileOutputStream. (.toFile part))]
        (progress/copy! from out total progress-fn)
        (.force (.getChannel out) true))
      (check-integrity (.toFile part) file progress-fn)
      (platform/move-into-place! (.toFile part) file)
      (finally
        (Files/deleteIfExists part)))))

(defn copy!
  "Copies the backup stream `from` to the stream `to`, and returns its size. A damaged backup is never copied to its
  end. Throws ex-info `:raft/corrupt`, or IOException. The options are those of [[write!]]."
  [from ^OutputStream to {:keys [progress-fn total]}]
  (let [size (progress/copy! (backup-format/checked from) to total progress-fn)]
    (.flush to)
    size))

(defn- spool!
  "Copies the backup stream `from`, which may be gzipped, to a private, temporary file, which the caller deletes. That
  is in `:folder`, or the JVM's temporary directory. Throws like [[copy!]], and then leaves nothing behind."
  ^File [from {:keys [folder] :as options}]
  (let [folder (io/file (or folder (System/getProperty "java.io.tmpdir")))
        ;; It holds all data and tokens, so it must not outlive an interrupted process.
        file   (doto (.toFile (Files/createTempFile (.toPath folder) "quorate" ".part" (make-array FileAttribute 0)))
                 .deleteOnExit)]
    (try
      (with-open [out (FileOutputStream. file)]
        (gzip/unpacking from #(copy! % out options)))
      file
      (catch Throwable e
        (.delete file)
        (throw (if (instance? IOException e)
                 (IOException. (str "Copying the backup to " folder ": " (ex-message e)) e)
                 e))))))

(defn- check-empty
  "The engine checks the directory before it opens the backup, so restoring an empty file asks only that."
  [dir]
  (let [stand-in (when (platform/windows?) (File/createTempFile "quorate" ".empty"))]
    (try (archive/restore! (or stand-in "/dev/null") dir nil nil)
         (catch ExceptionInfo e
           (when-not (= :raft/corrupt (:error (ex-data e)))
             (throw e)))
         (finally (some-> ^File stand-in .delete)))))

(defn with-plain-file
  "Returns `(f file)` for `backup`, a path or a stream. The engine reads only plain files, so for a stream or a gzipped
  file that is a verified, temporary copy: in the directory `:restore-into`, which is checked first, or in `:folder`.
  In place of a `:progress-fn`, `:showing` may be a function that calls its argument with one."
  [backup {:keys [restore-into progress-fn showing] :as options} f]
  (let [showing   (or showing #(% progress-fn))
        with-copy (fn [options]
                    (let [^File copy (showing #(spool! backup (assoc options :progress-fn %)))]
                      (try (f (str copy))
                           (finally (.delete copy)))))]
    (cond (not (instance? InputStream backup))
          (if (gzip/packed? backup)
            (with-open [in (io/input-stream (io/file backup))]
              (with-plain-file in options f))
            (do (some-> restore-into (restoring/delete-copies! backup))
                (f backup)))

          restore-into (do (check-empty restore-into)
                           (restoring/marked restore-into #(with-copy (assoc options :folder restore-into))))
          :else        (with-copy options))))
