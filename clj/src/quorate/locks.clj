(ns quorate.locks
  "Distributed locks, semaphores and leader election, with fencing tokens.

  A process can lose a lock at any time, for example during a long pause. The cluster then rejects the writes that the
  lock fences with `:locks/lost`: those of a thread that holds a [[lock]] or runs the function of [[lead!]], and those
  with `:while grant`. Give external systems `(:token grant)`, which increases with each holder, and have them reject
  tokens lower than the highest they have seen.

      (require '[quorate.locks :as l])
      (let [lock (l/lock store :nightly)]
        (.lock lock)
        (try (kv/put!! store :last-run (str (java.time.Instant/now)))
             (finally (.unlock lock))))

  A lock is released immediately when its process closes its store or restarts, and after a crash once its session
  times out (see `docs/locks.md`). It survives GC pauses of up to 30 seconds. Configure these times with `:session-ms`
  and `:pause-ms`. A lost lock is logged, and reported to `:error-fn` with `:where :lock-lost`.

  `store` is a `quorate.kv` store, and a lock's `name` can be any key. Failures are ex-infos with `:error`; see
  `quorate.kv`."
  (:require [quorate.impl.config.options :as options]
            [quorate.impl.locks.election :as election]
            [quorate.impl.locks.grant :as grant]
            [quorate.impl.locks.inspection :as inspection]
            [quorate.impl.locks.java-lock :as java-lock]
            [quorate.impl.node :as node]
            [quorate.impl.node.claims :as claims]))

(set! *warn-on-reflection* true)

(defn- acquire [store name opts blocking?]
  (let [rt   (node/store-runtime store)
        now? (= 0 (get opts :timeout-ms))
        opts (options/check! `acquire! #{:permits :timeout-ms :note :on-lost}
                             (if now? (dissoc (into {} opts) :timeout-ms) opts))]
    (grant/acquire! store name (node/timeout-of rt opts) (assoc opts :now? now?, :blocking? blocking?))))

(defn acquire!
  "Acquires the fair (FIFO) lock `name`. Returns a CompletableFuture of a Closeable grant, whose `:token` is the
  fencing token. It belongs to no thread, so pass it to each write as `:while`. `opts`:

      :timeout-ms n   how long to wait (the node's :default-command-timeout); 0 yields nil if the lock is taken,
                      and Long/MAX_VALUE waits indefinitely
      :permits n      makes it a semaphore with n holders (1); the smallest number among a caller and those ahead of
                      it applies
      :note x         any value, visible to others through [[leader]] and [[info]]
      :on-lost f      called once with the grant if the lock is lost before it is released

  Fails with ex-info `:locks/timeout`, or `:raft/shutdown` if the store is closed. A timeout, cancelling the future, or
  interrupting a thread blocked on it removes the caller from the wait queue. Not reentrant; see [[lock]].

  A timed `deref` or `get` does not end the wait. If the future is then dropped unread, its claim is released with a
  warning once it has been garbage collected."
  ([store name] (acquire! store name nil))
  ([store name opts]
   (let [source (acquire store name opts false)]
     (.claim (claims/handover (node/store-runtime store) source {:kind :lock, :name name} grant/release-if-held!)))))

(defn acquire!!
  "Blocking [[acquire!]]: returns the grant or throws."
  ([store name] (acquire!! store name nil))
  ([store name opts] @(acquire store name opts true)))

(defn held?
  "True if this process is certain that it still holds `grant`. The check is conservative: it also turns false if the
  cluster has been unreachable for the session timeout. Once false, it stays false. Given a [[lock]], tests
  the current thread's grant."
  [grant]
  (if (java-lock/lock? grant) (java-lock/held? grant) (grant/held? grant)))

(defn release!
  "Releases `grant` from any thread, without blocking. Returns a CompletableFuture of whether the lock was still held.
  It completes when the release commits, which requires a quorum. Closing a grant does the same."
  [grant]
  (grant/release! grant))

(defn lead!
  "Leader election. Campaigns for the role `name` until the result or the store is closed, calling `(f grant)` on a
  dedicated thread whenever this process is elected. The thread is interrupted if leadership is lost. When `f` returns
  or throws, the next candidate takes over and this process campaigns again after a second. Exceptions go to
  `:error-fn`. The thread's writes are fenced and awaited as under a [[lock]].

  `opts`: `:note`, any value, visible through [[leader]]. Closing the result interrupts `f` and waits for it to
  return."
  (^java.io.Closeable [store name f] (lead! store name f nil))
  (^java.io.Closeable [store name f opts]
   (node/store-runtime store)
   (election/lead! store name f (options/check! `lead! #{:note} opts))))

(defn leader
  "Returns a watchable ref of the locally known holder of the role or lock `name`: `{:server \"b\" :token n :note x}`
  or nil. `:server` is the holder's configured name. Close the ref when you are done with it.

  The first value comes from the local replica, or from a client's server; call `quorate.raft/sync` first if it must be
  current. It never waits for a quorum."
  ^java.io.Closeable [store name]
  (node/store-runtime store)
  (election/leader store name))

(defn locks
  "Returns a vector of the names of all locks, semaphores and roles that are currently held, in key order. `opts`:
  `:timeout-ms` and `:consistency`, as for `quorate.kv/scan`."
  ([store] (locks store nil))
  ([store opts]
   (inspection/names (node/store-runtime store) (options/check! `locks #{:timeout-ms :consistency} opts))))

(defn info
  "Returns `{:holders [...] :waiters [...]}` for the lock `name`, in order of arrival. Each element is
  `{:server \"b\" :token n :note x}`, or `{:token n :undecodable reason}` if this process cannot decode the note.
  `opts` are those of [[locks]]."
  ([store name] (info store name nil))
  ([store name opts]
   (node/store-runtime store)
   (inspection/info store name (options/check! `info #{:timeout-ms :consistency} opts))))

(defn locked?
  "True if any process holds the lock, semaphore or role `name`, or is about to be granted it. `opts` are those of
  [[locks]]."
  ([store name] (locked? store name nil))
  ([store name opts]
   (inspection/locked? (node/store-runtime store) name (options/check! `locked? #{:timeout-ms :consistency} opts))))

(defn lock
  "Returns the lock `name` as a java.util.concurrent.locks.Lock, which is owned by a thread and reentrant. All Locks for
  the same store and name share their hold count.

  While a thread holds it, its writes and transactions on `store` are fenced: after a loss, they fail with ex-info
  `:locks/lost`. So do re-entering and every `unlock`, which still counts as one. The last `unlock` waits for the writes
  that the thread began under the lock, and throws a failure that the program has not asked for. It then waits up to a
  second for the release to commit.

  `tryLock` acquires a free lock however short its timeout, waiting up to the node's command timeout for the cluster to
  respond. It returns false once its timeout has passed and there has been no leader for two seconds. Conditions are not
  supported."
  ^java.util.concurrent.locks.Lock [store name]
  (node/store-runtime store)
  (java-lock/java-lock store name))

(defn fenced-lock
  "The same as [[lock]]."
  ^java.util.concurrent.locks.Lock [store name]
  (lock store name))

(defn current-grant
  "Returns the grant under which this thread holds the [[lock]] `lock`. Other threads can pass it as `:while`, and other
  systems check its `:token`; release it only with `unlock`. Throws IllegalMonitorStateException if the thread has not
  locked it, and ex-info `:locks/lost` if [[held?]] is false."
  [lock]
  (java-lock/current-grant lock))

(defn hold-count
  "The number of times that this thread must still unlock `lock`, even after a loss."
  [lock]
  (java-lock/hold-count lock))
