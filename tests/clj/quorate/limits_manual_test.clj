(ns quorate.limits-manual-test
  "The numbers in docs/limits.md are those of the code."
  (:require [clojure.java.io :as io]
            [clojure.string :as str]
            [clojure.test :refer [deftest is]]))

(set! *warn-on-reflection* true)

(def ^:private constants
  "By the start of a row, where its first numbers come from: a constant in the engine's limits.rs, one in another of its
  files, or a var."
  '{"Servers,"               [MEMBERS_MAX]
    "Server name"            [NAME_BYTES_MAX]
    "Raft connections"       [CONNECTIONS_MAX RELAYED_CONNECTIONS_MAX]
    "Groups per node"        [GROUPS_MAX]
    "Group name"             [GROUP_NAME_BYTES_MAX]
    "Partitions"             [PARTITIONS_MAX]
    "Prepared"               [INTENTS_MAX INTENT_BYTES_MAX]
    "Pending writes"         [IN_FLIGHT_MAX IN_FLIGHT_BYTES_MAX]
    "Key "                   [KEY_BYTES_MAX]
    "Entry,"                 [ENTRY_BYTES_MAX]
    "Declared"               [DECLARED_MAX]
    "Page of a scan"         [SCAN_ENTRIES_MAX SCAN_BYTES_MAX]
    "Data overwritten"       [UNDO_BYTES_MAX]
    "Watches per node"       [WATCHES_MAX]
    "Writing clients"        [REGISTRATIONS_MAX]
    "Open scans"             [CLIENT_CURSORS_MAX]
    "Writes in flight"       [CLIENT_IN_FLIGHT_BYTES_MAX CLIENT_BATCHES_IN_FLIGHT_MAX]
    "Requests of all"        [GATEWAY_READ_BYTES_MAX GATEWAY_WRITE_BYTES_MAX]
    "Buffered"               [CLIENT_RESPONSE_BYTES_MAX]
    "History"                [WATCH_HISTORY_CHANGES WATCH_HISTORY_BYTES]
    "Split key"              [["engine/src/node/partitions/split/rules.rs" KEY_BYTES_MAX]]
    "Last error"             [["store/src/kv/commands/queues/details.rs" TEXT_BYTES_MAX]]
    "Concurrency"            [["store/src/kv/commands/queues/options.rs" CONCURRENCY_MAX]]
    "Unfinished"             [WALKS_MAX quorate.impl.kv.scans/lazy-max]
    "Conditions of a"        [quorate.impl.codec.kv-txn/operations-max]
    "Undelivered"            [quorate.impl.kv.watches/events-max quorate.impl.kv.watches/event-bytes-max]
    "Open atoms"             [quorate.impl.data.handle/sources-max]
    "JSON jobs"              [quorate.ring.json/depth-max]
    "Number in EDN"          [quorate.ring.formats.expansion/number-chars-max]
    "Backlog of"             [quorate.impl.fluree.monitor/events-max]
    "Changes before"         [quorate.impl.data.observer/waiting-max]
    "Access tokens"          [quorate.ring.api.tokens/tokens-max]
    "Entries deleted"        [quorate.impl.data.deletion/deletes-max]
    "Pending `d/send`"       [quorate.impl.data.sends/waiting-max]
    "Jobs per page"          [quorate.impl.queues.managing.listing/page-max]
    "Waiting takes"          [quorate.impl.queues.consuming.dispatcher/waiting-max]
    "Cron"                   [quorate.impl.queues.schedules.cron/length-max]
    "Conditions of `/_txn`"  [quorate.ring.api.transactions/operations-max]
    "Lock name or"           [quorate.ring.api.locks/text-bytes-max]
    "Waiting requests"       [quorate.impl.threads.blocking-calls/waiting-max
                              quorate.impl.threads.blocking-calls/threads-max]
    "Queues, and logs"       [quorate.ring.monitoring.queue-metrics/names-max]})

(defn- in-engine [file constant]
  (let [pattern     (re-pattern (str "const " constant ": \\w+ = ([\\d_]+)(?: << (\\d+))?;"))
        [_ n shift] (re-find pattern (slurp (io/file "native" file)))]
    (assert n (str file " lacks the number " constant))
    (bit-shift-left (long (parse-long (str/replace n "_" ""))) (long (parse-long (or shift "0"))))))

(defn- value [source]
  (cond (vector? source)           (apply in-engine source)
        (qualified-symbol? source) @(requiring-resolve source)
        :else                      (in-engine "base/src/limits.rs" source)))

(defn- numbers [text]
  (for [[_ n unit] (re-seq #"(\d+(?:,\d{3})*)(?: (KiB|MiB))?" text)]
    (* (long (parse-long (str/replace n "," ""))) (long ({"KiB" 1024, "MiB" 1048576} unit 1)))))

(deftest the-page-has-the-numbers-of-the-code
  (let [rows (re-seq #"(?m)^\| (.*? )\| (.*) \|$" (slurp "docs/limits.md"))]
    (doseq [[start sources] constants]
      (is (= [(map value sources)]
             (for [[_ what limit] rows :when (str/starts-with? what start)]
               (take (count sources) (numbers limit))))
          start))))
