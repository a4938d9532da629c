(ns quorate.impl.data.ref
  "The reference type behind `quorate.data`. It implements the same interfaces as a Clojure atom."
  (:require [quorate.impl.codec.errors :as errors]
            [quorate.impl.data.cache :as cache]
            [quorate.impl.data.change :as change]
            [quorate.impl.data.pipeline :as pipeline]
            [quorate.impl.data.sends :as sends]
            [quorate.impl.data.subscription :as subscription]
            [quorate.impl.data.transaction :as transaction]
            [quorate.impl.data.view :as view]
            [quorate.impl.data.watches :as watches]
            [quorate.impl.reloadable :refer [defprotocol-once deftype-once]])
  (:import (clojure.lang IAtom2 IBlockingDeref IReference IRef)
           (java.io Closeable)
           (java.util.function BiFunction)
           (quorate.impl Answer)
           (quorate.impl.data NewCell)
           (quorate.impl.data.cache Cache Source State)))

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

(defn- fresh-value
  "A linearizable read of `source`; returns `default` after `ms`."
  [^Cache cache source ms default]
  (try
    (deref (cache/then source (subscription/barrier! cache source (max 1 (long ms)))
                       (fn [_] (cache/value (cache/state source))))
           ms default)
    (catch clojure.lang.ExceptionInfo e
      (if (contains? #{:raft/unavailable :raft/command-timeout} (:error (ex-data e)))
        default
        (throw e)))))

(defn- changed
  "Applies an update and returns `[old new]`; see `quorate.impl.data.change/change`."
  [cache ^Source source f check timeout-ms]
  (let [made (pipeline/change! cache source f check timeout-ms)]
    (if (= :whole made)
      (mapv #(view/plain (.-view source) %)
            (transaction/transact! cache #(transaction/change! (transaction/running-here) source f check) true nil
                                   timeout-ms))
      made)))

(defn- added [^Cache cache ^Source source n timeout-ms]
  (cache/then source
              (change/send! (.-rt cache) :add [] [(change/addition (.-view source) n)] timeout-ms)
              (fn [outcome] (:value (first (:results outcome))))))

(def ^:private ^:const deletes-max "Maximum deletions per command." 10000)

(defn- deleted [^Cache cache ^Source source timeout-ms]
  (let [view    (.-view source)
        delete! (fn [entries]
                  (cache/then source
                              (change/send! (.-rt cache) :delete []
                                            (change/writes view nil (zipmap entries (repeat nil))) timeout-ms)
                              (constantly true)))
        parts   (mapv delete! (partition-all deletes-max (keys (.-cells (cache/state source)))))]
    (reduce (fn [^Answer all ^Answer part] (.thenCombine all part ^BiFunction (reify BiFunction (apply [_ _ _] true))))
            (doto (Answer.) (.complete true))
            parts)))

(defn- replace-watch!
  "Sets `k` in the atom `watched` to `added`, `[f watch]` or nil, and stops the previous watch."
  [cache source watched k added]
  (let [[before _] (swap-vals! watched (fn [all] (if added (assoc all k added) (dissoc all k))))]
    (when-let [[_ w] (get before k)]
      (watches/stop! cache source w))))

(defprotocol-once Structure
  "The operations that quorate.data needs from a reference."
  (change! [_ f] "Applies `f` and returns `[old new]`; see `quorate.impl.data.change/change`.")
  (send! [_ f] "Applies `f` to the value asynchronously. Returns a CompletableFuture of the result.")
  (add! [_ n] "Adds `n`. Returns a CompletableFuture of the sum, or nil in a transaction.")
  (inside [_] "Returns `[cache source timeout-ms]`.")
  (await! [_] "Waits until the watches have processed all committed changes.")
  (delete! [_] "Deletes all locally known entries. Returns a CompletableFuture of true."))

;; `validator`, `metadata` and `watched` are plain atoms; `watched` maps keys to `[f watch]`.
(deftype-once Ref [^Cache cache ^Source source timeout-ms validator metadata watched sent]
  Structure
  (change! [_ f]
    (io!
      (let [check (fn [value] (validate @validator value))]
        (if-let [t (transaction/running-here)]
          (transaction/change! t source f check)
          (changed cache source f check timeout-ms)))))
  (send! [this f]
    (transaction/check-outside "d/send")
    (io!
      (sends/send! sent f
                   (fn [f] (change! this f))
                   (fn [value] (validate @validator (view/plain (.-view source) value)))
                   (fn [value] (view/plain (.-view source) value)))))
  (add! [this n]
    (io!
      (let [t (transaction/running-here)]
        (when (view/prefix? (.-view source))
          (throw (errors/error :raft/invalid "d/add! works on atoms, not on maps or sets; use swap!.")))
        (when-not (int? n)
          (throw (errors/error :raft/invalid (str "d/add! takes a 64-bit integer, not " (pr-str n) "; use swap!."))))
        (cond
          t
          (do (transaction/add! t source n (fn [value] (validate @validator value)))
              nil)
          ;; The store's atomic addition supports neither validators nor expiry.
          (or @validator (view/expiry (.-view source)))
          (send! this (fn [value] ((change/adding n) (constantly value))))

          :else
          (added cache source n timeout-ms)))))
  (inside [_] [cache source timeout-ms])
  (await! [_]
    (transaction/check-outside "d/await")
    @(subscription/barrier! cache source timeout-ms)
    (.join (cache/ready source))
    (doseq [[_ w] (vals @watched)]
      (watches/await! cache w)))
  (delete! [_]
    (transaction/check-outside "d/delete!")
    (deleted cache source timeout-ms))

  IAtom2
  (swap [this f] (nth (change! this (fn [read-value] (f (read-value)))) 1))
  (swap [this f a] (nth (change! this (fn [read-value] (f (read-value) a))) 1))
  (swap [this f a b] (nth (change! this (fn [read-value] (f (read-value) a b))) 1))
  (swap [this f a b more] (nth (change! this (fn [read-value] (apply f (read-value) a b more))) 1))
  (swapVals [this f] (change! this (fn [read-value] (f (read-value)))))
  (swapVals [this f a] (change! this (fn [read-value] (f (read-value) a))))
  (swapVals [this f a b] (change! this (fn [read-value] (f (read-value) a b))))
  (swapVals [this f a b more] (change! this (fn [read-value] (apply f (read-value) a b more))))
  (reset [this value]
    (change! this (fn [_] value))
    value)
  (resetVals [this value]
    (change! this (fn [read-value] (read-value) value)))
  (compareAndSet [this old new]
    (let [set? (volatile! false)]
      (change! this (fn [read-value]
                      (if (vreset! set? (= old (read-value)))
                        new
                        change/same)))
      @set?))

  IRef
  (deref [_]
    (if-let [t (transaction/running-here)]
      (transaction/value t source)
      (cache/value (cache/state source))))
  (setValidator [this f]
    (validate f @this)
    (reset! validator f)
    (replace-watch! cache source watched ::validator
                    (when f
                      [nil (watches/start! cache source :validator nil (fn [_ new] (validate f new)))])))
  (getValidator [_] @validator)
  (getWatches [_] (update-vals (dissoc @watched ::validator) first))
  (addWatch [this k f]
    (replace-watch! cache source watched k [f (watches/start! cache source :watch k (fn [old new] (f k this old new)))])
    this)
  (removeWatch [this k]
    (replace-watch! cache source watched k nil)
    this)

  IBlockingDeref
  (deref [_ ms default]
    (transaction/check-outside "deref with a timeout")
    (fresh-value cache source ms default))

  IReference
  (meta [_] @metadata)
  (alterMeta [_ f args] (swap! metadata #(apply f % args)))
  (resetMeta [_ m] (reset! metadata m))

  Closeable
  (close [_]
    (run! #(replace-watch! cache source watched % nil) (keys @watched))))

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
                   (change/send! (.-rt cache) :init
                                 (change/guards view {view/only nil})
                                 (change/writes view (.-encode cache) {view/only (NewCell. init)})
                                 timeout-ms)
                   identity))))

(defn ref-to
  "Opens a reference to the structure `k`; see `quorate.impl.data.view/view`. `:init` is an atom's initial value."
  ^Ref [rt kind k {:keys [sorted? expiry validator meta timeout-ms init] :as opts}]
  (let [cache  (cache/of rt)
        source (subscription/open! cache kind k {:sorted? (boolean sorted?), :expiry expiry} (pipeline/pipeline)
                                   timeout-ms)
        r      (Ref. cache source timeout-ms (atom nil) (atom meta) (atom {}) (sends/sends rt))]
    (when (contains? opts :init)
      (validate validator init)
      (initialize! cache source init timeout-ms))
    (when validator
      (.setValidator r validator))
    r))
