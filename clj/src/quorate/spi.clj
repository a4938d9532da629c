(ns quorate.spi
  "What a front end, such as the HTTP server, needs from a node beyond the other public namespaces.

  `node` is a node, a store, or a store's queue or log. Keys are raw byte arrays unless `node` is a typed
  [[byte-view]], and server names are always strings."
  (:require [quorate.impl.codec :as codec]
            [quorate.impl.codec.abi :as abi]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.keys :as keys]
            [quorate.impl.codec.kv-op :as kv-op]
            [quorate.impl.codec.kv-read :as read]
            [quorate.impl.codec.queue-keys :as queue-keys]
            [quorate.impl.codec.reader :as reader]
            [quorate.impl.codec.record-literals :as record-literals]
            [quorate.impl.codec.split-keys :as split-keys]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.codec.writer :as writer]
            [quorate.impl.config :as config]
            [quorate.impl.kv.changes :as changes]
            [quorate.impl.kv.compaction :as compaction]
            [quorate.impl.kv.past-keys :as past-keys]
            [quorate.impl.kv.ranges :as ranges]
            [quorate.impl.locks.leased :as leased]
            [quorate.impl.logs.log :as log]
            [quorate.impl.logs.pages :as pages]
            [quorate.impl.machine.archive :as archive]
            [quorate.impl.machine.progress :as progress]
            [quorate.impl.node :as node]
            [quorate.impl.node.backups :as backups]
            [quorate.impl.node.describing :as describing]
            [quorate.impl.node.partitions :as partitions]
            [quorate.impl.node.reports :as reports]
            [quorate.impl.queues.consuming.leases :as leases]
            [quorate.impl.queues.queue :as queue]
            [quorate.impl.queues.schedules :as schedules]
            [quorate.impl.queues.storage.entries :as entries]
            [quorate.impl.threads.blocking-calls :as blocking-calls]
            [quorate.impl.version :as version])
  (:import (clojure.lang ExceptionInfo)
           (java.util Arrays)
           (java.util.concurrent CompletableFuture)))

(set! *warn-on-reflection* true)

;; `Kind::MemberReports` and `Op::Advertise` in the engine's session.rs.
(defn- runtime [node]
  (or (:quorate.raft/runtime node)
      (:rt (:inside node))
      (throw (errors/error :raft/invalid (str "Expected a store from kv/open or a node from raft/start, but got "
                                              (pr-str (class node)) ".")))))

(def version "The release number, as a string." version/current)

;; --- any node

(defn last-resort?
  "Whether `node` has lost its log and its leader, so that only a backup of its memory can save its data."
  [node]
  (backups/last-resort? (runtime node)))

(defn partitioned?
  "Whether `node` belongs to a partitioned store."
  [node]
  (boolean (partitions/partitioned? (runtime node))))

(defn settings
  "How `node` was started: `:name :address :data-dir :kv? :join? :timeout-ms :audit-writes?`, and `:layout` if it
  was configured with partitions. Throws `:raft/invalid` if it is not a node."
  [node]
  (let [{:keys [this-server] :as config} (:config (runtime node))]
    {:name       (config/server-text this-server)
     :address    (config/address :servers (or (config/stated-address config this-server) this-server))
     :data-dir   (str (:log-directory config))
     :kv?        (= :kv (:machine config))
     :join?      (:join? config)
     :timeout-ms (:default-command-timeout config)
     :audit-writes? (:audit-writes? config)
     :layout     (when (some config [:replicas :split-at :raw-split-at])
                   {:replicas     (or (:replicas config) 3)
                    :raw-split-at (distinct (map (comp split-keys/readable split-keys/raw) (:raw-split-at config)))})}))

