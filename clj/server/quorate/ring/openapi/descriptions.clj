(ns quorate.ring.openapi.descriptions
  "What a route's summary, parameters and statuses leave unsaid, in Markdown."
  (:require [clojure.string :as str]))

(set! *warn-on-reflection* true)

(def ^:private about-keys
  {"getKey"
   "`Range`, `If-Modified-Since` and `If-Unmodified-Since` are ignored. A missing key gets 404 regardless of any
   condition. In a partitioned store, a `local` read goes to the partition's leader if this server has no replica, or
   one that is behind its earlier responses."
   "putKey"
   "Replaces the whole value and its expiry. The content type is not stored; `Content-Range` and `Content-Encoding` are
   rejected. With `Expect: 100-continue`, the length and the conditions are checked before the upload."
   "deleteKey"
   "A missing key gets 404 regardless of any condition."
   "getChanges"
   "A long poll. Transactions are never divided among responses, except by partition, and no change is delivered twice.
   `next` is valid on any server, for this prefix only. If the prefix spans partitions, `next` is a cursor, and a
   revision as `after` gets 400 unless it precedes the split."
   "listPastKeys"
   "The token must be allowed to read the prefix now. After a 202, repeat the request with the `at` in the response. If
   a page has a `next`, pass it as `cursor` and the page's `revision` as `at`, to any server. The status is 410 if this
   server's history does not reach back that far, and 400 for the future or a partitioned store."
   "listKeys"
   "A plain page is a snapshot; with `ttl` or `delimiter` it combines several reads. A page ends at a split key, and has
   that partition's `revision`. Continue while there is a `next`, even after a short or empty page. A cursor contains a
   key, so paging or exporting keys over about 12 KB needs `HTTP_HEADER_BYTES=131072`."
   "loadKeys"
   "If any line is invalid, nothing is written. Lines are written in order within each partition, in batches of 1,000.
   If the cluster fails partway, the response says how many keys were written; in a partitioned store, more may have
   been. Entries from `/_keys?values=true&ttl=true` can be loaded unchanged: a remaining TTL counts from the load, and
   ephemeral keys are `skipped`. A line whose `expires_at` has passed is not written, and counts as `expired`.
   `revision` is null if the keys are in several partitions."
   "deleteKeys"
   "Not atomic. A request stops after `limit` keys or half of `COMMAND_TIMEOUT_MS`; repeat it while `more` is true.
   Tokens, locks, queues and logs are never deleted."
   "runTransaction"
   "A list of more than 10,000 elements gets 413. It is atomic across partitions; `revision` then belongs to the
   partition of the first put or add. `while` excludes `else`. An `edn` condition compares printed values, so equal maps
   or sets in a different order do not match; use `revision`. `add` counts a missing key as 0, and fails with 409 if
   the value or the sum is not a 64-bit integer."})

(def ^:private names
  "Lists the names that the token may read; those that are not strings need `keys=edn`. A long search ends its page
  early, so follow `next` even after an empty page. It gets 503 if it times out before it reaches any name that the
  token may read. Details come from this server's replica.")

(def ^:private about-locks-and-logs
  {"listLocks" names
   "listLogs"  names
   "acquireLock"
   "Only 200 means that you hold the lock. With `id`, every attempt returns the same ticket, and a failed one does not
   release it; without it, a ticket whose response was lost keeps its place until it expires. The server renews the
   ticket during `wait`."
   "renewLock"
   "Any server accepts the ticket, so after a 503, retry on another. Each renewal, like each write with `while`, reads
   the lock's whole wait queue."
   "readLog"
   "Pass each response's `next` as `after`. In an event stream, entries are named `value`, `base64` or `edn`, and text
   with a carriage return is sent as `base64`; the event `restored` stands for that field."
   "getLogCounts"  "Counts the retained entries in this server's replica."
   "setLogOptions" "Each field replaces that whole option."})

(def ^:private letters "Skips held letters and, in a shared dead-letter queue, those of other queues.")

(def ^:private about-queues
  {"listQueues"      names
   "getQueue"        "Reads this server's replica. An unknown queue has zeros."
   "enqueueJob"      "Creates the queue if necessary. `id` makes the request idempotent while that job exists."
   "deleteQueue"     "Deletes its jobs, schedules, options and default dead-letter queue, unless that has other queues'
                     letters."
   "setQueueOptions" "Each field replaces that whole option. Creates the queue if necessary."
   "pauseQueue"      "Held jobs run on, and new ones are accepted. Creates the queue if necessary."
   "listJobs"        "With `key` or `key_edn`, lists that key's jobs in the order in which they will run."
   "cancelJob"       "Removes the job even if it is held."
   "rescheduleJob"   "Takes `delay` or `at`. The status is 404 if the job is missing or held."
   "runSchedule"     "The next tick stays as it is. The status is 409 if `skip_if_unfinished` skips the job."
   "takeJob"
   "Creates nothing, and waits only while the client stays connected. The token must be allowed to consume from each
   queue in `or`; `Location` is below the job's own queue, which alone accepts the ticket. The holder is recorded as
   `WORKER (token TOKEN_NAME, from ADDRESS)`, which everyone who may list the jobs can read. `Job-Id` and `Job-Ref` are
   omitted if they would exceed 2,048 characters. If the server cannot decode the job, the status is 500 with its
   `Location`, so that the worker can dead-letter it."
   "renewJob"
   "The lease now ends after `for` seconds, whatever `take` asked for. The ticket stays the same, so the request is safe
   to repeat, or to send while acknowledging."
   "acknowledgeJob"
   "The status is 410 if the job was already finished, requeued or cancelled, or its queue was deleted."
   "requeueJob"
   "The job is due after a backoff, or after `delay`. The first 8 KiB of the body become its last error, and after the
   last attempt the reason of its dead letter."
   "takeDeadLetter"   "Acknowledge or release the letter at its `Location`. One that runs out of attempts itself moves
                      to `/dead/dead`."
   "retryDeadLetters" (str "The jobs get fresh attempts. A letter stays if its job's id is in use again, or if it is a"
                           " tick that would overlap another with skip_if_unfinished. " letters)
   "purgeDeadLetters" letters})

(def ^:private draining
  "The server's partitions are drained first. After a 202, repeat the request until it returns 204, or 404 for a member
  that is gone.")

(def ^:private probe
  "If `CLUSTER` lists a server of another cluster, a healthy majority returns 200 with a `warning:` line after `ok`; a
  lone or outnumbered server returns 503. If other requests with the same `Host` would get 403, there is a `warning:`
  line too, and the server logs it. The status stays 200, because a probe may use a name that no client does.")

(def ^:private about-servers
  {"removeMember"     (str "The status is 409 for the last voter, and without `force` if the remaining reachable "
                           "servers would not form a quorum. " draining)
   "replaceMember"    draining
   "movePartition"    "Name `REPLICAS` servers. The status is 409 if one of them cannot host the partition."
   "recoverPartition" "Uses the best survivor, unless `survivor`, `backup` or `empty` is given. Waits up to ten
                      minutes."
   "previewSplit"     "A dry run. The status is 400 if the key is refused."
   "splitPartition"
   "The status is 409 if there are differences, unless `force` is given. After a 202, poll `/_cluster` until `split` is
   gone, then check `exists` with a dry run; repeating this request would restart a cancelled split. A 503 means that
   the split has not begun or that its outcome is unknown; the message says which."
   "cancelSplit"      "`cancelled` is false if no split is running. The status is 400 once the cutover has begun."
   "startCompaction"  "Poll `GET /_compact` until `running` is false, then check `error`."
   "downloadBackup"   "Captures all partitions at one point in time; the status is 503 if one has no leader."
   "recordBackup"     "Only then does the backup count as the cluster's last. The status is 409 if it is of another
                      cluster."
   "listClients"      "Lists up to 100 for each member."
   "getTrends"        "Covers the last ten minutes. `applied` includes all partitions; `sync_ms` and `term` exclude
                      them."
   "getCluster"       "Servers of other clusters appear under `foreign`."
   "checkHealth"      (str "Responds within a second, with 200 if a quorum confirms the leader and this server has "
                           "applied all committed writes. A 503 names any partitions without a leader. " probe)
   "checkReady"       "Like `/_health`, but a partition without a leader does not fail it: it covers only this server's
                      own replicas."})

(def all
  "The descriptions by operation id."
  (update-vals (merge about-keys about-locks-and-logs about-queues about-servers) #(str/replace % #"\s+" " ")))
