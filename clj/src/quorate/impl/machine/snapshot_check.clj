(ns quorate.impl.machine.snapshot-check
  "Checks the state in the snapshots of a reducer or `:state-machine`; to the engine, that is only bytes."
  (:require [clojure.java.io :as io]
            [quorate.impl.codec.snapshots :as snapshots]
            [quorate.impl.machine.backup-format :as backup-format])
  (:import (clojure.lang ExceptionInfo)
           (java.io File)))

(set! *warn-on-reflection* true)

(defn- flaw
  "`state` takes a stream of `file`, and returns one of the state in it."
  [^File file state]
  (try
    (snapshots/flaw #(state (io/input-stream file)))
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

(defn- states-in-backup
  "The engine's `parts` name the groups, whose states end the backup and follow the node's own."
  [file parts]
  (let [prefixes (keep #(second (re-matches #"(.+/)backup" (:part %))) parts)]
    (if (seq prefixes)
      (let [own (- (long (backup-format/count-parts (io/input-stream file))) (count prefixes) 1)]
        (map (fn [prefix n] [prefix file #(backup-format/part % n)]) (cons "" prefixes) (iterate inc own)))
      [["" file backup-format/payload]])))

(defn- states-in
  "`[prefix file state]` for `path`, a backup or a data directory, and for each group in it. The names of the engine's
  `parts` for that file begin with `prefix`; `state` is for [[flaw]]."
  [^File path parts]
  (if (.isFile path)
    (states-in-backup path parts)
    (cons ["" (newest-snapshot path) backup-format/payload]
          (for [^File dir (sort (.listFiles path))
                :let      [[_ group] (re-matches #"group-(.+)" (.getName dir))]
                :when     group]
            [(str group "/") (newest-snapshot dir) backup-format/payload]))))

(defn failures
  "A failed part, as in `quorate.backup/verify`, for each snapshot at `path` whose state no program could load. Skips
  those in which the engine's `parts` have found damage."
  [path parts]
  (let [damaged (set (map :part (remove :ok? parts)))]
    (vec (for [[prefix ^File file state] (states-in (io/file path) parts)
               :when (and file (not-any? #(damaged (str prefix %)) ["backup" "snapshot"]))
               :let  [found (flaw file state)]
               :when found]
           {:part (str prefix "contents"), :ok? false, :found (str (.getName file) ": " found)}))))
