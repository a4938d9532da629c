(ns quorate.impl.machine.snapshot-files
  "Our own files for users' snapshots, in addition to those that the user's functions write.

  A *marker* is the engine's snapshot of a `:state-machine`, which it also sends to other nodes. It has the index and term, the convention,
  and the server that wrote it; in the README's convention also the state.

  The *record*, a file `complete` in LOG-DIRECTORY/user-snapshots, lists the indexes of the snapshots that are complete on this disk, whether
  written or received. It is needed because `:snapshot-list-indexes` also finds the files of an interrupted transfer."
  (:require [clojure.java.io :as io]
            [clojure.tools.logging :as log]
            [quorate.impl.codec :as codec]
            [quorate.impl.codec.errors :as errors])
  (:import (java.io File)
           (java.nio.channels FileChannel)
           (java.nio.file CopyOption Files OpenOption StandardCopyOption StandardOpenOption)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:const marker-version 1)
(def ^:const recorded-max "How many of the newest indexes the record keeps." 8)
(def ^:const files-kept "How many of the newest files of the README's convention are kept." 3)

(defn directory
  "The directory for users' snapshots, an absolute File; it may not exist yet."
  ^File [{:keys [log-directory]}]
  (io/file (.getAbsoluteFile (io/file log-directory)) "user-snapshots"))

(defn force!
  "Forces `file`, or the entries of a directory, to the disk. Throws IOException."
  [^File file]
  (with-open [channel (FileChannel/open (.toPath file) (into-array OpenOption [StandardOpenOption/READ]))]
    (.force channel true)))

;; ------------------------------------------------------------------------------------------------------- markers

(defn write-marker!
  "Writes `marker`, `{:kind :index :term :server}` with an optional `:state`, durably to `path`. Throws ex-info `:raft/unreadable` if a
  part of the state could not be read back, or IOException."
  [marker path]
  (codec/write-file! (assoc marker :quorate/snapshot marker-version) path))

(defn read-marker
  "The marker at `path`. Throws ex-info `:raft/corrupt` if the file is not a marker, or IOException."
  [path]
  (let [found (codec/read-file path)]
    (when-not (and (map? found) (contains? found :quorate/snapshot))
      (throw (errors/error :raft/corrupt "This is the snapshot of a :reducer, but this node has a :state-machine. All nodes need the same kind.")))
    (when-not (= marker-version (:quorate/snapshot found))
      (throw (errors/error :raft/corrupt
                           (str "The snapshot has format " (:quorate/snapshot found)
                                ", which this version of Quorate cannot read; use a newer one."))))
    found))

;; -------------------------------------------------------------------------------------------------------- record

(defn- record-file ^File [^File directory]
  (io/file directory "complete"))

(defn complete
  "The snapshots that are complete on this disk, `[{:index :term} ...]`, ascending. An unreadable record causes a warning and counts as
  empty: the snapshots are then fetched again."
  [directory]
  (let [file (record-file directory)]
    (if (.exists file)
      (try
        (codec/read-file file)
        (catch Exception e
          (log/warn e "The list of complete snapshots" (str file) "cannot be read; treating it as empty.")
          []))
      [])))

(defn- replace-record! [^File directory entries]
  (let [file   (record-file directory)
        beside (io/file directory "complete.new")]
    (.mkdirs directory)
    (codec/write-file! entries beside)
    (Files/move (.toPath beside) (.toPath file)
                (into-array CopyOption [StandardCopyOption/ATOMIC_MOVE StandardCopyOption/REPLACE_EXISTING]))
    (force! directory)))

(defn note-complete!
  "Records that the snapshot of `index` is complete on this disk. Throws IOException."
  [directory index term]
  (let [others (remove #(= index (:index %)) (complete directory))]
    (replace-record! directory (vec (take-last recorded-max (sort-by :index (conj others {:index index, :term term})))))))

(defn forget-complete!
  "Removes the snapshot of `index` from the record, before it is overwritten. Throws IOException."
  [directory index]
  (let [entries (complete directory)
        others  (filterv #(not= index (:index %)) entries)]
    (when (not= entries others)
      (replace-record! directory others))))

;; --------------------------------------------------------------------------------------- the README's own files

(defn state-file
  "The File for a README-style `:snapshot-write` at `index`; creates its directory."
  ^File [^File directory index]
  (.mkdirs directory)
  (io/file directory (str index ".snapshot")))

(defn- index-of
  "The index in the name of a [[state-file]], else nil."
  [^File file]
  (some-> (re-matches #"(\d{1,18})\.snapshot" (.getName file)) second parse-long))

(defn trim!
  "Deletes all but the newest [[state-file]]s."
  [^File directory]
  (doseq [^File old (drop-last files-kept (sort-by index-of (filter index-of (.listFiles directory))))]
    (when-not (.delete old)
      (log/warn "The old snapshot" (str old) "cannot be deleted."))))
