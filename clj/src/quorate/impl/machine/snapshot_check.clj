(ns quorate.impl.machine.snapshot-check
  "Checks the state in the snapshots of a reducer or `:state-machine`; to the engine, that is only bytes."
  (:require [clojure.java.io :as io]
            [quorate.impl.codec.snapshots :as snapshots]
            [quorate.impl.machine.backup-format :as backup-format])
  (:import (clojure.lang ExceptionInfo)
           (java.io File)))

(set! *warn-on-reflection* true)

(defn- flaw [^File file]
  (try
    (snapshots/flaw #(backup-format/payload (io/input-stream file)))
    (catch ExceptionInfo e (ex-message e))))

(defn- newest-snapshot
  "The snapshot that a server would load from the data directory `dir`, or nil."
  [dir]
  (->> (for [^File file (.listFiles (io/file dir "group-0" "snapshots"))
             :let       [[_ index] (re-matches #"(\d+)-\d+\.snap" (.getName file))]
             :when      index]
         [(bigint index) file])
       (sort-by first)
       last
       second))

(defn- snapshots-in
  "`[prefix file]` for `path`, a backup or a data directory, and for each group in it. The names of the engine's parts
  for that file begin with `prefix`."
  [^File path]
  (if (.isFile path)
    [["" path]]
    (cons ["" (newest-snapshot path)]
          (for [^File dir (sort (.listFiles path))
                :let      [[_ group] (re-matches #"group-(.+)" (.getName dir))]
                :when     group]
            [(str group "/") (newest-snapshot dir)]))))

(defn failures
  "A failed part, as in `quorate.backup/verify`, for each snapshot at `path` whose state no program could load. Skips
  those in which the engine's `parts` have found damage."
  [path parts]
  (let [damaged (set (map :part (remove :ok? parts)))]
    (vec (for [[prefix ^File file] (snapshots-in (io/file path))
               :when (and file (not-any? #(damaged (str prefix %)) ["backup" "snapshot"]))
               :let  [found (flaw file)]
               :when found]
           {:part (str prefix "contents"), :ok? false, :found (str (.getName file) ": " found)}))))
