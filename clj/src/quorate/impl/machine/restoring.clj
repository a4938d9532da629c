(ns quorate.impl.machine.restoring
  "Marks a data directory while the backup for it is still arriving. Otherwise a restore that is killed then would leave
  the directory empty, and a server would bootstrap a new cluster there. The engine refuses to start on the marker; see
  its `datadir/unfinished.rs`."
  (:require [clojure.java.io :as io]
            [clojure.tools.logging :as log]
            [quorate.impl.machine.platform :as platform])
  (:import (java.io File)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(defn- missing-directories
  "`dir` and its ancestors, as far as they do not exist; innermost first."
  [dir]
  (vec (take-while #(not (.exists ^File %)) (iterate #(.getParentFile ^File %) (.getAbsoluteFile (io/file dir))))))

(defn- create!
  "Like the engine, it makes the directories of a node and of its groups private, but not their ancestors."
  [^File dir]
  (when-not (.exists dir)
    (when (.startsWith (.getName dir) "group-")
      (create! (.getParentFile dir)))
    (platform/create-private-directory! dir)))

(defn- marker-of ^File [dir]
  (io/file dir "restoring"))

(defn delete-copies!
  "Deletes the copies of backups that killed restores have left in `dir`, except for the file `spared`, if any."
  [dir spared]
  (when (.exists (marker-of dir))
    (doseq [^File file (.listFiles (io/file dir))
            :when (re-matches #"quorate\d+\.part" (.getName file))
            :when (not= (.getCanonicalFile file) (some-> spared io/file .getCanonicalFile))]
      (when (and (not (.delete file)) (.exists file))
        (log/warn (str "Cannot delete " file ", which an interrupted restore left. It holds all data; delete it."))))))

(defn clean-up!
  "Deletes what killed restores have left in `dir`. Only for a directory that the engine has accepted: in any other, a
  restore may still be running."
  [dir]
  (delete-copies! dir nil)
  (.delete (marker-of dir)))

(defn marked
  "Returns `(restore)`, during which `dir` exists and is marked. If that fails, `dir` is left as it was. `dir` must
  have no data. Throws IOException."
  [dir restore]
  (let [dir     (.getCanonicalFile (io/file dir))
        missing (missing-directories dir)
        marker  (marker-of dir)
        new?    (not (.exists marker))]
    (try
      (create! dir)
      (delete-copies! dir nil)
      (spit marker "")
      (let [result (restore)]
        (.delete marker)
        result)
      (catch Throwable e
        (when new?
          (run! #(.delete ^File %) (cons marker missing)))
        (throw e)))))
