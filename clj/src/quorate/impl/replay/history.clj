(ns quorate.impl.replay.history
  "Reads applied entries from the log of a running or stopped node. Each page carries a continuation token, so the
  engine keeps no state between pages.

  A *source* is `{:using (fn [f] ..) :config map}`, where `:using` calls `f` with an engine handle."
  (:require [quorate.impl.codec :as codec]
            [quorate.impl.codec.abi :as abi]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.engine :as engine]
            [quorate.impl.machine :as machine]
            [quorate.impl.machine.archive :as archive]
            [quorate.impl.replay.versions :as versions])
  (:import (clojure.lang IReduceInit)
           (java.io File)
           (java.nio ByteBuffer)
           (java.nio.charset StandardCharsets)
           (quorate.impl Span)
           (quorate.impl.codec.records Entry)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(defn- of-node
  "The source for the runtime `rt`."
  [{:keys [handle config]}]
  {:using (fn [f] (f handle)), :config config})

(defn- of-directory
  "The source for a stopped node's directory. `config` supplies its `:reducer`, `:initial-state` and `:readers` as
  needed."
  [dir config]
  {:using (partial archive/using dir), :config config})

(defn source
  "The source for a running node, or for a stopped node's directory and its `config`."
  [node config]
  (if-let [rt (:quorate.raft/runtime node)]
    (if (seq config)
      (throw (errors/error :raft/invalid (str "A running node already has its " (first (keys config))
                                              "; pass it only with a stopped node's directory.")))
      (of-node rt))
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

(defn- entry ^Entry [^bytes payload ^ByteBuffer in]
  (let [index       (.getLong in)
        term        (.getLong in)
        time-ms     (.getLong in)
        seed        (.getLong in)
        node        (.getLong in)
        incarnation (.getLong in)
        number      (.getLong in)
        size        (.getInt in)
        from        (.position in)]
    (.position in (+ from size))
    (Entry. index term time-ms seed false node incarnation number (Span. payload from (+ from size)))))

(defn- version!
  "The next machine version in `in`. The engine leaves versions out where they are all 0."
  [^ByteBuffer in]
  (if (.hasRemaining in) (long (.getInt in)) 0))

(defn- page!
  "Reads a page of `:entries`, with a continuation `:state` unless it is the last. See
  `native/engine/src/node/apply/history.rs` for the format. Each is `[entry machine-version]`."
  [handle from to state]
  (let [request (-> (wire/sink) (wire/u64! from) (wire/u64! to) (wire/blob! state) wire/built)
        payload (engine/control handle abi/op-history request)
        in      (wire/buffer payload)
        state   (wire/take-blob in)
        found   (vec (repeatedly (.getInt in) (fn [] (entry payload in))))]
    {:state   (when (pos? (alength state)) state)
     :entries (mapv (fn [e] [e (version! in)]) found)}))

(def ^:private ^:const attempts-max "Attempts to read the first page before reporting compaction." 3)

(defn- first-page!
  "Reads the first page, retrying if the log is compacted concurrently. That is safe because nothing has been returned
  yet."
  [handle from to]
  (loop [attempts 1]
    (or (try
          (page! handle from to (byte-array 0))
          (catch clojure.lang.ExceptionInfo e
            (when-not (and (= :raft/compacted (:error (ex-data e))) (< attempts attempts-max))
              (throw e))))
        (recur (inc attempts)))))

(defn- reduce-pages [handle from to f init]
  (loop [acc init, state nil]
    (let [{:keys [state entries]} (if state (page! handle from to state) (first-page! handle from to))
          ;; A reduced value must also end the outer loop.
          acc (reduce (fn [acc e] (let [acc (f acc e)] (if (reduced? acc) (reduced acc) acc))) acc entries)]
      (cond
        (reduced? acc) @acc
        state          (recur acc state)
        :else          acc))))

(defn entries
  "A reducible of `[entry machine-version]` from `from` to `to` inclusive; nil means unbounded. Reducing it throws
  ex-info `:raft/compacted` if `from` is no longer in the log."
  ^IReduceInit [{:keys [using]} from to]
  (reify IReduceInit
    (reduce [_ f init]
      (if (and from to (> (long from) (long to)))
        init
        (using (fn [handle] (reduce-pages handle (or from 0) (or to Long/MAX_VALUE) f init)))))))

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

(defn- state-before!
  "Writes the newest snapshot state at or before `index` to `file`. Returns its `:index` and `:version`, or nil
  if there is none."
  [handle index ^File file]
  (let [path   (.getBytes (.getAbsolutePath file) StandardCharsets/UTF_8)
        answer (engine/control handle abi/op-state-before
                               (-> (wire/sink) (wire/u64! index) (wire/raw! path) wire/built))]
    (when (pos? (alength answer))
      (let [in    (wire/buffer answer)
            index (.getLong in)]
        {:index index, :version (version! in)}))))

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
        (let [found (:index (state-before! handle (if oldest (dec (long oldest)) Long/MAX_VALUE) file))]
          (if (and found (<= (max 1 least) (long found)))
            (recur found)
            oldest))))))

(defn- newest-snapshot
  "The index of the newest snapshot, or 0."
  ^long [{:keys [using]}]
  (long (:index (with-temporary (fn [file] (using #(state-before! % Long/MAX_VALUE file)))) 0)))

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
                (= 0 before)  0
                :else         (or (using #(oldest-snapshot % (long before))) 0)))))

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
        m       (machine/reducer-machine "history" reducer initial-state (codec/machine-types config) (fn [_ _])
                                         (:migrate config))
        base    (with-temporary (fn [file]
                                  (when-let [{base :index, :keys [version]} (using #(state-before! % index file))]
                                    (versions/assume! m config version)
                                    (machine/replace! m (str file) base)
                                    base)))
        reached (apply-from! m source (or base 0) index)]
    (when (< reached (long index))
      (throw (errors/error :raft/invalid (str "There is no entry " index " yet; the last one is " reached ".")
                           {:index index, :last reached})))
    m))

(defn state-at
  "See `quorate.raft/state-at`, which has checked `index` and the keys of `opts`."
  [node index opts]
  (machine/current (machine-at (source node opts) index)))
