(ns quorate.ring.store
  "The store interface of the ring server. Keys and values are byte arrays; a revision is a whole number that grows with
  every change.")

(set! *warn-on-reflection* true)

(defprotocol Store
  (fetch [store k consistency]
    "A CompletableFuture of `{:value bytes :revision n}`, or of nil when the key is absent. `consistency` is
    `:linearizable`, `:lease` or `:local`.")
  (transact [store txn]
    "Applies `{:if [...] :then [...] :else [...]}` atomically: `:then` if every guard holds, else `:else`. Returns a
    CompletableFuture of `{:succeeded? bool :revision n :current {:revision n}}`; `:current` is the revision of the key
    whose guard failed, nil if the key is absent. Guards are `[:mod-revision k n]`, `[:absent k]`, `[:exists k]`,
    `[:value k v]`; writes are `[:put k v life]`, where life is nil or the expiry options of `quorate.kv/put!`,
    `[:delete k]` and `[:get k]`. There may be `:results`, see `quorate.kv/txn!`.")
  (confirm [store timeout-ms]
    "A CompletableFuture that completes once a majority has confirmed a leader and this node has caught up with it; it
    fails after `timeout-ms`.")
  (remove-member [store server]
    "Removes the member named `server` from the cluster; a CompletableFuture that completes with the removal.")
  (transfer-lead [store server]
    "Makes the member named `server` the leader; a CompletableFuture.")
  (backup [store]
    "A CompletableFuture of `{:index n :channel c}`: the state of the whole cluster, an open FileChannel, or another
    ReadableByteChannel, that the caller closes. With `:cluster-id` and `:time-ms`, the backup records its time, and
    its client may confirm it.")
  (events [store]
    "The last events of this node in words, see `quorate.raft/explain`.")
  (scan [store prefix opts]
    "A CompletableFuture of the keys that begin with the bytes `prefix`, in order:
    `{:revision n :entries [{:key :value :mod-revision} ..] :next key}`, with `:next` if there are more. `opts`:
    `:after`, a key; `:limit`; `:keys-only?`; `:consistency`.")
  (changes [store prefix after wait-ms]
    "A CompletableFuture of the changes of keys that begin with the bytes `prefix` since the revision `after`:
    `{:changes [{:type :key :value :revision} ..] :next n}`, where `:next` is the revision for the next call. Waits up
    to `wait-ms` for the first. `:compacted?` is true if older changes are no longer known: then read the keys again.
    With nil as `after` there are no changes, only `:next`, the present revision. A store on `quorate.kv` also
    takes and returns cursors, see `quorate.spi/changes!`.")
  (queue [store queue-name]
    "A CompletableFuture of the queue of `quorate.queues` with this name.")
  (log [store log-name]
    "A CompletableFuture of the log of `quorate.queues` with this name.")
  (ttl [store k]
    "A CompletableFuture of the key's expiry, see `quorate.kv/ttl`.")
  (status [store]
    "The status of this node and its view of the cluster, a map.")
  (metrics [store]
    "The node's own metrics in Prometheus' text format; nil if it has none."))

(defprotocol Partitioned
  "For a store whose keys may be in partitions. Then its status has `:partitions`, and each has revisions of its own."
  (divided? [store]
    "Whether there are partitions.")
  (partition-of [store k]
    "The number of the partition with the key `k`.")
  (move [store number servers]
    "Pins a partition to `servers`, or unpins it for nil, see `quorate.kv/move!`; a CompletableFuture."))

(defn partitioned?
  "Whether the keys of `store`, any [[Store]], are in partitions."
  [store]
  (and (satisfies? Partitioned store) (divided? store)))
