(ns quorate.locks
  "Locks, semaphores and roles that the processes of a cluster share.

  **A lock without a checked token is advice.** A process can lose it at any moment, while it stands still, say. So let whatever it protects
  check: `:while grant` for writes of `quorate.kv`, which the cluster refuses with `:locks/lost` once the lock is lost; and for anything outside
  the cluster `(:token grant)`, which grows from holder to holder: refuse tokens that are smaller than one you have seen.

      (require '[quorate.locks :as l])
      (with-open [turn (l/acquire!! store :nightly {:timeout-ms 5000})]
        (kv/put!! store :last-run (str (java.time.Instant/now)) {:while turn}))

  A lock belongs to the process, not to a thread. It is free again at once when the process closes its store or starts again, and some 12 seconds
  after the process died. A garbage collection of up to 30 seconds costs nothing. `:session-ms` and `:pause-ms` of the configuration change that.

  `store` is a store of `quorate.kv`, and the `name` of a lock is any key of it. Failures are ex-infos with `:error`, see `quorate.kv`."
  (:require [quorate.impl.codec.errors :as errors]
            [quorate.impl.config.options :as options]
            [quorate.impl.locks.election :as election]
            [quorate.impl.locks.grant :as grant]
            [quorate.impl.locks.java-lock :as java-lock]
            [quorate.impl.node :as node]))

(set! *warn-on-reflection* true)

(defn- runtime [store]
  (let [rt (:quorate.raft/runtime store)]
    (if (= :kv (get-in rt [:config :machine]))
      rt
      (throw (errors/error :raft/invalid (str "This is not a store of quorate.kv: " (pr-str (class store)) "."))))))

(defn acquire!
  "Gets in line for the lock `name`, first come, first served. Returns a CompletableFuture of a grant, which is Closeable and has a `:token`.

  `opts`:

      :timeout-ms n   how long to wait (the node's :default-command-timeout); 0: the result is nil if the lock is not free now
      :permits n      so many may hold it at the same time (1); use the same number everywhere
      :note x         any value, for others to see: [[leader]]
      :on-lost f      called once with the grant if the lock is lost before it is released

  Fails with ex-info `:locks/timeout`; then nobody is left in line. Cancelling the future leaves the line, too, and so does an interrupt of a thread that waits for it."
  ([store name] (acquire! store name nil))
  ([store name opts]
   (let [rt   (runtime store)
         now? (= 0 (get opts :timeout-ms))
         opts (options/check! `acquire! #{:permits :timeout-ms :note :on-lost} (if now? (dissoc (into {} opts) :timeout-ms) opts))]
     (grant/acquire! store name (node/timeout-of rt opts) (assoc opts :now? now?)))))

(defn acquire!!
  "[[acquire!]], and waits: returns the grant, or throws."
  ([store name] @(acquire! store name))
  ([store name opts] @(acquire! store name opts)))

(defn held?
  "True if this process certainly still has `grant`. Turns false early rather than late, and for good: also when the cluster cannot be reached for
  ten seconds."
  [grant]
  (grant/held? grant))

(defn release!
  "Gives `grant` back; any thread may do so, and so does closing it. Returns a CompletableFuture: true if the lock was held until then. It completes
  when the cluster knows; without a quorum that may take long."
  [grant]
  (grant/release! grant))

(defn lead!
  "Campaigns for the role `name` until the result is closed: calls `(f grant)` on a thread of its own whenever this process has the role. That thread is
  interrupted when the role is lost. When `f` returns or throws, the role goes to the next in line, and this process gets in line again after a
  second. What `f` throws goes to `:error-fn`.

  `opts`: `:note x`, any value, for others to see. Closing interrupts `f`, and waits until it has returned."
  (^java.io.Closeable [store name f] (lead! store name f nil))
  (^java.io.Closeable [store name f opts]
   (runtime store)
   (election/lead! store name f (options/check! `lead! #{:note} opts))))

(defn leader
  "Who has the role or lock `name`, as far as this process knows: a ref, for `@` and `add-watch`, of `{:server \"b\" :token n :note x}`, or nil. `:server` is
  the name in its configuration. Close it when it is no longer needed."
  ^java.io.Closeable [store name]
  (runtime store)
  (election/leader store name))

(defn lock
  "The lock `name` as a java.util.concurrent.locks.Lock, for Java and `locking`-like code: it belongs to the thread that locked it, which may lock it again.
  `tryLock` gets a free lock however short its time is, and waits up to the node's command timeout for that answer. It has no conditions. What it protects cannot check a token, so it is advice."
  ^java.util.concurrent.locks.Lock [store name]
  (runtime store)
  (java-lock/java-lock store name))
