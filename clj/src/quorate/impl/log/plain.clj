(ns quorate.impl.log.plain
  "Writes log lines to java.util.logging, without tools.logging."
  (:import (java.util.logging Level Logger)))

(set! *warn-on-reflection* true)

(def ^:private levels
  {:trace Level/FINEST, :debug Level/FINE, :info Level/INFO, :warn Level/WARNING, :error Level/SEVERE, :fatal Level/SEVERE})

(defn write!
  "Like `quorate.impl.log/write!`."
  [logger-name level ^Throwable thrown message]
  ;; Without a source, the JDK's formatter names the logger, and not this function (SimpleFormatter.format).
  (let [^String nowhere nil]
    (.logp (Logger/getLogger (str logger-name)) ^Level (levels level) nowhere nowhere (str message) thrown)))
