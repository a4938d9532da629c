(ns quorate.cli.cursor-file
  "The file in which `--cursor-file` keeps the position of a watch."
  (:require [clojure.java.io :as io]
            [clojure.string :as str]
            [quorate.tools.answers :refer [stop]])
  (:import (java.io FileOutputStream IOException)
           (java.nio.file CopyOption Files StandardCopyOption)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(defn load!
  "The cursor in the file at `path`; nil if that is missing or empty. Ends the command if it holds anything else, so
  that a wrong path overwrites nothing."
  [path]
  (let [file (io/file path)]
    (when (.exists file)
      (let [text (when (and (.isFile file) (<= (.length file) 4096))
                   (try (str/trim (slurp file))
                        (catch IOException e (stop 1 "Cannot read the cursor: " (ex-message e) "."))))]
        (if (and text (re-matches #"(c[\w-]{20,})?" text))
          (not-empty text)
          (stop 2 path " does not contain a cursor; pass another --cursor-file, or delete it to start now."))))))

(defn save!
  "Replaces the file at `path` with `cursor`, atomically."
  [path cursor]
  (let [part (io/file (str path ".part"))]
    (try
      (with-open [out (FileOutputStream. part)]
        (.write out (.getBytes (str cursor "\n") "UTF-8"))
        ;; After a power cut, an empty file would restart the watch at the present.
        (.sync (.getFD out)))
      (Files/move (.toPath part) (.toPath (io/file path)) (into-array CopyOption [StandardCopyOption/ATOMIC_MOVE]))
      nil
      (catch IOException e
        (stop 1 "Cannot save the cursor: " (ex-message e) ".")))))