(defn- with-text-names [node]
  (update (runtime node) :servers #(zipmap (keys %) (keys %))))

(defn status
  "`quorate.raft/status` without `:last-error`, which may contain application data."
  [node]
  (-> (with-text-names node)
      node/status
      (dissoc :last-error)))

(defn events
  "`quorate.raft/explain` with keys in hex, for `quorate.spi.inspection/mask-keys`."
  [node]
  (describing/coded-events (runtime node)))

(defn barrier!
  "A future that completes once `node` has applied everything committed before the call."
  ^CompletableFuture [node timeout-ms]
  (node/barrier! (runtime node) {:timeout-ms timeout-ms}))

(defn member-reports!
  "A future of `[{:name :reachable :url :status} ..]` for the other members, queried over the Raft transport. Needs no
  quorum."
  ^CompletableFuture [node timeout-ms]
  (reports/members! (runtime node) timeout-ms))

(defn- change-front-ends! [{:keys [at-close] :as rt} change]
  (locking at-close
    (let [url (last (keep (comp ::url meta) (swap! at-close change)))]
      (node/control rt abi/op-advertise (wire/utf-8 (or url ""))))))

(defn register!
  "Advertises `url`, which may be nil, to the other members, and calls `on-close` when `node` closes. The most recent
  URL wins. Returns a function that undoes both. Throws `:raft/shutdown` if `node` is closed."
  [node url on-close]
  (let [rt   (runtime node)
        hook (with-meta (fn [] (on-close)) {::url url})]
    (change-front-ends! rt #(conj % hook))
    (fn []
      (try (change-front-ends! rt #(filterv (complement #{hook}) %))
           (catch ExceptionInfo e
             (when-not (node/closed? rt)
               (throw e)))))))

(defn run-blocking!
  "A future of `(f)`, which runs on one of the node's threads and may block. Fails with ex-info `:raft/overloaded` if
  they stay busy."
  ^CompletableFuture [node f]
  (let [rt (runtime node)]
    (blocking-calls/submit! rt (node/timeout-of rt nil) f)))

;; --- compaction and backups

(defn compact!
  "`quorate.kv/compact!` for a node or a store."
  ^CompletableFuture [node timeout-ms]
  (compaction/compact! (runtime node) timeout-ms))

(defn progress
  "The running compaction, backup or snapshot of `node` as `{:phase :done :total :part :parts}`, or nil. `:done` and
  `:total` are bytes of the phase; a total of 0 is unknown."
  [node]
  (progress/current (:handle (node/member (runtime node) "report a server's progress"))))

(defn open-backup!
  "A future of `{:index :channel :cluster-id :time-ms}`; the caller closes the channel. Fails like
  `quorate.backup/save!`."
  ^CompletableFuture [node timeout-ms]
  (backups/open! (runtime node) timeout-ms))

(defn backup-content
  "`{:stream :bytes}` for a result of [[open-backup!]], with its time in it. Closing the stream closes the channel.
  `:bytes` is nil if the backup is streamed: for its named groups, or for lack of disk space."
  [opened]
  (backups/content opened))

(defn record-backup!
  "Tells the cluster that its backup of `time-ms` has been stored. Returns a future."
  ^CompletableFuture [node time-ms]
  (run-blocking! node #(backups/record! (runtime node) time-ms)))

(defn recover-partition!
  "A future of `quorate.backup/recover-partition!` if `force?`, otherwise of `quorate.backup/survey-partition`."
  ^CompletableFuture [node number force? opts]
  (backups/recover-partition! (with-text-names node) number force? opts))

(defn backup-layout
  "The `:replicas`, `:split-at` and `:raw-split-at` of the store in a backup file; nil if it is not partitioned."
  [file]
  (archive/layout file))

;; --- key-value stores

(defn store?
  "Whether `x` is a store of `quorate.kv`."
  [x]
  (some? (:quorate.kv/coder x)))

(defn byte-view
  "`store` with byte arrays as keys and values, here and in `quorate.kv`: raw ones or, if `typed?`, the results of
  [[encode-key]], [[encode-prefix]] and [[encode-value]]."
  [store typed?]
  (let [coder (if typed? kv-op/encoded kv-op/raw)]
    (assoc store :quorate.kv/coder coder, ::coder coder)))

(defn typed-view
  "`store` with Clojure values as keys, even if it was raw. For operations that involve no values."
  [store]
  (assoc store :quorate.kv/coder kv-op/typed))

(defn- split-key [store k]
  (if (identical? kv-op/typed (:quorate.kv/coder store)) (split-keys/typed k) (split-keys/raw k)))

(defn split-key?
  "Whether a partition starts at `k`, a key of the raw store or [[typed-view]] `store`."
  [store k]
  (contains? (partitions/routes (runtime store)) (split-key store k)))

(defn splitting-at?
  "Whether this server knows of a running split at `k` that has not been cancelled; see [[split-key?]]."
  [store k]
  (let [{:keys [key phase]} (:split (node/live-status (runtime store)))]
    (and (= key (split-key store k)) (not= :cancelling phase))))

(defn- coder [node]
  (::coder node kv-op/raw))

(defn partition-of
  "The number of the partition that owns the key `k`."
  [node k]
  (ranges/owner (runtime node) (kv-op/key-bytes (coder node) k)))

(defn changes!
  "A future of `{:changes :next :compacted?}` for the keys under `prefix` after the revision or cursor `after`. Waits up
  to `wait-ms` for the first change. For nil or `:now`, it has only the present revision or cursor. An empty result
  needs a quorum within `timeout-ms`. Completing or cancelling the future ends the wait."
  ^CompletableFuture [node prefix after wait-ms timeout-ms]
  (changes/since! (runtime node) (coder node) prefix after wait-ms timeout-ms))

(defn retains-history?
  "Whether `node` has a `:history-retention-ms`."
  [node]
  (pos? (long (or (:history-retention-ms (:config (runtime node))) 0))))

(defn past-page
  "A page of the keys with `prefix` that follow the key `after`, which may be nil, as they were `at` a revision or an
  Instant: `{:revision :entries [{:key :value :expiry} ..] :more?}`. While the server is rebuilding that state, returns
  `{:progress {:phase :done :total}}` after half a second; call again. Blocks.

  Throws `:raft/compacted` if this server's history does not reach back that far, `:raft/invalid` for the future and
  for a partitioned store, and `:raft/unavailable` if its disk has no room for a copy of the store."
  [node at prefix after]
  (past-keys/page (runtime node) (coder node) at prefix after))

;; --- queues and logs

(defn tls-files
  "The `:tls` option of `node`, or nil."
  [node]
  (:tls (:config (runtime node))))

(defn write-edn
  "`value` as EDN, with the tags under which `node` stores byte arrays, java.time values and the application's types."
  ^String [node value]
  (try
    (String. ^bytes (writer/text (codec/types (:config (runtime node))) value Integer/MAX_VALUE nil) "UTF-8")
    (catch ExceptionInfo e
      ;; This node has a reader for the type, but no writer.
      (if (= :raft/unreadable (:error (ex-data e))) (pr-str value) (throw e)))))

(def edn-readers
  "The `:readers` for `clojure.edn` of the built-in tags that [[write-edn]] uses."
  (:readers (:options reader/plain)))

(defn lease!
  "Detaches a newly taken `job` from this process and holds it for `ms`. Returns a future of its ticket, a URL-safe
  string that any server accepts. Listings show the string `holder`."
  ^CompletableFuture [job ms holder]
  (leases/lease! job ms holder))

(defn settle-lease!
  "Applies `action` to the job with this `ticket`. Its `:kind` is :done, :retry (with a `:reason`, after `:ms` or else
  the backoff), :dead (with a `:reason`), :release (optionally after `:delay-ms` or `:at` a time) or :lease, which
  renews the lease for `:ms`. Returns a future, which fails with `:queues/lost`."
  ^CompletableFuture [queue ticket action]
  (leases/settle! queue ticket action))

(defn schedule-page
  "Up to `:limit` of `quorate.queues/schedules`, `:after` an id, as `{:schedules :more?}`. Large values shorten the
  page. Blocks."
  [{{:keys [rt types timeout-ms]} :inside, queue-name :name} opts]
  (let [parent  (queue-keys/schedule queue-name)
        prefix  (entries/prefix-bytes parent)
        opts    (cond-> opts (contains? opts :after) (update :after #(entries/key-bytes (conj parent %))))
        request (read/scan-request kv-op/encoded (:linearizable wire/consistencies) prefix opts)
        page    @(entries/ask! rt request timeout-ms #(read/scan-answer kv-op/encoded false %))]
    {:schedules (mapv #(schedules/describe types [(first (entries/position-of (:key %) prefix)) (:value %)])
                      (:entries page))
     :more?     (:more? page)}))

(defn log-end!
  "A future of the cursor at the end of `log`. A cursor is a vector of three integers."
  ^CompletableFuture [log]
  (pages/newest! log))

(defn open-queue
  "`quorate.queues/queue` by name, for a name that a client chose: the process neither keeps the handle nor warns of the
  stored options. Blocks."
  [store queue-name timeout-ms]
  (queue/open (node/store-runtime store) queue-name timeout-ms nil))

(defn open-log
  "Like [[open-queue]], for a log."
  [store log-name timeout-ms]
  (log/log store log-name timeout-ms nil))

(defn log-page!
  "A future of `{:entries [{:place :value} ..] :missed :next :restored?}` for the entries after `cursor` (nil for the
  start). Waits up to `wait-ms` for the first; completing the future ends the wait."
  ^CompletableFuture [log cursor limit wait-ms]
  (if (pos? (long wait-ms))
    (pages/await-page! log (or cursor pages/start) limit wait-ms)
    (pages/page! log (or cursor pages/start) limit)))

(defn trim-log!
  "Removes entries up to and including `cursor`. Returns a future of their number."
  ^CompletableFuture [log cursor]
  (pages/remove! log cursor))

;; --- typed keys

(def internal-prefix "The encoded prefix of the keys of locks, queues and logs." split-keys/internal-prefix)

(defn encode-key
  "The stored form of the typed key `k`. Throws `:raft/unreadable`. May block on a java.time value, like
  [[encode-value]], while `node` is starting."
  ^bytes [node k]
  (kv-op/key-bytes (kv-op/typed-with (:types (runtime node))) k))

(defn encode-prefix
  "The stored form of a prefix as in `quorate.kv/scan`. Any other key selects only itself."
  ^bytes [x]
  (if (or (nil? x) (string? x) (sequential? x))
    (kv-op/prefix-bytes kv-op/typed x)
    (kv-op/key-bytes kv-op/typed x)))

(defn decode-key
  "The inverse of [[encode-key]]."
  [stored]
  (keys/decode stored))

(defn key-edn
  "A stored key as EDN; nil if it has no such form, like a keyword that contains a space."
  [stored]
  (try
    (String. (codec/text-bytes (keys/decode stored)) "UTF-8")
    (catch ExceptionInfo _ nil)))

(defn encode-value
  "The stored form of `value`. Throws `:raft/unreadable` if `node` could not read it back."
  ^bytes [node value]
  (codec/encode (:types (runtime node)) value))

(defn encode-edn
  "[[encode-value]] for a `value` that was read from `text`. Records get the bytes that their application would write."
  ^bytes [node value text]
  ;; Only this encoding checks that the node's readers accept the records.
  (let [checked (encode-value node value)]
    (if-let [[exact] (record-literals/read-records text)]
      (encode-value node exact)
      checked)))

(defn value-content
  "A stored value as `{:bytes array}` or `{:edn array}`, in UTF-8. `node` may be nil."
  [node ^bytes stored]
  (if (= codec/format-edn (first stored))
    {:edn (Arrays/copyOfRange stored 1 (alength stored))}
    (let [value (codec/decode stored)]
      (if (bytes? value)
        {:bytes value}
        {:edn (if node (wire/utf-8 (write-edn node value)) (codec/text-bytes value))}))))

;; --- locks under a TTL

(defn enqueue-lock!
  "Joins a lock's wait queue with `:ttl-ms`, `:permits`, `:note`, and the `:holder` that listings show. Returns a future
  of a lease, `{:name :id :token}`, that any server accepts. Passing a random UUID as `:id` makes the call idempotent."
  ^CompletableFuture [node lock-name opts timeout-ms]
  (leased/enqueue! (runtime node) lock-name opts timeout-ms))

(defn renew-lock!
  "Restarts the TTL. Returns a future of `lease` with `:held?`, `:ahead` and `:ttl-ms`. Fails with `:locks/lost`."
  ^CompletableFuture [node lease timeout-ms]
  (leased/renew! (runtime node) lease timeout-ms))

(defn await-lock!
  "A future that completes when the renewed `lease` may have changed, or after `wait-ms`. Completing it ends the wait."
  ^CompletableFuture [node lease wait-ms]
  (leased/await-turn! (runtime node) lease wait-ms))

(defn release-lock!
  "Ends `lease`. The future fails with `:locks/lost` if it has already ended."
  ^CompletableFuture [node lease timeout-ms]
  (leased/release! (runtime node) lease timeout-ms))

(defn evict-from-lock!
  "Removes the holder or waiter with the fencing `token` from a lock. A future of whether there was one."
  ^CompletableFuture [node lock-name token timeout-ms]
  (leased/evict! (runtime node) lock-name token timeout-ms))

(defn lock-fence!
  "A future of the `:while` option of `quorate.kv` for `lease`; of nil while it waits. Fails with `:locks/lost`."
  ^CompletableFuture [node lease timeout-ms]
  (leased/fence! (runtime node) lease timeout-ms))
