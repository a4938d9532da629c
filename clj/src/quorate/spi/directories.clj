(ns quorate.spi.directories
  "What the command line needs for backups and for the data directory of a stopped server; see `quorate.spi`."
  (:require [quorate.impl.machine.archive :as archive]
            [quorate.impl.machine.backup-files :as backup-files]
            [quorate.impl.replay.history :as history]))

(defn log-text!
  "Calls `f` with the text of the log entries `from` to `to` in `directory`, piece by piece."
  [directory from to f]
  (archive/log-text! directory from to f))

(defn last-index
  "The highest index up to which `directory` can be replayed."
  [directory]
  (history/last-state (history/source directory nil)))

(defn read-backup
  "Returns `(f scan)`, which reads the keys in the backup `file`; see [[archive/read-backup]]."
  [file options f]
  (archive/read-backup file options f))

(defn backup-contents
  "`{:groups :store?}` for the backup `file`, or nil if it is damaged; see [[backup-files/contents]]."
  [file options]
  (backup-files/contents file options))

(defn whole-backup?
  "Whether the backup `file` has its full length."
  [file]
  (backup-files/whole? file))

(defn write-backup!
  "Saves the backup in `stream` as `file`, and verifies it; see [[backup-files/write!]]."
  [stream file options]
  (backup-files/write! stream file options))

(defn copy-backup!
  "Copies the backup in `stream` to `out` while it verifies it, and returns its size; see [[backup-files/copy!]]."
  [stream out options]
  (backup-files/copy! stream out options))

(defn with-plain-backup
  "Returns `(f file)` for `backup`, a path or a stream that may be gzipped; see [[backup-files/with-plain-file]]."
  [backup options f]
  (backup-files/with-plain-file backup options f))
