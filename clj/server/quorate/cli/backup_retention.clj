(ns quorate.cli.backup-retention
  "Names the backups in a directory, and deletes old ones.

  A name has the cluster's id, so a cluster deletes only its own backups. One that was bootstrapped empty by mistake
  therefore never displaces those that could restore its data."
  (:require [clojure.java.io :as io])
  (:import (java.io File)
           (java.nio.file Files LinkOption)
           (java.time Instant ZoneOffset)
           (java.time.format DateTimeFormatter)
           (java.util.regex Pattern)))

(set! *warn-on-reflection* true)

(def ^:private time-format (.withZone (DateTimeFormatter/ofPattern "uuuuMMdd'T'HHmmss.SSS'Z'") ZoneOffset/UTC))

(def ^:private abandoned-ms "After this long without a write, no other run is still working on a file." (* 12 3600000))

(defn new-file
  "The file in `directory` for a backup of `cluster-id` at `time`. Names sort by time."
  ^File [directory cluster-id ^Instant time]
  (io/file directory (str "quorate-" cluster-id "-" (.format ^DateTimeFormatter time-format time) ".backup")))

(defn- own-files
  "The regular files that have a name from [[new-file]], followed by the pattern `suffix`. Oldest first."
  [directory cluster-id suffix]
  (let [pattern (re-pattern (str "quorate-" (Pattern/quote cluster-id) "-\\d{8}T\\d{6}\\.\\d{3}Z\\.backup" suffix))]
    (sort (for [^File file (.listFiles (io/file directory))
                :when (and (re-matches pattern (.getName file))
                           (Files/isRegularFile (.toPath file) (into-array [LinkOption/NOFOLLOW_LINKS])))]
            file))))

(defn- delete! [files]
  (filterv #(Files/deleteIfExists (.toPath ^File %)) files))

(defn delete-abandoned!
  "Deletes the unfinished downloads that killed runs have left in `directory`."
  [directory cluster-id]
  (delete! (filter #(< (.lastModified ^File %) (- (System/currentTimeMillis) (long abandoned-ms)))
                   (own-files directory cluster-id "\\d+\\.part"))))

(defn delete-older!
  "Keeps `verified` and its latest predecessors that are `(usable? file)`, `n` in all, and whatever lies between them.
  Returns the deleted files. Later backups stay too, or two concurrent runs could delete each other's."
  [^File verified cluster-id n usable?]
  (loop [older  (filterv #(neg? (compare % verified)) (own-files (.getParentFile verified) cluster-id ""))
         wanted (dec (long n))]
    (if (and (pos? wanted) (seq older))
      (recur (pop older) (if (usable? (peek older)) (dec wanted) wanted))
      (delete! older))))
