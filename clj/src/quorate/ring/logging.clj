(ns quorate.ring.logging
  "The server's log: one line per event on stderr, by java.util.logging. System properties of the JVM take precedence.
  This namespace configures logging when it is loaded, so it must be the first one that the main namespace requires."
  (:require [clojure.java.io :as io]
            [clojure.string :as str]
            [quorate.common.text :as text])
  (:import (java.io PrintWriter StringWriter)
           (java.time ZoneId ZonedDateTime)
           (java.util.logging ConsoleHandler Formatter Level LogManager LogRecord Logger)))

(set! *warn-on-reflection* true)

(defn- configured? []
  (or (System/getProperty "java.util.logging.config.file")
      (System/getProperty "java.util.logging.config.class")))

(defn- trace
  "The stack trace of `thrown`, on separate lines; nil for nil."
  [^Throwable thrown]
  (when thrown
    (let [out (StringWriter.)]
      (.printStackTrace thrown (PrintWriter. out))
      (str "\n" (str/trim-newline (str out))))))

(defn- line
  "The formatter of a line. java.util.logging's own depends on the JVM's locale for digits and levels."
  ^Formatter []
  (proxy [Formatter] []
    (format [^LogRecord record]
      (text/fmt "%1$tF %1$tT.%1$tL %2$s %3$s: %4$s%5$s%n"
                (ZonedDateTime/ofInstant (.getInstant record) (ZoneId/systemDefault))
                (.getName ^Level (.getLevel record))
                (.getLoggerName record)
                (.formatMessage ^Formatter this record)
                (or (trace (.getThrown record)) "")))))

(defn- plain-lines []
  (doseq [handler (.getHandlers (Logger/getLogger ""))
          :when (instance? ConsoleHandler handler)]
    (doto ^ConsoleHandler handler
      (.setEncoding "UTF-8")
      (.setFormatter (line)))))

(defn configure
  "Sets all logging properties that are not set yet."
  []
  ;; Jetty brings SLF4J's API, which tools.logging prefers even if it has no provider and discards every line.
  (when-not (System/getProperty "clojure.tools.logging.factory")
    (System/setProperty "clojure.tools.logging.factory" "clojure.tools.logging.impl/jul-factory"))
  (when-not (configured?)
    (with-open [settings (io/input-stream (io/resource "quorate/logging.properties"))]
      (.readConfiguration (LogManager/getLogManager) settings))
    (plain-lines)))

(configure)
