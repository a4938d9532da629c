(ns quorate.ring.standalone.logging
  "The server's log: one line per event on stderr, by java.util.logging. System properties of the JVM take precedence.
  This namespace configures logging when it is loaded, so it must be the first one that the main namespace requires."
  (:require [quorate.ring.standalone.log-factory :as log-factory] ; first: the others load tools.logging
            [clojure.java.io :as io]
            [clojure.string :as str]
            [quorate.common.controls :as controls]
            [quorate.common.text :as text]
            [quorate.impl.audit :as audit]
            [quorate.impl.log-queue :as log-queue]
            [quorate.ring.standalone.audit-outputs :as audit-outputs])
  (:import (java.io PrintWriter StringWriter)
           (java.time ZoneId ZonedDateTime)
           (java.util.logging ConsoleHandler Formatter Handler Level LogManager LogRecord Logger)))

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
                (controls/safe-line (.formatMessage ^Formatter this record))
                (controls/safe-lines (trace (.getThrown record)))))))

(defn- plain [^ConsoleHandler handler]
  (doto handler
    (.setEncoding "UTF-8")
    (.setFormatter (line))))

(defn- plain-lines []
  (doseq [handler (.getHandlers (Logger/getLogger ""))
          :when (instance? ConsoleHandler handler)]
    (plain handler)))

(def ^:private flush-ms "How long a stopping process waits for its last lines." 2000)

(defn print-in-time
  "Prints `text` on `out` after the waiting log lines. Gives up on a full pipe, so that the process can exit."
  [out text]
  (log-queue/later (binding [*out* out]
                     (println text)
                     (flush)))
  (log-queue/flush! log-queue/shared flush-ms))

(defn- queued
  "A handler that does not wait for `handler`, which blocks while its pipe is full."
  ^Handler [^Handler handler]
  (proxy [Handler] []
    (publish [^LogRecord record]
      ;; It is inferred from the stack when it is first asked for.
      (.getSourceClassName record)
      (log-queue/offer! log-queue/shared (count (.getMessage record)) #(.publish handler record)))
    (flush [])
    (close [] (log-queue/flush! log-queue/shared flush-ms))))

(def ^:private own-logger
  "The parent of Quorate's loggers. Without a reference, it would be collected together with its handlers."
  (delay (Logger/getLogger "quorate")))

(defn keep-log-during-shutdown
  "Sends Quorate's lines to stderr once the JVM begins to exit. java.util.logging then closes and removes all handlers,
  although the server has yet to drain its requests and close its store."
  []
  (let [^Logger logger @own-logger
        console        (queued (plain (ConsoleHandler.)))]
    (.addHandler logger (proxy [Handler] []
                          (publish [_])
                          (flush [])
                          (close []
                            ;; The root logger may not have lost its handlers yet.
                            (.setUseParentHandlers logger false)
                            (.addHandler logger console))))))

(defonce ^:private direct-handlers (atom []))

(defn- shared-handlers
  "Those of the root logger, if the audit log goes there too. A handler that cannot be created, as for a file in a
  missing directory, is simply left out of its logger."
  [^Logger logger own]
  (let [missing? (and (empty? own)
                      (not (str/blank? (.getProperty (LogManager/getLogManager) (str audit/logger-name ".handlers")))))]
    (when missing?
      (.warning (Logger/getLogger "quorate.ring.standalone.logging")
                "The handlers of quorate.audit could not be created, so its lines go to this log. Check their paths."))
    (when (or missing? (.getUseParentHandlers logger))
      @direct-handlers)))

(defn keep-audit-log
  "Lets the audit log write to its handlers itself. Otherwise it would share the queue of other lines, and would end as
  soon as the JVM begins to exit, which resets all loggers while the server still serves."
  []
  (when (= log-factory/jul-factory (System/getProperty "clojure.tools.logging.factory"))
    (let [logger   (Logger/getLogger audit/logger-name)
          own      (vec (.getHandlers logger))
          outputs  (into (mapv audit-outputs/own own) (map audit-outputs/shared) (shared-handlers logger own))
          levels   (into {} (filter #(.isLoggable logger ^Level (val %))) {:info Level/INFO, :warn Level/WARNING})]
      ;; The reset would close them.
      (run! #(.removeHandler logger %) own)
      (audit/write-with! (fn [level ^String text]
                           (when-let [^Level level (levels level)]
                             (let [record (doto (LogRecord. level text)
                                            (.setLoggerName audit/logger-name)
                                            (.setSourceClassName nil))]
                               (some-> (some identity (mapv #(% record) outputs)) throw))))))))

(defn- queue-console []
  (let [root (Logger/getLogger "")]
    (reset! direct-handlers (vec (.getHandlers root)))
    (doseq [handler (.getHandlers root)
            :when (instance? ConsoleHandler handler)]
      (doto root
        (.addHandler (queued handler))
        (.removeHandler handler)))))

(defn configure
  "Sets all logging properties that are not set yet."
  []
  (when-not (configured?)
    (with-open [settings (io/input-stream (io/resource "quorate/logging.properties"))]
      (.readConfiguration (LogManager/getLogManager) settings))
    (plain-lines))
  (queue-console))

(configure)
