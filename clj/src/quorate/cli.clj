(ns quorate.cli
  "The `quorate` command: runs a server, manages servers over HTTP, and inspects the data of stopped ones."
  (:require [clojure.string :as str]
            [quorate.cli.answers :as answers :refer [stop]]
            [quorate.cli.arguments :as arguments]
            [quorate.cli.keys :as keys]
            [quorate.cli.servers :as servers]
            [quorate.cli.tokens :as tokens]
            [quorate.impl.version :as version]
            [quorate.ring.text :as text])
  (:import (java.io IOException)))

(set! *warn-on-reflection* true)

(defn- late
  "The function that `function` names, loaded when it is called: most commands do without."
  [function]
  (fn [& arguments] (apply (requiring-resolve function) arguments)))

(declare help help-of)

(def ^:private commands
  "In help order: usage, description, minimum and maximum argument count, implementation."
  (array-map
   "serve"   ["[--port 3000] [--name A] [--cluster URL,URL] [--join true] ..."
              "run a server; settings come from flags, --config FILE or the environment" nil
              (fn [_ flags] ((late 'quorate.ring.main/serve) flags))]
   "status"  ["" "show members, roles, lag, problems and partitions" [0 0] servers/status]
   "health"  ["[--wait SECONDS]" "check that the server can read and write" [0 0] servers/health]
   "members" ["" "same as status" [0 0] servers/status]
   "explain" ["" "show recent events on the server" [0 0] servers/explain]
   "keys"    ["[PREFIX] [--keys text|edn]" "list keys" [0 1] keys/list-keys]
   "get"     ["KEY [--keys text|edn]" "print a value" [1 1] keys/get-key]
   "put"     ["KEY [VALUE] [--keys text|edn] [--value bytes|edn] [--while TICKET]"
              "write a value, by default from standard input" [1 2] keys/put-key]
   "delete"  ["KEY [--keys text|edn] [--while TICKET]" "delete a key" [1 1] keys/delete-key]
   "watch"   ["[PREFIX] [--keys text|edn]" "stream changes" [0 1] keys/watch]
   "lock"    ["NAME [--keys edn] [--ttl SECONDS] [--wait SECONDS] [--permits N] [--note TEXT] -- COMMAND..."
              "run a command while holding a lock" [2 Long/MAX_VALUE] (late 'quorate.cli.locks/lock)]
   "locks"   ["[NAME] [--keys edn]" "list held locks, or one lock's holders and waiters" [0 1]
              (late 'quorate.cli.locks/list-locks)]
   "add"     ["SERVER" "print the command that starts a new member" [1 1] servers/add-member]
   "replace" ["SERVER NEW [--force]" "wait for NEW to join, then remove SERVER" [2 2] servers/replace-member]
   "remove"  ["SERVER [--force]" "remove a member; --force skips the quorum check" [1 1] servers/remove-member]
   "lead"    ["SERVER" "transfer leadership to a member" [1 1] servers/lead]
   "move"    ["PARTITION SERVER..." "move and pin a partition; list its leader first" [2 65] servers/move]
   "unpin"   ["PARTITION" "return a partition to automatic placement" [1 1] servers/unpin]
   "tokens"  ["" "list access tokens" [0 0] tokens/list-all]
   "token"   [(str "NAME [--admin] [--read PREFIX] [--write PREFIX] [--read-edn PREFIX] [--write-edn PREFIX] "
                   "[--data NAME] [--lock NAME] [--queue NAME] [--log NAME] [--group NAME]")
              "create a token; grants may be repeated" [1 1] tokens/create]
   "revoke"  ["NAME [--force]" "revoke a token; the last one needs --force and disables authentication" [1 1]
              tokens/revoke]
   "backup"  ["FILE" "back up the cluster" [1 1] (late 'quorate.cli.directories/backup)]
   "restore" ["FILE DIR [--revision N]" "restore a backup into an empty directory, to bootstrap a new cluster" [2 2]
              (late 'quorate.cli.directories/restore)]
   "recover" ["DIR [--force] [--revision N]" "bootstrap a new cluster from a survivor; a dry run without --force" [1 1]
              (late 'quorate.cli.directories/recover)]
   "confirm-copy" ["DIR [--force]" "confirm that a copied directory is up to date; a dry run without --force" [1 1]
                   (late 'quorate.cli.directories/confirm-copy)]
   "verify"  ["DIR" "check a stopped server's files, or a backup" [1 1] (late 'quorate.cli.directories/verify)]
   "log"     ["DIR [--from N] [--to N]" "print a stopped server's log entries" [1 1]
              (late 'quorate.cli.directories/log)]
   "replay"  ["FILE|DIR REDUCER [--to N] [--initial-state EDN]"
              "run a recording or a log through a reducer on CLASSPATH" [2 2] (late 'quorate.cli.directories/replay)]
   "load"    ["..." "import data or generate load; see quorate load --help" nil
              (fn [_ arguments] (apply (late 'quorate.load/-main) arguments))]
   "version" ["" "print this program's version; status shows the servers' versions" [0 0]
              (fn [context _] (answers/say context {:version version/current} (str "quorate " version/current)))]
   "help"    ["[COMMAND]" "show this help, or a command's options" [0 1]
              (fn [_ [command]] (println (if command (help-of command) (help))))]))

(defn help
  "The text of `quorate help`."
  []
  (str "Usage: quorate COMMAND [--server URL] [--json]\n\n"
       (str/join "\n" (for [[command [arguments says]] commands]
                        (text/fmt "  %-35s %s"
                                  (str command " "
                                       (cond-> arguments
                                         (< 30 (count arguments)) (str/replace #"\[--.*\]( \.\.\.)?" "[OPTIONS]")))
                                  says)))
       "\n\nExamples:\n"
       "  quorate serve --port 3000 --cluster http://localhost:4000,http://localhost:5000\n"
       "  quorate put colour blue && quorate get colour\n"
       "  quorate backup monday.backup --server http://localhost:4000\n\n"
       "--server defaults to QUORATE_SERVER, then http://localhost:3000. QUORATE_TOKEN is the access token,\n"
       "and QUORATE_CA names the CA certificate for HTTPS.\n"
       "--keys text selects the string keys of Clojure and Java programs, and --keys edn all of their keys.\n"
       "Exit status: 0 success, 1 not found, rejected or corrupt, 2 usage error, 3 server unavailable.\n"
       "lock exits with its command's status, or 124 if --wait ran out, 125 if the lock was lost."))

(def ^:private only-text "Commands that cannot print JSON." #{"serve" "log" "lock" "replay" "load" "help"})

(defn- described [command]
  (or (get commands command) (stop 2 "Unknown command " command "; see quorate help.")))

(defn- usage [command]
  (str (str/trimr (str "Usage: quorate " command " " (first (described command))))
       (when-not (only-text command) " [--json]")))

(defn- help-of [command]
  (str (usage command) "\n\n  " (second (described command))))

(defn- execute [command words]
  (let [[_ _ [least most] f] (described command)]
    (cond (and (arguments/help? words) (not= "load" command)) (println (help-of command))
          (nil? least)                                        (f nil words)
          :else (let [[context own] (arguments/parsed command (usage command) words)]
                  (when-not (<= (long least) (count own) (long most))
                    (stop 2 (usage command)))
                  (f context own)))))

(defn- refused [status sentence]
  (some-> (not-empty sentence) answers/warn)
  status)

(defn run
  "Runs a command line and returns its exit status. Errors go to standard error."
  [[command & words]]
  (try
    (execute (case command (nil "-h" "--help") "help", "--version" "version", command) words)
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
