(ns quorate.impl.replay.history
  "Reads applied entries from the log of a running or stopped node.

  A *source* is `{:using (fn [f] ..) :config map}`, where `:using` calls `f` with an engine handle. With
  `:initial-state?`, the caller vouches that the cluster began with the one in `:config`."
  (:require [quorate.impl.codec :as codec]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.machine :as machine]
            [quorate.impl.machine.archive :as archive]
            [quorate.impl.machine.past :as past]
            [quorate.impl.replay.versions :as versions]
            [quorate.impl.threads.runner :as runner])
  (:import (clojure.lang IReduceInit)
           (java.io File)
           (java.util.concurrent.atomic AtomicLong)
           (quorate.impl Span)
           (quorate.impl.codec.records Entry)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(defn- of-node
  "The source for the runtime `rt`."
  [{:keys [handle config]} given]
  {:using (fn [f] (f handle)), :config (merge config given), :initial-state? (contains? given :initial-state)})

(defn- of-directory
  "The source for a stopped node's directory. `config` supplies its `:reducer`, `:initial-state` and `:readers` as
  needed."
  [dir config]
  {:using (partial archive/using dir), :config config, :initial-state? (contains? config :initial-state)})

(defn source
  "The source for a running node, or for a stopped node's directory and its `config`."
  [node config]
  (if-let [rt (:quorate.raft/runtime node)]
    (if-let [k (first (keys (dissoc config :initial-state)))]
      (throw (errors/error :raft/invalid (str "A running node already has its " k
                                              "; pass it only with a stopped node's directory.")))
      (of-node rt config))
    (if (or (string? node) (instance? File node))
      (of-directory node config)
      (throw (errors/error :raft/invalid "Expected a node or the path of a stopped node's data directory.")))))

(defn check-range
  "Throws ex-info `:raft/invalid` unless `from` and `to` are indexes or nil."
  [from to]
  (doseq [[k x] {:from from, :to to}]
    (when-not (or (nil? x) (pos-int? x))
      (throw (errors/error :raft/invalid (str k " must be an index (a positive integer), not " (pr-str x) ".")
                           {:key k})))))

;; ------------------------------------------------------------------------------------------------------- entries

(defn entries
  "A reducible of `[entry machine-version]` from `from` to `to` inclusive; nil means unbounded. Reducing it throws
  ex-info `:raft/compacted` if `from` is no longer in the log."
  ^IReduceInit [{:keys [using]} from to]
  (reify IReduceInit
    (reduce [_ f init]
      (if (and from to (> (long from) (long to)))
        init
        (using (fn [handle] (past/reduce-entries handle (or from 0) (or to Long/MAX_VALUE) f init)))))))

(defn shown
  "The public form of an entry. For a key-value store, `:entry` is the encoded transaction."
  [types kv? [^Entry e version]]
  (let [^Span body (.-body e)]
    (cond-> {:index   (.-index e)
             :term    (.-term e)
             :time-ms (.-time_ms e)
             :id      (machine/id-text (.-node e) (.-incarnation e) (.-sequence e))
             :entry   (if kv?
                        (java.util.Arrays/copyOfRange ^bytes (.bytes body) (.from body) (.to body))
                        (codec/decode-span types body))}
      (pos? (long version)) (assoc :machine-version version))))

(defn- shown-entries
  "A reducible of the [[shown]] form of `entries`. Not an eduction, which printers would try to traverse as a seq."
  [types kv? entries]
  (reify IReduceInit
    (reduce [_ f init]
      (reduce #(f %1 (shown types kv? %2)) init entries))))

(defn listed
  "See `quorate.raft/history`, which has checked the keys of `opts`."
  [node {:keys [from to] :as opts}]
  (let [{:keys [config] :as source} (source node (dissoc opts :from :to))
        types (codec/types config)]
    (check-range from to)
    (shown-entries types (= :kv (:machine config)) (entries source from to))))

;; -------------------------------------------------------------------------------------------------------- states

(defn- with-temporary [f]
  (let [file (File/createTempFile "quorate" ".state")]
    (try
      (f file)
      (finally
        (.delete file)))))

(defn- oldest-snapshot
  "The index of the oldest snapshot at or after `least`, or nil."
  [handle ^long least]
  (with-temporary
    (fn [file]
      (loop [oldest nil]
        (let [found (:index (past/state-before! handle (if oldest (dec (long oldest)) Long/MAX_VALUE) file))]
          (if (and found (<= (max 1 least) (long found)))
            (recur found)
            oldest))))))

(defn- newest-snapshot
  "The index of the newest snapshot, or 0."
  ^long [{:keys [using]}]
  (long (:index (with-temporary (fn [file] (using #(past/state-before! % Long/MAX_VALUE file)))) 0)))

(defn- lacks-initial-state?
  "True if the cluster began before it had a machine version, so that no snapshot has its initial state. That of today's
  code may be another."
  [{:keys [using initial-state?]}]
  (with-temporary
    (fn [file]
      (and (not initial-state?)
           (nil? (using #(past/state-before! % 0 file)))
           (some? (using #(past/state-before! % Long/MAX_VALUE file)))))))

(defn last-state
  "The highest index for which [[machine-at]] works. The log may have no entry after the newest snapshot."
  ^long [source]
  (long (or (reduce (fn [_ [^Entry e]] (.-index e)) nil (entries source nil nil))
            (newest-snapshot source))))

(defn first-state
  "The lowest index for which [[machine-at]] works. The log may go back further, since older snapshots retain only
  metadata."
  ^long [{:keys [using] :as source}]
  (let [before (reduce (fn [_ [^Entry e]] (reduced (dec (.-index e)))) nil (entries source nil nil))]
    (long (cond (nil? before) (newest-snapshot source)
                (and (= 0 before) (not (lacks-initial-state? source))) 0
                :else (or (using #(oldest-snapshot % (long before))) 0)))))

(defn- check-initial-state [source index]
  (when (and (lacks-initial-state? source) (zero? (first-state (assoc source :initial-state? true))))
    (throw (errors/error :raft/compacted
                         (str "Entry " index " precedes this server's oldest snapshot, and the cluster has not stored"
                              " the state that it began with. Pass that as :initial-state.")
                         {:index index}))))

(defn- apply-from!
  "Applies the entries after `base`, up to `index`, to the machine `m`. Returns the last index applied."
  ^long [m {:keys [config] :as source} base index]
  (try
    (long (reduce (fn [_ [^Entry e version]]
                    (versions/prepare! m config (.-index e) version)
                    (machine/step! m e)
                    (.-index e))
                  base
                  (entries source (inc (long base)) index)))
    (catch clojure.lang.ExceptionInfo e
      (throw (if (= :raft/compacted (:error (ex-data e)))
               (errors/error :raft/compacted
                             (str
                              "This server no longer has the snapshot and log needed to rebuild the state after entry "
                              index
                              ". To keep more, set :keep-history.")
                             {:index index} e)
               e)))))

(defn- check-reducer [{:keys [reducer]}]
  (when-not reducer
    (throw (errors/error :raft/invalid
                         (str "Past states require a :reducer. "
                              "For a stopped node's directory, pass its :reducer as an option.")))))

(defn machine-at
  "A state machine holding the state after entry `index`, or the initial state for 0. Throws ex-info `:raft/invalid` if
  there is no reducer or no such entry, and `:raft/compacted` if the log no longer reaches the preceding snapshot."
  [{:keys [using config] :as source} index]
  (check-reducer config)
  (let [{:keys [reducer initial-state]} config
        ;; An error of this JVM says nothing about what the entry did.
        types   (assoc (codec/machine-types config) :strict-from (AtomicLong. 0))
        m       (machine/reducer-machine "history" reducer initial-state types (fn [_ _]) (:migrate config))
        base    (with-temporary (fn [file]
                                  (when-let [{base :index, :keys [version]} (using #(past/state-before! % index file))]
                                    (versions/assume! m config version)
                                    (machine/replace! m (str file) base)
                                    base)))
        _       (when-not base (check-initial-state source index))
        reached (runner/on-stack "quorate-history" runner/deep-stack-bytes #(apply-from! m source (or base 0) index))]
    (when (< (long reached) (long index))
      (throw (errors/error :raft/invalid (str "There is no entry " index " yet; the last one is " reached ".")
                           {:index index, :last reached})))
    m))

(defn state-at
  "See `quorate.raft/state-at`, which has checked `index` and the keys of `opts`."
  [node index opts]
  (machine/current (machine-at (source node opts) index)))
