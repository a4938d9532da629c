(ns quorate.cli
  "The `quorate` command: runs a server, manages servers over HTTP, and inspects the data of stopped ones."
  (:require [clojure.string :as str]
            [quorate.cli.arguments :as arguments]
            [quorate.cli.keys :as keys]
            [quorate.cli.servers :as servers]
            [quorate.cli.tokens :as tokens]
            [quorate.common.text :as text]
            [quorate.impl.version :as version]
            [quorate.tools.answers :as answers :refer [stop]])
  (:import (java.io IOException)))

(set! *warn-on-reflection* true)

(defn- late
  "The function that `function` names, loaded when it is called: most commands do without."
  [function]
  (fn [& arguments]
    ;; Without the lock, another thread could get the var while its namespace is still loading.
    (apply (locking clojure.lang.RT/REQUIRE_LOCK (requiring-resolve function)) arguments)))

(defn- recover [{:keys [options] :as context} [directory :as arguments]]
  (cond (and directory (not-any? options ["--partition" "--survivor" "--from" "--empty"]))
        ((late 'quorate.cli.directories/recover) context arguments)

        (and (options "--partition") (nil? directory) (not-any? options ["--partial" "--lose-moved-keys"]))
        ((late 'quorate.cli.partitions/recover) context)

        :else
        (stop 2 "Usage: quorate recover DIR [--partial] [--lose-moved-keys], or quorate recover --partition N "
              "[--survivor SERVER|--from FILE|--empty]")))

(declare help help-of)

(def ^:private commands
  "In help order: usage, description, minimum and maximum argument count, implementation."
  (array-map
   "serve"   ["[--port 3000] [--name A] [--cluster URL,URL] [--join true] ..."
              "run a server; settings come from flags, --config FILE or the environment" nil
              (fn [_ flags] ((late 'quorate.ring.main/serve) flags))]
   "status"  ["" "show members, roles, lag, problems and partitions" [0 0] servers/status]
   "health"  ["[--wait SECONDS]" "check that the server has a quorum and is up to date" [0 0] servers/health]
   "members" ["" "same as status" [0 0] servers/status]
   "explain" ["" "show recent events on the server" [0 0] servers/explain]
   "keys"    ["[PREFIX] [--keys text|edn] [--cursor-file FILE]" "list keys" [0 1] keys/list-keys]
   "get"     ["KEY [--keys text|edn]" "print a value" [1 1] keys/get-key]
   "put"     ["KEY [VALUE] [--keys text|edn] [--ttl SECONDS] [--value bytes|edn] [--while TICKET]"
              "write a value, by default from standard input" [1 2] keys/put-key]
   "ttl"     ["KEY [--keys text|edn]" "print a key's remaining seconds or expiry time" [1 1] keys/ttl]
   "delete"  ["KEY|--prefix PREFIX|--all [--dry-run] [--keys text|edn] [--while TICKET]" "delete keys" [0 1]
              keys/delete-key]
   "watch"   ["[PREFIX] [--keys text|edn] [--cursor-file FILE]" "stream changes" [0 1] keys/watch]
   "export"  ["[PREFIX] [--prefix PREFIX] [--at TIME|REVISION] [--from BACKUP|-] [--keys raw|text|edn] [--output FILE]"
              "print keys, values and TTLs as JSON Lines, also from the past or a backup" [0 1]
              (late 'quorate.cli.exports/export)]
   "import"  [(str "[FILE] [--strict] [--dry-run] [--format jsonl|csv|etcd|consul] [--keys text|edn] "
                   "[--separator TEXT] [--key-column NAME] [--value-column NAME] [--skip LINES] [--lease-ttl SECONDS] "
                   "[--empty-values]")
              "write keys from JSON Lines, CSV, or a dump from etcd or Consul" [0 1]
              (late 'quorate.cli.imports/import-keys)]
   "queues list" ["[--keys edn]"
                  "list queues with their depth and workers" [0 0] (late 'quorate.cli.queues/list-queues)]
   "queues show" ["QUEUE [--keys edn]"
                  "show a queue's counts and options" [1 1] (late 'quorate.cli.queues/show)]
   "queues configure" [(str "QUEUE [--attempts N] [--retry-ms MS] [--retry-max-ms MS] [--retry-jitter FRACTION] "
                            "[--concurrency N] [--keys edn]")
                       "change a queue's options; the value default resets one" [1 1]
                       (late 'quorate.cli.queues/configure)]
   "queues pause" ["QUEUE [--keys edn]"
                   "stop delivering jobs" [1 1] (late 'quorate.cli.queues/pause)]
   "queues resume" ["QUEUE [--keys edn]"
                    "deliver jobs again" [1 1] (late 'quorate.cli.queues/resume)]
   "queues jobs" ["QUEUE [--state ready|delayed|held|blocked] [--key KEY] [--keys edn]"
                  "list jobs" [1 1] (late 'quorate.cli.queues/jobs)]
   "queues put" ["QUEUE [VALUE] [--id ID] [--key KEY] [--delay SECONDS] [--at TIME] [--value bytes|edn] [--keys edn]"
                 "enqueue a job, by default from standard input" [1 2] (late 'quorate.cli.queues/put)]
   "queues cancel" ["QUEUE --id ID|--ref REF [--keys edn]"
                    "remove one job" [1 1] (late 'quorate.cli.queues/cancel)]
   "queues schedules" ["QUEUE [--keys edn]"
                       "list recurring jobs" [1 1] (late 'quorate.cli.queues/schedules)]
   "queues run" ["QUEUE SCHEDULE [--edn] [--keys edn]"
                 "enqueue a recurring job now; --edn reads its id as EDN" [2 2] (late 'quorate.cli.queues/run-schedule)]
   "queues purge" ["QUEUE [--keys edn]"
                   "remove all jobs that are not held" [1 1] (late 'quorate.cli.queues/purge)]
   "queues delete" ["QUEUE [--keys edn]"
                    "delete a queue with its schedules and dead letters" [1 1] (late 'quorate.cli.queues/delete)]
   "dead list" ["QUEUE [--keys edn]"
                "list a queue's dead letters" [1 1] (late 'quorate.cli.queues/dead-letters)]
   "dead retry" ["QUEUE [--ref REF] [--keys edn]"
                 "requeue all dead letters, or one" [1 1] (late 'quorate.cli.queues/retry-dead)]
   "dead purge" ["QUEUE [--ref REF] [--keys edn]"
                 "remove all dead letters, or one" [1 1] (late 'quorate.cli.queues/purge-dead)]
   "logs list" ["[--keys edn]"
                "list logs with their size and reader lag" [0 0] (late 'quorate.cli.logs/list-logs)]
   "logs show" ["LOG [--keys edn]"
                "show a log's size, readers and options" [1 1] (late 'quorate.cli.logs/show)]
   "logs configure" [(str "LOG [--keep-ms MS] [--keep-count N] [--keep-bytes N] [--limit-count N] [--limit-bytes N] "
                          "[--replace] [--keys edn]")
                     "set a log's retention and limit; --replace resets the omitted one" [1 1]
                     (late 'quorate.cli.logs/configure)]
   "logs read" ["LOG [--after ID|last] [--limit N] [--follow] [--keys edn]"
                "print entries" [1 1] (late 'quorate.cli.logs/read-log)]
   "logs append" ["LOG [VALUE] [--value bytes|edn] [--keys edn]"
                  "append an entry, by default from standard input" [1 2] (late 'quorate.cli.logs/append)]
   "logs trim" ["LOG ID [--keys edn]"
                "remove entries up to and including ID" [2 2] (late 'quorate.cli.logs/trim)]
   "logs forget" ["LOG READER [--edn] [--keys edn]"
                  "delete a durable reader; --edn reads its name as EDN" [2 2] (late 'quorate.cli.logs/forget)]
   "logs delete" ["LOG [--keys edn]"
                  "delete a log with its readers" [1 1] (late 'quorate.cli.logs/delete)]
   "lock"    ["NAME [--keys edn] [--ttl SECONDS] [--wait SECONDS] [--permits N] [--note TEXT] -- COMMAND..."
              "run a command while holding a lock" [2 Long/MAX_VALUE] (late 'quorate.cli.locks/lock)]
   "locks"   ["[NAME] [--long] [--keys edn]" "list held locks, or one lock's holders and waiters" [0 1]
              (late 'quorate.cli.locks/list-locks)]
   "unlock"  ["NAME FENCING-TOKEN [--keys edn]" "remove a lock's holder or waiter by force" [2 2]
              (late 'quorate.cli.locks/unlock)]
   "add"     ["SERVER [HOST:PORT] [--tls-cert FILE] [--tls-key FILE] [--tls-ca FILE]"
              "print the command that starts a new member" [1 2] (late 'quorate.cli.joining/add-member)]
   "replace" ["SERVER NEW [--force]" "wait for NEW to join, then remove SERVER" [2 2] servers/replace-member]
   "remove"  ["SERVER [--force]" "remove a member; --force skips the quorum check" [1 1] servers/remove-member]
   "lead"    ["SERVER" "transfer leadership to a member" [1 1] servers/lead]
   "move"    ["PARTITION SERVER..." "move and pin a partition; list its leader first" [2 65] servers/move]
   "unpin"   ["PARTITION" "return a partition to automatic placement" [1 1] servers/unpin]
   "split"   ["KEY|--cancel [--keys text|edn] [--force] [--dry-run] [--replicas N]"
              "start a new partition at KEY, online" [0 1] (late 'quorate.cli.partitions/split)]
   "tokens"  ["" "list access tokens, and what each can do" [0 0] tokens/list-all]
   "token"   [tokens/usage "create a token; grants may be repeated" [1 1] tokens/create]
   "revoke"  ["NAME [--force]" "revoke a token; the last one needs --force and disables authentication" [1 1]
              tokens/revoke]
   "compact" ["" "reclaim disk space on each server in --server" [0 0] servers/compact]
   "backup"  ["FILE|-|DIR [--keep N]" "back up the cluster; with --keep, keep the last N backups in DIR" [1 1]
              (late 'quorate.cli.backups/backup)]
   "restore" ["FILE|- DIR [--revision N]" "restore a backup into an empty directory, to bootstrap a new cluster" [2 2]
              (late 'quorate.cli.directories/restore)]
   "recover" [(str "DIR|--partition N [--force] [--revision N] [--partial] [--lose-moved-keys] [--survivor SERVER] "
                   "[--from FILE] [--empty]")
              "recover a cluster or a partition after losing its quorum; a dry run without --force" [0 1] recover]
   "confirm-copy" ["DIR [--force]" "confirm that a copied directory is up to date; a dry run without --force" [1 1]
                   (late 'quorate.cli.directories/confirm-copy)]
   "verify"  ["DIR|FILE|-" "check a stopped server's files, or a backup" [1 1]
              (late 'quorate.cli.directories/verify)]
   "log"     ["DIR [--from N] [--to N]" "print a stopped server's Raft log" [1 1]
              (late 'quorate.cli.directories/log)]
   "replay"  ["FILE|DIR REDUCER [--to N] [--initial-state EDN] [--migrate FUNCTION]"
              "run a recording or a log through a reducer on CLASSPATH" [2 2] (late 'quorate.cli.directories/replay)]
   "load"    ["..." "import data or generate load; see quorate load --help" nil
              (fn [_ arguments] (apply (late 'quorate.load/-main) arguments))]
   "version" ["" "print this program's version; status shows the servers' versions" [0 0]
              (fn [context _] (answers/say context {:version version/current} (str "quorate " version/current)))]
   "help"    ["[COMMAND]" "show this help, or a command's options" [0 2]
              (fn [_ words] (println (if (seq words) (help-of (str/join " " words)) (help))))]))

(defn- overview [names]
  (str/join "\n" (for [command names
                       :let    [[arguments says] (commands command)]]
                   (text/fmt "  %-38s %s" (str command " " (str/replace arguments #" ?\[--.*\]( \.\.\.)?" "")) says))))

(def ^:private connection-help
  (str "Connection options:\n"
       "  --server URL,URL   servers to fail over between (QUORATE_SERVER; default http://localhost:3000)\n"
       "  --token-file FILE  the access token (QUORATE_TOKEN_FILE, or the token itself in QUORATE_TOKEN)\n"
       "  --ca FILE          the CA certificate for HTTPS (QUORATE_CA)\n"
       "  --timeout SECONDS  how long to wait for each response"))

(defn help
  "The text of `quorate help`."
  []
  (str "Usage: quorate COMMAND [OPTIONS]; quorate help COMMAND lists the options.\n\n"
       (overview (keys commands))
       "\n\nExamples:\n"
       "  quorate serve --port 3000 --cluster http://localhost:4000,http://localhost:5000\n"
       "  quorate put colour blue && quorate get colour\n"
       "  quorate backup monday.backup --server http://localhost:4000\n\n"
       connection-help "\n\n--json prints JSON, for scripts.\n"
       "--keys text selects the string keys of Clojure and Java programs, and --keys edn all of their keys.\n"
       "Exit status: 0 success, 1 not found, rejected or corrupt, 2 usage error, 3 no server or no majority.\n"
       "status also exits with 3 if the cluster is out of space.\n"
       "lock exits with its command's status, or 124 if --wait ran out, 125 if the lock was lost."))

(def ^:private only-text "Commands that cannot print JSON." #{"serve" "log" "lock" "replay" "load" "help"})

(def ^:private offline
  "Commands that ignore the connection options, unless they are given a --partition."
  #{"restore" "recover" "confirm-copy" "verify" "log" "replay" "version" "help"})

(defn- subcommands [group]
  (seq (filter #(str/starts-with? % (str group " ")) (keys commands))))

(defn- described [command]
  (or (get commands command) (stop 2 "Unknown command " command "; see quorate help.")))

(defn- usage [command]
  (str (str/trimr (str "Usage: quorate " command " " (first (described command))))
       (when-not (only-text command) " [--json]")))

(defn- help-of [command]
  (cond (= "serve" command)   ((late 'quorate.ring.config.flags/help))
        (= "load" command)    (:help ((late 'quorate.load.options/parse) ["--help"]))
        (subcommands command) (overview (subcommands command))
        :else                 (str (usage command) "\n\n  " (second (described command))
                                   (some->> ((late 'quorate.cli.details/of) command) (str "\n\n"))
                                   (when-not (offline command) (str "\n\n" connection-help)))))

(defn- command-line
  "`[command words]`. A group without a subcommand stands for its `list`."
  [words]
  (let [[command words] (arguments/next-word words)
        [verb others]   (arguments/next-word words)]
    (cond (not (subcommands command)) [(case command (nil "-h" "--help") "help", "--version" "version", command) words]
          (#{"-h" "--help"} verb)     ["help" [command]]
          :else                       [(str command " " (or verb "list")) others])))

(defn- execute [[command words]]
  (let [[_ _ [least most] f] (described command)]
    (cond (arguments/help? words) (println (help-of command))
          (nil? least)            (f nil words)
          :else (let [[context own] (arguments/parsed command (usage command) (offline command) words)]
                  (when-not (<= (long least) (count own) (long most))
                    (stop 2 (usage command)))
                  (f context own)))))

(defn- refused [status sentence]
  (some-> (not-empty sentence) answers/warn)
  status)

(defn run
  "Runs a command line and returns its exit status. Errors go to standard error."
  [words]
  (try
    (execute (command-line words))
    (answers/flush!)
    0
    (catch IOException e
      (refused 1 (str "Reading or writing failed: " (ex-message e) " (" (.getSimpleName (class e)) ").")))
    (catch clojure.lang.ExceptionInfo e
      (refused (or (answers/status-of e) (when (:error (ex-data e)) 1) (throw e)) (ex-message e)))))

(defn -main
  "Runs a command line and ends the process with its exit status."
  [& arguments]
  (text/write-utf-8!)
  (System/exit (run arguments)))
