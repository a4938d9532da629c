(ns quorate.common.files
  "Files that users name and edit. A JVM without a locale decodes non-ASCII names wrongly and would open another file,
  or an empty directory."
  (:require [clojure.string :as str]
            [quorate.common.input :as input])
  (:import (java.io File FileInputStream IOException)
           (java.nio.charset Charset StandardCharsets)))

(set! *warn-on-reflection* true)

(def ^:private ^String charset
  "The charset in which the JVM encodes file names."
  (System/getProperty "sun.jnu.encoding" "UTF-8"))

(defn- way-out [path]
  (str "is \"" path "\", which has characters outside the charset of this process's locale, " charset
       "; start it with LC_ALL=C.UTF-8, or use an ASCII name"))

(defn unread
  "The problem with a path that the JVM could not decode; nil if it could."
  [path]
  (when (str/includes? path "\uFFFD")
    (way-out path)))

(defn unusable
  "The problem with the path of a file that the JVM itself will open; nil if there is none."
  [^String path]
  (when (or (unread path)
            (not (.canEncode (.newEncoder (Charset/forName charset)) path)))
    (way-out path)))

(defn expand-home
  "Expands a leading `~/`, which shells leave alone in `--flag=~/x`. A path that exists as written is kept, because
  earlier releases stored data there."
  [^String path]
  (if (and (re-find #"^~(?:/|$)" path) (not (.exists (File. path))))
    (str (or (not-empty (System/getenv "HOME")) (System/getProperty "user.home")) (subs path 1))
    path))

(defn unexpanded
  "The problem with a new path that still contains shell syntax; nil if there is none."
  [^String path]
  (when (and (re-find #"^[~$\"'\u2018-\u201F]|\$[{(]|/\$[A-Za-z_]" path) (not (.exists (File. path))))
    (str "is " path ", but quotes, variables and ~user are not expanded here; write the plain path")))

(def ^:private text-bytes-max (* 4 1024 1024))

(defn text
  "The contents of a small file, as `input/utf-8` reads them. Throws an IOException that names it."
  [file]
  (with-open [in (FileInputStream. (str file))]
    (let [content (try (.readNBytes (input/utf-8 in) (inc (int text-bytes-max)))
                       (catch IOException e (throw (IOException. (str file " (" (ex-message e) ")") e))))]
      (when (< (long text-bytes-max) (alength ^bytes content))
        (throw (IOException. (str file " (larger than 4 MiB)"))))
      (String. ^bytes content StandardCharsets/UTF_8))))
