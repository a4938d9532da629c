(ns quorate.cli
  "The program `quorate`: runs a server, asks servers over HTTP, and works on the data directories of stopped ones. Exit status: 0 done, 1 not there, refused or
  damaged, 2 wrong usage, 3 no answer."
  (:require [clojure.string :as str]
            [quorate.cli.answers :as answers :refer [stop]]
            [quorate.cli.arguments :as arguments]
            [quorate.cli.servers :as servers]
            [quorate.impl.version :as version]
            [quorate.ring.text :as text])
  (:import (java.io IOException)))

(set! *warn-on-reflection* true)

(defn- late
  "The function that `function` names, loaded when it is called: most commands do without."
  [function]
  (fn [& arguments] (apply (requiring-resolve function) arguments)))

(defn- serve
  "Runs a server."
  [flags]
  ((late 'quorate.ring.main/serve) flags))

(declare help help-of)

(def ^:private commands
  "In the order of the help: arguments, what it does, least and most number of arguments, the function."
  (array-map
   "serve"   ["[--port 3000] [--name A] [--cluster URL,URL] [--join true] ..." "run a server; each variable of the manual is a flag, or in --config FILE" nil
              (fn [_ flags] (serve flags))]
   "status"  ["" "members with role, term, index, lag and problems; partitions" [0 0] servers/status]
   "health"  ["[--wait SECONDS]" "whether the server can read and write" [0 0] servers/health]
   "members" ["" "the same as status" [0 0] servers/status]
   "explain" ["" "what happened on this server lately, in words" [0 0] servers/explain]
   "keys"    ["[PREFIX]" "list keys" [0 1] servers/list-keys]
   "get"     ["KEY" "print a value" [1 1] servers/get-key]
   "put"     ["KEY [VALUE]" "write a value, or the standard input" [1 2] servers/put-key]
   "delete"  ["KEY" "remove a key" [1 1] servers/delete-key]
   "watch"   ["[PREFIX]" "print changes as they come" [0 1] servers/watch]
   "add"     ["SERVER" "say how a new server joins" [1 1] servers/add-member]
   "replace" ["SERVER NEW [--force]" "wait until NEW has joined, then take SERVER out" [2 2] servers/replace-member]
   "remove"  ["SERVER [--force]" "take a member out; --force even if no majority is left" [1 1] servers/remove-member]
   "lead"    ["SERVER" "make a member the leader" [1 1] servers/lead]
   "move"    ["PARTITION SERVER..." "move a partition and pin it; the first server leads it" [2 65] servers/move]
   "unpin"   ["PARTITION" "let the cluster place a partition again" [1 1] servers/unpin]
   "tokens"  ["" "list the tokens of clients" [0 0] servers/tokens]
   "token"   ["NAME [--admin] [--read PREFIX] [--write PREFIX]" "make a token; --read and --write may be repeated" [1 1] servers/make-token]
   "revoke"  ["NAME [--force]" "remove a token; --force even the last one, which opens the cluster" [1 1] servers/revoke-token]
   "backup"  ["FILE" "save the state of the cluster" [1 1] (late 'quorate.cli.directories/backup)]
   "restore" ["FILE DIR [--revision N]" "prepare an empty directory to found a new cluster from a backup" [2 2] (late 'quorate.cli.directories/restore)]
   "recover" ["DIR [--force] [--revision N]" "found a new cluster from a survivor; without --force only say what is missing" [1 1] (late 'quorate.cli.directories/recover)]
   "confirm-copy" ["DIR [--force]" "state that a copied directory is up to date; without --force only explain" [1 1]
                   (late 'quorate.cli.directories/confirm-copy)]
   "verify"  ["DIR" "check all files of a stopped server, or a backup" [1 1] (late 'quorate.cli.directories/verify)]
   "log"     ["DIR [--from N] [--to N]" "print its log entries" [1 1] (late 'quorate.cli.directories/log)]
   "replay"  ["FILE|DIR REDUCER [--to N] [--initial-state EDN]" "run a recording, or the log, through a reducer in CLASSPATH" [2 2] (late 'quorate.cli.directories/replay)]
   "load"    ["..." "write data or generate load, see quorate load --help" nil (fn [_ arguments] (apply (late 'quorate.load/-main) arguments))]
   "version" ["" "the version of this program; status has those of the servers" [0 0]
              (fn [context _] (answers/say context {:version version/current} (str "quorate " version/current)))]
   "help"    ["[COMMAND]" "this, or all options of a command" [0 1] (fn [_ [command]] (println (if command (help-of command) (help))))]))

(defn help
  "The text of `quorate help`."
  []
  (str "Usage: quorate COMMAND [--server URL] [--json]\n\n"
       (str/join "\n" (for [[command [arguments says]] commands]
                        (text/fmt "  %-35s %s" (str command " " (cond-> arguments (< 30 (count arguments)) (str/replace #"\[--.*" "[OPTIONS]"))) says)))
       "\n\nExamples:\n"
       "  quorate serve --port 3000 --cluster http://localhost:4000,http://localhost:5000\n"
       "  quorate put colour blue && quorate get colour\n"
       "  quorate backup monday.backup --server http://localhost:4000\n\n"
       "Without --server it is the variable QUORATE_SERVER, or http://localhost:3000. QUORATE_TOKEN is sent as token;\n"
       "with HTTPS, the server's certificate must be signed by the authority in the file QUORATE_CA.\n"
       "Exit status: 0 done, 1 not there, refused or damaged, 2 wrong usage, 3 no answer."))

(def ^:private only-text "Commands that cannot print JSON." #{"serve" "log" "replay" "load" "help"})

(defn- described [command]
  (or (get commands command) (stop 2 "There is no command " command "; see quorate help.")))

(defn- usage [command]
  (str (str/trimr (str "Usage: quorate " command " " (first (described command)))) (when-not (only-text command) " [--json]")))

(defn- help-of [command]
  (str (usage command) "\n\n  " (second (described command))))

(defn- carry-out [command words]
  (let [[_ _ [least most] f] (described command)]
    (cond (and (arguments/help? words) (not= "load" command)) (println (help-of command))
          (nil? least)                                        (f nil words)
          :else (let [[context own] (arguments/parsed command (usage command) words)]
                  (when-not (<= (long least) (count own) (long most))
                    (stop 2 (usage command)))
                  (f context own)))))

(defn- refused [status sentence]
  (flush)
  (binding [*out* *err*]
    (println sentence)
    (flush))
  status)

(defn run
  "Carries out a command line. Returns the exit status; prints sentences of refusal to the standard error."
  [[command & words]]
  (try
    (carry-out (case command (nil "-h" "--help") "help", "--version" "version", command) words)
    (answers/flush!)
    0
    (catch IOException e
      (refused 1 (str "Reading or writing failed: " (ex-message e) " (" (.getSimpleName (class e)) ").")))
    (catch clojure.lang.ExceptionInfo e
      (refused (or (answers/status-of e) (throw e)) (ex-message e)))))

(defn -main
  "Runs a command line and ends the process with its exit status."
  [& arguments]
  (text/write-utf-8!)
  (System/exit (run arguments)))
