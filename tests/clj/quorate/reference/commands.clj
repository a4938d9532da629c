(ns quorate.reference.commands
  "docs/reference/commands.md."
  (:require [clojure.string :as str]
            [quorate.cli :as cli]
            [quorate.reference.markdown :as md]))

(set! *warn-on-reflection* true)

(defn- help [command]
  (with-out-str (assert (zero? (long (cli/run (cons "help" (str/split command #" "))))) command)))

(defn page []
  (md/page "Commands" "the help of the quorate command"
           "[The `quorate` command](cli.md) is the guide to these commands."
           (md/fence "text" (cli/help))
           (for [command (keys @#'cli/commands)]
             [(str "## quorate " command)
              (md/fence "text" (str/replace (help command) @#'cli/connection-help "Takes the connection options."))])))
