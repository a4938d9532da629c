(ns quorate.common.text
  "Text functions that do not depend on the locale and charset of the JVM: in a Turkish locale, `If-Match` in lower case
  is not `if-match`, and a service without LANG writes question marks for non-ASCII characters."
  (:require [clojure.string :as str])
  (:import (java.io BufferedOutputStream FileDescriptor FileOutputStream OutputStreamWriter PrintStream PrintWriter)
           (java.nio.charset StandardCharsets)
           (java.util Locale)))

(set! *warn-on-reflection* true)

(defn lower
  "The text in lower case."
  ^String [^String s]
  (.toLowerCase s Locale/ROOT))

(defn upper
  "`s` in upper case, whatever the locale."
  ^String [^String s]
  (.toUpperCase s Locale/ROOT))

(defn fmt
  "`pattern` of java.util.Formatter with the values."
  ^String [pattern & values]
  (String/format Locale/ROOT pattern (to-array values)))

(defn distinct-sentences
  "Joins `messages`, which may be nil. A node's problems often quote each other, so repeated sentences are dropped."
  [messages]
  (let [sentences (distinct (mapcat #(str/split (str/trim %) #"(?<=\.)\s+") (remove str/blank? messages)))
        quoted?   (fn [sentence] (some #(str/ends-with? % (str ": " sentence)) sentences))]
    (str/join " " (remove quoted? sentences))))

(defn- stream ^PrintStream [descriptor]
  (PrintStream. (FileOutputStream. ^FileDescriptor descriptor) true StandardCharsets/UTF_8))

(def ^:private stdout-buffer-bytes "An OutputStreamWriter's own buffer can be as small as 512 bytes." 8192)

(defn write-utf-8!
  "Makes this process write stdout and stderr in UTF-8. Call it when a program starts."
  []
  (let [out      (stream FileDescriptor/out)
        err      (stream FileDescriptor/err)
        buffered (BufferedOutputStream. out (int stdout-buffer-bytes))]
    (System/setOut out)
    (System/setErr err)
    (alter-var-root #'*out* (constantly (OutputStreamWriter. buffered StandardCharsets/UTF_8)))
    (alter-var-root #'*err* (constantly (PrintWriter. (OutputStreamWriter. err StandardCharsets/UTF_8) true)))))
