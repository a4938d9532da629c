(ns quorate.raft.log
  "Replaces fluree.raft.log."
  (:require [clojure.java.io :as io])
  (:import (java.io File)
           (java.util.regex Pattern)))

(set! *warn-on-reflection* true)

(defn- id-of
  "The number that `pattern` finds in the file's name; nil if it does not match or does not fit a long."
  [^Pattern pattern ^File file]
  (some-> (re-matches pattern (.getName file)) second parse-long))

(defn all-log-indexes
  "The numbers of all files below the directory `path` that are named `<number>.<type>`, unordered; empty if the
  directory does not exist. Finds, for example, snapshots named `<index>.snapshot`, as in fluree's kv example.

  `type` \"raft\", the default, finds the files of the log: Quorate's are named `<number>.raftlog`, in `group-0/log` of
  the log directory, fluree's `<index>.raft`. Quorate's numbers count files; they are not positions in the log."
  ([path] (all-log-indexes path "raft"))
  ([path type]
   (let [pattern (re-pattern (str "([0-9]+)\\." (if (= "raft" type) "raft(?:log)?" (Pattern/quote type))))]
     (->> (file-seq (io/file path))
          (filter (fn [^File file] (.isFile file)))
          (keep #(id-of pattern %))))))
