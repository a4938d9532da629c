(ns quorate.data
  "Atoms, maps and sets that all processes of a cluster share, for the functions of `clojure.core`.

      (require '[quorate.kv :as kv] '[quorate.data :as d])
      (def config (d/atom store :config {:workers 4}))
      (swap! config update :workers inc)    ; returns when the change is on the disks of a majority
      @config                               ; => {:workers 5}, on every node

  - `store` is a store of `quorate.kv`, and a structure is a view of its keys: an atom is one key, a map has one key for each entry,
    `[:users 42]`, and a set one for each element.
  - **`@`** is what this process knows: it reads memory, never waits, and has this process's own writes. `(deref ref ms default)` asks the
    cluster, and returns `default` if that does not answer in time.
  - **`swap!`**, `reset!`, `compare-and-set!` and the others wait for the cluster. They take effect only if what the function has read is still
    so; otherwise they run it again. In a map they depend only on the entries that the function has looked at.
  - **Watches** run in order, each on its own thread, in every process that has one. `swap!` does not wait for them. Changes that happen at the
    same time, or faster than a watch, may reach it as one.
  - **Validators** refuse the changes of this process, as in Clojure. A change of another process that they refuse goes to `:error-fn`.
  - In a store with **partitions**, a structure must be in one of them, and all structures of a [[dosync]] in the same: else `:raft/cross-partition`.

  Options: `:validator`, `:meta`, `:timeout-ms` (the node's :default-command-timeout), and for maps and sets `:sorted? true`, in the order of the
  store's keys. What is written can end by itself, each entry of a map or set alone: `:ttl-ms n` so many ms after its last write, `:while-alive? true`
  with the process that wrote it; see `quorate.kv/put!`.

  Failures are ex-infos with `:error`: `:raft/unavailable` (no quorum: nothing was done), `:raft/command-timeout` (may have been done; ask
  `quorate.raft/outcome` with the `:id`), `:data/contended` (others were always faster: nothing was done), `:data/no-number`, and those of
  `quorate.kv`. A validator's refusal is an IllegalStateException."
  (:refer-clojure :exclude [atom await dosync map send set])
  (:require [quorate.impl.codec.errors :as errors]
            [quorate.impl.config.options :as options]
            [quorate.impl.data.cache :as cache]
            [quorate.impl.data.feed :as feed]
            [quorate.impl.data.ref :as ref]
            [quorate.impl.data.subscription :as subscription]
            [quorate.impl.data.transaction :as transaction]
            [quorate.impl.node :as node]))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

;; -------------------------------------------------------------------------------------------------------- opening

(def ^:private atom-options #{:validator :meta :timeout-ms :ttl-ms :while-alive?})
(def ^:private map-options (conj atom-options :sorted?))

(defn- runtime [store]
  (let [rt (:quorate.raft/runtime store)]
    (if (= :kv (get-in rt [:config :machine]))
      rt
      (throw (errors/error :raft/invalid (str "This is not a store, as quorate.kv/open returns it: " (pr-str (class store)) "."))))))

(defn- life
  "When the entries of a structure with these options end, see `quorate.impl.data.view/life`."
  [{:keys [ttl-ms while-alive?]}]
  (cond
    (and ttl-ms while-alive?) (throw (errors/error :raft/invalid "An entry ends after :ttl-ms or with :while-alive?, not both; leave one out."))
    ttl-ms                    {:ttl-ms ttl-ms}
    while-alive?              {:while-alive? true}))

(defn- opened [store kind k opts]
  (let [rt (runtime store)]
    (transaction/check-outside "Opening a structure")
    (ref/ref-to rt kind k (assoc opts :life (life opts), :timeout-ms (node/timeout-of rt opts)))))

(defn atom
  "The atom that is kept under `key` of `store`, with Clojure's interfaces for atoms. `init` is written only where there is nothing yet;
  without it the value is nil then. `opts` and errors: see `quorate.data`. Waits for the cluster: throws ex-info `:raft/unavailable`
  without a quorum."
  ([store key]
   (opened store :atom key nil))
  ([store key init]
   (atom store key init nil))
  ([store key init opts]
   (opened store :atom key (assoc (options/check! `atom atom-options opts) :init init))))

(defn map
  "The map `name` of `store`, with Clojure's interfaces for atoms. Its entry k is kept under the key `[name k]`, or, if `name` is a vector, under
  that with one more element. Keys are those of `quorate.kv` but for byte arrays. `opts` and errors as for [[atom]]."
  ([store name] (map store name nil))
  ([store name opts]
   (opened store :map name (options/check! `map map-options opts))))

(defn set
  "The set `name` of `store`, with Clojure's interfaces for atoms. Its element x is kept as the key `[name x]` with the value true; the rest is
  as for [[map]]."
  ([store name] (set store name nil))
  ([store name opts]
   (opened store :set name (options/check! `set map-options opts))))

(def ^:private ^:const return-ms "The pause between two attempts of a member to come back." 200)

(defn- come-back!
  "Writes the `entry` of this process into the members, `ref`, until that succeeds or one of the two is closed. It went because it could not reach the
  cluster for a while, so the first attempts may well fail."
  [rt ref entry]
  (when (try
          (when-not (node/closed? rt)
            (swap! ref assoc (:this-server rt) entry))
          false
          (catch clojure.lang.ExceptionInfo e
            (or (contains? #{:raft/unavailable :raft/command-timeout :raft/overloaded :data/contended} (:error (ex-data e)))
                (throw e))))
    (Thread/sleep return-ms)
    (when (contains? (.getWatches ^clojure.lang.IRef ref) ::stay)
      (recur rt ref entry))))

(defn members
  "The living processes that have called this function: a ref of `{\"a\" {:note note, :since n}}`, by the names of their servers, where n is the
  revision of the store when the process came. A process that ends goes at once, one that dies after some 12 seconds. `note` is any value.
  Watch it to learn who comes and goes."
  ^java.io.Closeable [store note]
  (let [rt    (runtime store)
        ref   (map store :quorate/members {:while-alive? true})
        me    (:this-server rt)
        entry {:note note, :since @(apply subscription/barrier! (ref/inside ref))}]
    (swap! ref assoc me entry)
    ;; It also goes if it stands still for too long, and comes back.
    (add-watch ref ::stay (fn [_ _ _ present]
                            (when-not (contains? present me)
                              (come-back! rt ref entry))))))

;; ------------------------------------------------------------------------------------------------------- changing

(defn send
  "Like `swap!`, but does not wait: returns a CompletableFuture of the new value. The functions run on a thread of the node, in the order in
  which they were sent by this ref."
  [ref f & args]
  (ref/send! ref (bound-fn* (fn [value] (apply f value args)))))

(defn add!
  "Adds the whole number `n` to the number in the atom `ref`, where no value counts as 0. Never runs again, however many processes add. Returns a
  CompletableFuture of the new number, which fails with ex-info `:data/no-number` if there is something else, or the sum needs more than 64
  bits. In a transaction it returns nil, and the transaction does not depend on the number."
  [ref n]
  (ref/add! ref n))

(defn add!!
  "[[add!]], and waits: returns the new number, or throws."
  [ref n]
  (transaction/check-outside "d/add!!")
  @(add! ref n))

(defn delete!
  "Deletes the data of `ref`: the key of an atom, whose value is nil then, or all entries of a map or set. Returns a CompletableFuture of true.
  More than 10,000 entries are deleted in several steps."
  [ref]
  (ref/delete! ref))

(defn delete!!
  "[[delete!]], and waits: returns true, or throws."
  [ref]
  @(delete! ref))

(defn transact
  "[[dosync]] with the body as a function without arguments."
  [store opts body]
  (let [rt   (runtime store)
        opts (options/check! `dosync #{:timeout-ms :while} opts)]
    (io!
      (transaction/transact! (cache/of rt) body false (:while opts) (node/timeout-of rt opts)))))

(defmacro dosync
  "Evaluates `body` as a transaction: what it changes by `swap!`, `reset!` and so on takes effect together, or not at all. All that it reads of
  structures comes from one common state, which is still the present one when the changes take effect; otherwise the body runs again. So it must
  have no other effects. Returns the value of `body`. What `body` throws comes out, and nothing is written.

  `store` may also be `[store opts]`, with `:timeout-ms`, and `:while grant`, see `quorate.locks`: then nothing is written unless the lock is held,
  and ex-info `:locks/lost` is thrown. A body that only reads asks nobody. Functions that wait for something, such as
  [[wait-for]], throw an IllegalStateException in it. A `dosync` in another one is a part of that."
  [store & body]
  (let [[store opts] (if (vector? store) store [store nil])]
    `(transact ~store ~opts (fn [] ~@body))))

;; ------------------------------------------------------------------------------------------------------- watching

(defn wait-for
  "Waits until the value of `ref` satisfies `pred`, and returns that value; `default` if it does not within `timeout-ms`. `ref` may be any
  reference with watches, such as `quorate.locks/leader`."
  [ref pred timeout-ms default]
  (transaction/check-outside "d/wait-for")
  (if (ref/structure? ref)
    (let [[p source] (ref/inside ref)]
      (feed/wait-for p source pred timeout-ms default))
    (feed/wait-for-present ref pred timeout-ms default)))

(defn await
  "Waits until the watches of `ref` have returned from all changes that the cluster has acknowledged before this call. For tests. Returns nil."
  [ref]
  (ref/await! ref))

(defn changes
  "The changes of `ref` from now on, each `[old new]`. The result can be reduced and iterated over; both wait for the next change, until it or
  the store is closed. It is for one thread at a time. A program that is more than 1,024 changes behind gets several as one."
  ^java.io.Closeable [ref]
  (let [[p source] (ref/inside ref)]
    (feed/feed p source)))

(defn chan
  "Puts the changes of `feed`, the result of [[changes]], on the core.async channel `ch`, one at a time. Closing `ch` ends the feed, and its end
  closes `ch`. Returns `ch`."
  [feed ch]
  (feed/pour! feed ch)
  ch)
