(ns quorate.impl.machine.snapshot-files
  "Our own files for users' snapshots, in addition to those that the user's functions write.

  A *marker* is the engine's snapshot of a `:state-machine`, which it also sends to other nodes. It has the index and
  term, the convention, and the server that wrote it; in the README's convention also the state.

  The *record*, a file `complete` in LOG-DIRECTORY/user-snapshots, lists the indexes of the snapshots that are complete
  on this disk, whether written or received. It is needed because `:snapshot-list-indexes` also finds the files of an
  interrupted transfer."
  (:require [clojure.java.io :as io]
            [clojure.tools.logging :as log]
            [quorate.impl.codec :as codec]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.snapshots :as snapshots]
            [quorate.impl.machine.capture :as capture]
            [quorate.impl.machine.platform :as platform])
  (:import (clojure.lang PersistentArrayMap PersistentHashMap)
           (java.io File)
           (java.nio.file CopyOption Files StandardCopyOption)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const marker-format 1)
(def ^:private ^:const custom-format "Releases 0.5.0 and 0.6.0 gave this number to markers that need `:readers`." 2)
(def ^:const recorded-max "How many of the newest indexes the record keeps." 8)
(def ^:const files-kept "How many of the newest files of the README's convention are kept." 3)

(defn directory
  "The directory for users' snapshots, an absolute File; it may not exist yet."
  ^File [{:keys [log-directory]}]
  (io/file (.getAbsoluteFile (io/file log-directory)) "user-snapshots"))

;; ------------------------------------------------------------------------------------------------------- markers

(defn begin-marker!
  "Writes `marker`, `{:kind :index :term :server}` with an optional `:state`, to `path`, like [[codec/begin-file!]]."
  [types marker path]
  (codec/begin-file! types (assoc marker :quorate/snapshot marker-format) path))

(defn write-marker!
  "Writes `marker` durably to `path`, with the built-in types. Throws like [[codec/write-file!]]."
  [marker path]
  ((begin-marker! (codec/types nil) marker path)))

(defn- read-value [types path]
  (try
    (codec/read-file types path)
    (catch Throwable t
      (throw (capture/explained t)))))

(defn- plain-map?
  "Looking up a keyword in other maps can throw: in a sorted one, or a record without its class."
  [x]
  (or (instance? PersistentArrayMap x) (instance? PersistentHashMap x)))

(defn- other-kind [found own]
  (errors/error :raft/corrupt
                (str "This is the snapshot of a " found ", but this node has a " own ". All nodes need the same kind."
                     " To change the kind, start a new cluster and submit the old state to it"
                     " (see docs/changing-a-reducer.md).")))

(defn read-marker
  "The marker at `path`, read with `types`. Throws ex-info `:raft/corrupt` if the file is not a marker, or IOException."
  [types path]
  (let [found (read-value types path)]
    (when-not (and (plain-map? found) (contains? found :quorate/snapshot))
      (throw (other-kind :reducer :state-machine)))
    (when-not (contains? #{marker-format custom-format} (:quorate/snapshot found))
      (throw (errors/error :raft/corrupt
                           (str "The snapshot has format " (:quorate/snapshot found)
                                ", which this version of Quorate cannot read; use a newer one."))))
    found))

(defn read-state
  "The state of a reducer at `path`. Throws ex-info `:raft/corrupt` if the file is a marker, or IOException."
  [types path]
  (let [found (read-value types path)]
    (when (and (plain-map? found) (every? #(contains? found %) [:quorate/snapshot :kind :index]))
      (throw (other-kind :state-machine :reducer)))
    found))

(defn refusal
  "The ex-info with which a snapshot of a reducer's `state` would be refused, or nil. Needs neither a file nor a copy of
  the state. Gives up, and returns nil, after `limit-bytes` of text, which ends an infinite sequence. If `state` is the
  live one, pass the result to [[capture/note-failure!]]."
  ([types state] (refusal types state Long/MAX_VALUE))
  ([types state limit-bytes]
   (try
     (snapshots/dry-run! types state limit-bytes)
     nil
     (catch Throwable t
       (case (:error (ex-data t))
         :raft/too-large  nil
         :raft/unreadable t
         (errors/error :raft/snapshot (str "The state cannot be written: " (ex-message (capture/explained t)))
                       nil t))))))

;; -------------------------------------------------------------------------------------------------------- record

(defn- record-file ^File [^File directory]
  (io/file directory "complete"))

(defn complete
  "The snapshots that are complete on this disk, `[{:index :term} ...]`, ascending. An unreadable record causes a
  warning and counts as empty: the snapshots are then fetched again."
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
    (platform/create-private-directory! directory)
    (codec/write-file! entries beside)
    (Files/move (.toPath beside) (.toPath file)
                (into-array CopyOption [StandardCopyOption/ATOMIC_MOVE StandardCopyOption/REPLACE_EXISTING]))
    (platform/force! directory)))

(defn note-complete!
  "Records that the snapshot of `index` is complete on this disk. Throws IOException."
  [directory index term]
  (let [others (remove #(= index (:index %)) (complete directory))]
    (replace-record! directory
                     (vec (take-last recorded-max (sort-by :index (conj others {:index index, :term term})))))))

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
  (platform/create-private-directory! directory)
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
