(ns quorate.cli.details
  "What `quorate help COMMAND` says after the command's summary.")

(set! *warn-on-reflection* true)

(def ^:private importing
  "Writes in order, in batches, and overwrites existing keys. A file, an export or a dump is checked first, so nothing
  is written if it is malformed, or if an export lacks its end marker. Other standard input is written as it arrives; a
  partial batch waits at most 200 ms for more. Input without keys is an error. Only the server checks EDN and access
  rights. After a failure, the message says how many keys were imported. Ephemeral keys, and keys whose expires_at has
  passed, are skipped and counted.

    --strict             check all input first; write nothing and exit with 1 if a key would be skipped, a dump is
                         incomplete, or the last line has no line end
    --dry-run            print the parsed entries instead
    --format FORMAT      by default it is detected. Text is UTF-8, or UTF-16 with a byte-order mark
    --keys text|edn      the keyspace of entries that name none; by default raw
    --skip LINES         ignore the first lines
    --separator TEXT     for CSV; commas, semicolons, tabs and | are detected
    --key-column NAME    for CSV, the column of the key
    --value-column NAME  for CSV, the column of the value; all columns but these two are then ignored, even ttl
    --lease-ttl SECONDS  import the keys of etcd's leases with this TTL, which nothing renews
    --empty-values       accept a dump without any values, as from etcdctl's --keys-only

  The fields of JSON Lines, and the columns of CSV in any order and case:

    key or key_base64                  the key; quorate load does not accept key_base64
    value, base64 or edn               text, bytes or a Clojure value
    ttl, ttl_ms, expires_at, keep_ttl  the optional expiry
    keys                               raw, text or edn

  CSV follows RFC 4180. Cells are stored exactly as written, and empty rows are skipped. Unknown columns, a wrong number
  of fields, a repeated header and whitespace around a key are errors.

  What a dump from etcd or Consul loses, by its name in the not_carried_over of --json:

    leased               skipped: keys with an etcd lease, since the dump lacks its TTL
    lease_ttl            the same keys, imported with --lease-ttl
    revisions            dropped: etcd's revisions and versions
    missing              keys that etcd counted but the dump lacks, as with --limit; a warning
    locks                skipped: the keys of Consul's locks and semaphores
    flags                dropped: Consul's flags
    namespaces           dropped: a Consul namespace or admin partition; a dump with several is refused
    mangled              skipped: Consul keys with U+FFFD, which replaces bytes that are not UTF-8
    reserved             skipped: the raw key metrics, and those that start with _; --keys text reserves none
    binary               skipped: binary keys, with --keys text
    too_long, too_large  skipped: keys of about 64 KiB or more; keys and values of about 8 MiB or more")

(def ^:private texts
  {"status"
   "Also shows any running split or snapshot transfer. Exits with 3 if the cluster or a partition still cannot accept
  writes after three seconds, or if stalled disks or a lack of space leave it without a working majority."
   "health"
   "Succeeds if any of the given servers does. It writes nothing. A server that is out of space only prints a warning,
  so that a rolling restart can continue; use quorate status to check that writes are accepted."
   "keys"   "--cursor-file saves the position from which quorate watch continues."
   "get"    "Prints its exact bytes."
   "put"
   "Sends EDN with --keys edn and otherwise bytes; --value overrides that. --while fences the write with a lock."
   "ttl"    "Prints none for a permanent key."
   "delete"
   "--prefix and --all delete in batches, not atomically. An empty prefix is refused. --all empties one keyspace;
  tokens, queues, logs and locks remain. --dry-run counts the keys and prints the first five; it needs read access,
  and does not check write access."
   "watch"
   "With --cursor-file, it resumes where the last watch or keys with that file ended, or starts now if there is no file.
  If it is killed, the next run may repeat the last batch."
   "export"
   "Covers both keyspaces, unless --keys selects one. The first and the last line have only the field quorate_export, by
  which import tells a whole export from a part.

    --at WHEN      a revision; or an RFC 3339 time, or one such as \"1h 30m ago\" (in seconds, minutes, hours and days)
                   by the server's clock. A time is refused if it is ambiguous because a leader's clock went back
    --from BACKUP  a backup of any release, plain or gzipped, or - for standard input
    --output FILE  the file appears only once it is complete, only its owner can read it, and it never replaces a
                   backup"
   "import"       importing
   "queues put"
   "Prints the job's ref or id. --delay or --at postpones it, --id deduplicates it while it exists, and jobs with the
  same --key run one at a time, in order. With --keys edn, the name, the key and the value are EDN; --value overrides
  that for the value."
   "queues jobs"  "Shows their holders and last errors."
   "queues run"   "Prints the job's ref."
   "logs configure"
   "If you omit all --keep options or all --limit options, that group stays as it is. Without any option, it starts
  trimming a log that has no stored options."
   "logs read"    "--after last --follow prints only new ones."
   "unlock"       "Needs an admin token."
   "add"
   "The command has the cluster's settings. The host defaults to SERVER; on loopback, the next port is used instead. The
  --tls options replace the existing server's paths."
   "split"
   "Waits for the split. One that changes the store's behaviour, as the first does, lists the differences and exits with
  1 unless you add --force. --replicas applies to the first split. --cancel works until the cutover has begun."
   "compact"      "Compacts one server at a time, while it keeps serving."
   "backup"       "With -, the backup goes to standard output, and messages, also those of --json, to standard error."
   "restore"      "The backup may be gzipped."
   "verify"       "A backup may be gzipped."
   "recover"
   "DIR is the directory of a stopped server. --partition lists the surviving replicas; with --force, it recovers the
  partition online from the best one, from --survivor, from a backup in the server's data directory (--from),
  or --empty."})

(defn of
  "The indented details of `command`; nil if its summary says everything."
  [command]
  (some->> (texts command) (str "  ")))
