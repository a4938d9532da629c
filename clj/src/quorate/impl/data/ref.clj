(ns quorate.impl.data.ref
  "The object that a program holds: it has the interfaces of Clojure's own atom, so that the functions of clojure.core work with it."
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
           (quorate.impl.data.cache Picture Source State)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

;; --------------------------------------------------------------------------------------------------- what it does

(defn- validate
  "Throws an IllegalStateException if `validator`, a function or nil, refuses `value`; like Clojure's own references."
  [validator value]
  (when validator
    (when-not (try
                (validator value)
                (catch RuntimeException e (throw e))
                (catch Exception e (throw (IllegalStateException. "Invalid reference state" e))))
      (throw (IllegalStateException. "Invalid reference state")))))

(defn- fresh-value
  "The value of `source` that the cluster has now, or `default` if that is not known after `ms`."
  [^Picture p source ms default]
  (try
    (deref (cache/then source (subscription/barrier! p source (max 1 (long ms)))
                         (fn [_] (cache/value (cache/state source))))
           ms default)
    (catch clojure.lang.ExceptionInfo e
      (if (contains? #{:raft/unavailable :raft/command-timeout} (:error (ex-data e)))
        default
        (throw e)))))

(defn- changed
  "`[old new]` after the change by `f` and `check`, see `quorate.impl.data.change/change`."
  [p ^Source source f check timeout-ms]
  (let [made (pipeline/change! p source f check timeout-ms)]
    (if (= :whole made)
      (mapv #(view/plain (.-view source) %)
            (transaction/transact! p #(transaction/change! (transaction/running-here) source f check) true nil timeout-ms))
      made)))

(defn- added [^Picture p ^Source source n timeout-ms]
  (cache/then source
                (change/send! (.-rt p) :add [] [(change/addition (.-view source) n)] timeout-ms)
                (fn [outcome] (:value (first (:results outcome))))))

(def ^:private ^:const deletes-max "Entries that one command deletes." 10000)

(defn- deleted [^Picture p ^Source source timeout-ms]
  (let [view    (.-view source)
        delete! (fn [entries]
                  (cache/then source
                                (change/send! (.-rt p) :delete [] (change/writes view nil (zipmap entries (repeat nil))) timeout-ms)
                                (constantly true)))
        parts   (mapv delete! (partition-all deletes-max (keys (.-cells (cache/state source)))))]
    (reduce (fn [^Answer all ^Answer part] (.thenCombine all part ^BiFunction (reify BiFunction (apply [_ _ _] true))))
            (doto (Answer.) (.complete true))
            parts)))

(defn- replace-watch!
  "Puts `added`, `[f watch]` or nil, under `k` into the atom `watched`, and ends the watch that was there."
  [p source watched k added]
  (let [[before _] (swap-vals! watched (fn [all] (if added (assoc all k added) (dissoc all k))))]
    (when-let [[_ w] (get before k)]
      (watches/stop! p source w))))

(defprotocol-once Structure
  "What the functions of quorate.data need of a reference."
  (change! [_ f] "`[old new]` after the change by `(f look)`, see `quorate.impl.data.change/change`.")
  (send! [_ f] "A CompletableFuture of the value after the change by `f`, a function of the value before it.")
  (add! [_ n] "A CompletableFuture of the number after the addition of `n`; nil in a transaction.")
  (inside [_] "`[picture source timeout-ms]`")
  (await! [_] "Waits until the watches have seen what the cluster knows now.")
  (delete! [_] "A CompletableFuture of true when the entries that this process knows are deleted."))

;; `validator`, `metadata` and `watched` are Clojure's atoms; `watched` maps keys to `[f watch]`.
(deftype-once Ref [^Picture p ^Source source timeout-ms validator metadata watched sent]
  Structure
  (change! [_ f]
    (io!
      (let [check (fn [value] (validate @validator value))]
        (if-let [t (transaction/running-here)]
          (transaction/change! t source f check)
          (changed p source f check timeout-ms)))))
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
          (throw (errors/error :raft/invalid "d/add! adds to the number in an atom, not to a map or set; use swap!.")))
        (when-not (int? n)
          (throw (errors/error :raft/invalid (str "d/add! adds whole numbers of 64 bits, not " (pr-str n) "; use swap!."))))
        (cond
          t
          (do (transaction/add! t source n (fn [value] (validate @validator value)))
              nil)
          ;; The store knows no validators, and what it adds to does not end by itself.
          (or @validator (view/life (.-view source)))
          (send! this (fn [value] ((change/adding n) (constantly value))))

          :else
          (added p source n timeout-ms)))))
  (inside [_] [p source timeout-ms])
  (await! [_]
    (transaction/check-outside "d/await")
    @(subscription/barrier! p source timeout-ms)
    (.join (cache/ready source))
    (doseq [[_ w] (vals @watched)]
      (watches/await! p w)))
  (delete! [_]
    (transaction/check-outside "d/delete!")
    (deleted p source timeout-ms))

  IAtom2
  (swap [this f] (nth (change! this (fn [look] (f (look)))) 1))
  (swap [this f a] (nth (change! this (fn [look] (f (look) a))) 1))
  (swap [this f a b] (nth (change! this (fn [look] (f (look) a b))) 1))
  (swap [this f a b more] (nth (change! this (fn [look] (apply f (look) a b more))) 1))
  (swapVals [this f] (change! this (fn [look] (f (look)))))
  (swapVals [this f a] (change! this (fn [look] (f (look) a))))
  (swapVals [this f a b] (change! this (fn [look] (f (look) a b))))
  (swapVals [this f a b more] (change! this (fn [look] (apply f (look) a b more))))
  (reset [this value]
    (change! this (fn [_] value))
    value)
  (resetVals [this value]
    (change! this (fn [look] (look) value)))
  (compareAndSet [this old new]
    (let [set? (volatile! false)]
      (change! this (fn [look]
                      (if (vreset! set? (= old (look)))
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
    (replace-watch! p source watched ::validator
                    (when f
                      [nil (watches/start! p source :validator nil (fn [_ new] (validate f new)))])))
  (getValidator [_] @validator)
  (getWatches [_] (update-vals (dissoc @watched ::validator) first))
  (addWatch [this k f]
    (replace-watch! p source watched k [f (watches/start! p source :watch k (fn [old new] (f k this old new)))])
    this)
  (removeWatch [this k]
    (replace-watch! p source watched k nil)
    this)

  IBlockingDeref
  (deref [_ ms default]
    (transaction/check-outside "deref with a timeout")
    (fresh-value p source ms default))

  IReference
  (meta [_] @metadata)
  (alterMeta [_ f args] (swap! metadata #(apply f % args)))
  (resetMeta [_ m] (reset! metadata m))

  Closeable
  (close [_]
    (run! #(replace-watch! p source watched % nil) (keys @watched))))

(defn structure?
  "Whether `x` is a reference to a structure of the store."
  [x]
  (instance? Ref x))

(defn- begin-with!
  "Writes the first value of an atom, unless it has one."
  [^Picture p ^Source source init timeout-ms]
  (let [view (.-view source)]
    (when (empty? (.-cells (cache/state source)))
      @(cache/then source
                     (change/send! (.-rt p) :init
                                   (change/guards view {view/only nil})
                                   (change/writes view (.-encode p) {view/only (NewCell. init)})
                                   timeout-ms)
                     identity))))

(defn ref-to
  "A reference to the structure `k` of the node `rt`, see `quorate.impl.data.view/view`. `opts` may have `:init`, the first value of an atom."
  ^Ref [rt kind k {:keys [sorted? life validator meta timeout-ms init] :as opts}]
  (let [p      (cache/of rt)
        source (subscription/open! p kind k {:sorted? (boolean sorted?), :life life} (pipeline/line) timeout-ms)
        r      (Ref. p source timeout-ms (atom nil) (atom meta) (atom {}) (sends/sends rt))]
    (when (contains? opts :init)
      (validate validator init)
      (begin-with! p source init timeout-ms))
    (when validator
      (.setValidator r validator))
    r))
