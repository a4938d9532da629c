(ns quorate.ring.files
  "Checks file names from the environment. A JVM without a locale decodes non-ASCII names wrongly and would open another
  file, or an empty directory."
  (:require [clojure.string :as str])
  (:import (java.nio.charset Charset)))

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
