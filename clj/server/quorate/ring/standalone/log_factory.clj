(ns quorate.ring.standalone.log-factory
  "Chooses java.util.logging for tools.logging, which reads that choice once, when it is loaded. So this namespace
  requires nothing, and is loaded before any that logs.")

(def jul-factory "The value of the system property." "clojure.tools.logging.impl/jul-factory")

;; Jetty brings SLF4J's API, which tools.logging prefers even if it has no provider and discards every line.
(when-not (System/getProperty "clojure.tools.logging.factory")
  (System/setProperty "clojure.tools.logging.factory" jul-factory))
