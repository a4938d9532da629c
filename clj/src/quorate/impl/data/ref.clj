(ns quorate.impl.data.ref
  "The reference type behind `quorate.data`. It implements the same interfaces as a Clojure atom."
  (:require [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.keys :as keys]
            [quorate.impl.data.cache :as cache]
            [quorate.impl.data.change :as change]
            [quorate.impl.data.deletion :as deletion]
            [quorate.impl.data.handle :as handle]
            [quorate.impl.data.pipeline :as pipeline]
            [quorate.impl.data.sends :as sends]
            [quorate.impl.data.subscription :as subscription]
            [quorate.impl.data.transaction :as transaction]
            [quorate.impl.data.view :as view]
            [quorate.impl.data.visibility :as visibility]
            [quorate.impl.data.watches :as watches]
            [quorate.impl.kv.fence :as fence]
            [quorate.impl.kv.notices :as notices]
            [quorate.impl.node :as node]
            [quorate.impl.printing :as printing]
            [quorate.impl.reloadable :refer [defprotocol-once deftype-once]]
            [quorate.impl.threads.in-transaction :as in-transaction]
            [quorate.impl.threads.scopes :as scopes])
  (:import (clojure.lang IAtom2 IBlockingDeref IReference IRef)
           (java.io Closeable)
           (quorate.impl.data EntryMap EntrySet NewCell)
           (quorate.impl.data.cache Cache Source)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

;; ----------------------------------------------------------------------------------------------------- operations

(defn- validate
  "Throws IllegalStateException if `validator`, which may be nil, rejects `value`, as Clojure's references do."
  [validator value]
  (when validator
    (when-not (try
                (validator value)
                (catch RuntimeException e (throw e))
                (catch Exception e (throw (IllegalStateException. "Invalid reference state" e))))
      (throw (IllegalStateException. "Invalid reference state")))))

(defn- unreachable? [e]
  (contains? #{:raft/unavailable :raft/command-timeout} (:error (ex-data e))))

(defn- readable-source
  "The source for `deref`, which falls back on the last value if a closed reference cannot be loaded again."
  [cache h timeout-ms]
  (try
    (handle/source! h timeout-ms)
    (catch clojure.lang.ExceptionInfo e
      (node/check-not-failed (.-rt ^Cache cache))
      (if (or (and (unreachable? e) (not (visibility/promised? cache))) (errors/closed? e))
        (handle/last-source h)
        (throw e)))))

(defn- fresh-value
  "A linearizable read of the handle `h`; returns `default` after `ms`."
  [h ms default]
  (try
    (let [timeout-ms (max 1 (long ms))
          {:keys [cache source] :as pin} (handle/pin! h (Thread/currentThread) nil timeout-ms)]
      (try
        (deref (cache/then source (subscription/barrier! cache source timeout-ms)
                           (fn [_]
                             (handle/check-intact cache source)
                             (cache/value (cache/state source))))
               ms default)
        (finally
          (handle/release! pin))))
    (catch clojure.lang.ExceptionInfo e
      (if (unreachable? e)
        default
        (throw e)))))

(defn- transaction-of
  "The current thread's transaction, or nil. Throws if it belongs to another store."
  [^Cache cache]
  (when-let [t (transaction/running-here)]
    (transaction/check-store t (.-rt cache))
    t))

(defn- changed
  "Applies an update and returns `[old new]`; see `quorate.impl.data.change/change`."
  [cache view source! f check timeout-ms]
  (let [check-cluster (notices/same-cluster (.-rt ^Cache cache))
        source!       #(let [source (source!)] (check-cluster) source)
        holds         (scopes/holds (.-rt ^Cache cache))
        update!       #(transaction/change! (transaction/running-here) (source!) f check)
        ;; The pipeline's commands combine the updates of several threads, so they cannot carry one thread's locks.
        made          (if holds
                        :transact
                        (pipeline/change! cache source! f check timeout-ms))]
    (if (= :transact made)
      (mapv #(view/plain view %)
            (transaction/transact! cache #(in-transaction/as-update holds update!)
                                   {:consistency :linearizable, :timeout-ms timeout-ms}))
      made)))

(defn- reading-replaced
  "The update function that applies `f` and also reads the entries that it writes. The caller of `swap-vals!` decides by
  their old values, for example whether it was the one that removed an entry."
  [f]
  (fn [read-value]
    (let [old     (read-value)
          new     (f old)
          entries (if (instance? EntrySet new) (.entries ^EntrySet new) new)]
      (when (and (instance? EntryMap entries) (or (instance? EntryMap old) (instance? EntrySet old)))
        (run! #(contains? old %) (keys (.changes ^EntryMap entries))))
      new)))

(defn- added [^Cache cache ^Source source n timeout-ms]
  (cache/then source
              (change/send! (.-rt cache) :add [] [(change/addition (.-view source) n)] timeout-ms)
              (fn [outcome] (:value (first (:results outcome))))))

(defn- replace-watch!
  "Sets `k` in the atom `watched` to `added`, `[f watch]` or nil, and stops the previous watch."
  [watched k added]
  (let [[before _] (swap-vals! watched (fn [all] (if added (assoc all k added) (dissoc all k))))]
    (when-let [[_ w] (get before k)]
      (watches/stop! w))))

(defprotocol-once Structure
  "The operations that quorate.data needs from a reference."
  (change! [_ f] "Applies `f` and returns `[old new]`; see `quorate.impl.data.change/change`.")
  (send! [_ f] "Applies `f` to the value asynchronously. Returns a CompletableFuture of the result.")
  (add! [_ n] "Adds `n`. Returns a CompletableFuture of the sum, or nil in a transaction.")
  (inside [_] "Returns `[cache source timeout-ms]`.")
  (handle-of [_] "Returns `[handle timeout-ms]`.")
  (await! [_] "Waits until the watches have processed all committed changes.")
  (delete! [_] "Deletes the structure. Returns a CompletableFuture of true."))

;; `h` is the handle. `validator`, `metadata` and `watched` are plain atoms; `watched` maps keys to `[f watch]`.
(deftype-once Ref [^Cache cache view h pin timeout-ms validator metadata watched sent on-close]
  Structure
  (change! [_ f]
    (io!
      (if-let [t (transaction-of cache)]
        (transaction/change! t (handle/source! h timeout-ms) f #(validate @validator %))
        (changed cache view #(handle/source! h timeout-ms) f #(validate @validator %) timeout-ms))))
  (send! [this f]
    (transaction/check-outside "d/send")
    (io!
      (sends/send! sent f (notices/same-cluster (.-rt ^Cache cache))
                   (fn [f] (change! this f))
                   #(validate @validator %))))
  (add! [this n]
    (io!
      (let [t (transaction-of cache)]
        (when (view/prefix? view)
          (throw (errors/error :raft/invalid "d/add! works on atoms, not on maps or sets; use swap!.")))
        (when-not (int? n)
          (throw (errors/error :raft/invalid (str "d/add! takes a 64-bit integer, not " (pr-str n) "; use swap!."))))
        (cond
          t
          (do (transaction/add! t (handle/source! h timeout-ms) n (some->> @validator (partial validate)))
              nil)
          ;; The store's atomic addition supports no validators, and `added` passes no expiry or fence.
          (or @validator (view/expiry view) (scopes/holds (.-rt cache)))
          (send! this (fn [value] ((change/adding n) (constantly value))))

          :else
          (scopes/begun! (added cache (handle/last-source h) n timeout-ms))))))
  (inside [_] [cache (handle/source! h timeout-ms) timeout-ms])
  (handle-of [_] [h timeout-ms])
  (await! [_]
    (transaction/check-outside "d/await")
    (let [source (handle/last-source h)]
      @(subscription/barrier! cache source timeout-ms)
      (.join (cache/ready source))
      (handle/check-intact cache source))
    (doseq [[_ w] (vals @watched)]
      (watches/await! cache w)))
  (delete! [_]
    (transaction/check-outside "d/delete!")
    (fence/check-held! (.-rt cache))
    (scopes/begun! (deletion/delete! (.-rt cache) h timeout-ms)))

  IAtom2
  (swap [this f] (nth (change! this (fn [read-value] (f (read-value)))) 1))
  (swap [this f a] (nth (change! this (fn [read-value] (f (read-value) a))) 1))
  (swap [this f a b] (nth (change! this (fn [read-value] (f (read-value) a b))) 1))
  (swap [this f a b more] (nth (change! this (fn [read-value] (apply f (read-value) a b more))) 1))
  (swapVals [this f] (change! this (reading-replaced f)))
  (swapVals [this f a] (change! this (reading-replaced #(f % a))))
  (swapVals [this f a b] (change! this (reading-replaced #(f % a b))))
  (swapVals [this f a b more] (change! this (reading-replaced #(apply f % a b more))))
  (reset [this value]
    (change! this (fn [_] (change/replacing value)))
    value)
  (resetVals [this value]
    (change! this (fn [read-value] (read-value) (change/replacing value))))
  (compareAndSet [this old new]
    (let [set? (volatile! false)]
      (change! this (fn [read-value]
                      (if (vreset! set? (= old (read-value)))
                        (cond-> new (view/expiry view) change/replacing)
                        change/same)))
      @set?))

  IRef
  (deref [_]
    (if-let [t (transaction-of cache)]
      (transaction/value t (handle/source! h timeout-ms))
      (cache/value (cache/state (readable-source cache h timeout-ms)))))
  (setValidator [this f]
    (validate f @this)
    (reset! validator f)
    (replace-watch! watched ::validator
                    (when f
                      [nil (watches/start! cache h :validator nil (fn [_ new] (validate f new)) timeout-ms)])))
  (getValidator [_] @validator)
  (getWatches [_] (update-vals (dissoc @watched ::validator) first))
  (addWatch [this k f]
    (replace-watch! watched k [f (watches/start! cache h :watch k (fn [old new] (f k this old new)) timeout-ms)])
    this)
  (removeWatch [this k]
    (replace-watch! watched k nil)
    this)

  IBlockingDeref
  (deref [_ ms default]
    (transaction/check-outside "deref with a timeout")
    (fresh-value h ms default))

  IReference
  (meta [_] @metadata)
  (alterMeta [_ f args] (swap! metadata #(apply f % args)))
  (resetMeta [_ m] (reset! metadata m))

  Closeable
  (close [this]
    (run! #(replace-watch! watched % nil) (keys @watched))
    (try
      (when on-close (on-close this))
      (finally
        (handle/unpin! pin)))))

(defn- printed-value
  "The last cached value, because a `deref` of a closed reference may have to wait for the cluster. A transaction sees
  its own writes."
  [^Ref ref]
  (let [value (if (transaction/running-here) @ref (cache/value (cache/state (handle/last-source (.-h ref)))))]
    ;; An entry that cannot be decoded must fail now, and not halfway through the printing.
    (when (instance? EntryMap value)
      (run! val (take (or *print-length* Long/MAX_VALUE) value)))
    value))

(printing/print-as-reference! Ref printed-value)

(defn structure?
  "True if `x` is a distributed atom, map or set."
  [x]
  (instance? Ref x))

(defn- initialize!
  "Writes an atom's initial value unless it already has one."
  [^Cache cache ^Source source init timeout-ms]
  (let [view (.-view source)]
    (when (empty? (.-cells (cache/state source)))
      @(cache/then source
                   (change/commit! (.-rt cache) :init
                                   (change/guards view {view/only nil})
                                   (change/writes view (change/encoder (.-encode cache))
                                                  {view/only (doto (NewCell. init) (.expires (view/expiry view)))})
                                   timeout-ms)
                   identity))))

(defn ref-to
  "Opens a reference to the structure `k`; see `quorate.impl.data.view/view`. `:init` is an atom's initial value, and
  `:on-close` is called with the reference whenever it is closed."
  ^Ref [rt kind k {:keys [sorted? expiry validator meta timeout-ms init on-close] :as opts}]
  (keys/check-key k)
  (let [cache  (cache/of rt)
        h      (handle/handle cache kind k {:sorted? (boolean sorted?), :expiry expiry})
        pin    (handle/open! h timeout-ms)
        source (handle/last-source h)
        r      (Ref. cache (.-view source) h pin timeout-ms (atom nil) (atom meta) (atom {}) (sends/sends rt) on-close)]
    (try
      (when (contains? opts :init)
        (validate validator init)
        (initialize! cache source init timeout-ms))
      (when validator
        (.setValidator r validator))
      r
      (catch Throwable t
        (handle/unpin! pin)
        (throw t)))))
