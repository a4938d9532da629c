(ns quorate.common.text
  "Text functions that do not depend on the locale and charset of the JVM: in a Turkish locale, `If-Match` in lower case
  is not `if-match`, and a service without LANG writes question marks for non-ASCII characters."
  (:require [clojure.string :as str])
  (:import (java.io FileDescriptor FileOutputStream OutputStreamWriter PrintStream PrintWriter)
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

(defn write-utf-8!
  "Makes this process write stdout and stderr in UTF-8. Call it when a program starts."
  []
  (let [out (stream FileDescriptor/out)
        err (stream FileDescriptor/err)]
    (System/setOut out)
    (System/setErr err)
    (alter-var-root #'*out* (constantly (OutputStreamWriter. out StandardCharsets/UTF_8)))
    (alter-var-root #'*err* (constantly (PrintWriter. (OutputStreamWriter. err StandardCharsets/UTF_8) true)))))
