(ns quorate.cluster.program
  "The program `quorate` within the test's process."
  (:require [quorate.cli :as cli])
  (:import (java.io ByteArrayOutputStream PrintStream StringWriter)))

(set! *warn-on-reflection* true)

(defn quorate
  "`[status output errors]` of a command line for the server on `port`."
  [port command & arguments]
  (let [bytes (ByteArrayOutputStream.), errors (StringWriter.), before System/out]
    (try
      (System/setOut (PrintStream. bytes true))
      (let [text   (StringWriter.)
            status (binding [*out* text, *err* errors]
                     (cli/run (list* command "--server" (str "localhost:" port) arguments)))]
        [status (str text bytes) (str errors)])
      (finally
        (System/setOut before)))))
