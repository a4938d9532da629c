(ns quorate.impl.data.view
  "Maps store entries to the value a user sees: one key for an atom, all keys under a prefix for a map or set.

  *Cells* are the cached entries, a persistent map from entry name to Cell. An atom has a single entry, [[only]]."
  (:require [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.keys :as keys]
            [quorate.impl.codec.kv-op :as kv-op]
            [quorate.impl.reloadable :refer [defprotocol-once deftype-once]])
  (:import (clojure.lang ExceptionInfo IPersistentMap)
           (java.io Serializable)
           (java.nio ByteBuffer)
           (java.util Arrays Comparator)
           (quorate.impl.data Cell EntryMap EntrySet LazyEntry NewCell Notes)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def only "The name of an atom's entry." :value)

(defprotocol-once View
  (location [_] "The structure's encoded key or key prefix.")
  (prefix? [_] "True if [[location]] is a prefix.")
  (expiry [_] "How written entries expire: see `quorate.impl.codec.write-options/expiry`.")
  (family [_] "A value that is equal for all views that may share keys: a map, a set and atoms under one name.")
  (element [_ entry] "The name of `entry` within the [[family]].")
  (entry-name [_ key-bytes] "The entry name for an encoded key, or [[no-entry]].")
  (key-bytes [_ entry] "The encoded key for an entry name. Throws ex-info `:raft/unreadable`.")
  (no-cells [_] "The cells of an empty structure.")
  (render [_ cells] "The value of `cells`, for `rendered-value`.")
  (tracked [_ cells notes] "Like [[render]], recording reads in `notes`.")
  (changes [_ cells notes value]
    "A map from the entries changed by `value` to their new cells, with nil for a deletion. `value` may derive from
    [[tracked]]. Throws ex-info `:raft/invalid` if it has the wrong type.")
  (plain [_ value] "Strips read tracking from `value`."))

(def no-entry "Returned by [[entry-name]] for a key outside the structure." ::none)

(defn rendered-value
  "Unwraps a result of [[render]], decoding an atom's value. If that fails, throws or returns `(otherwise failure)`."
  ([x]
   (if (instance? Cell x) (.value ^Cell x) x))
  ([x otherwise]
   (if (instance? Cell x) (.valueOr ^Cell x otherwise) x)))

(defn replaced-value
  "Like [[rendered-value]], but nil if it is undecodable, so that watches see the change that repairs an atom."
  [x]
  (rendered-value x (constantly nil)))

(deftype-once AtomView [encoded expiry family element]
  View
  (family [_] family)
  (element [_ _] element)
  (location [_] encoded)
  (prefix? [_] false)
  (expiry [_] expiry)
  (entry-name [_ _] only)
  (key-bytes [_ _] encoded)
  (no-cells [_] {})
  (render [_ cells] (get cells only))
  (tracked [_ cells notes]
    (let [cell (get cells only)]
      (.entry ^Notes notes only cell)
      cell))
  (changes [_ _ _ value] {only (NewCell. value)})
  (plain [_ value] value))

;; ------------------------------------------------------------------------------------------------ maps and sets

(defn- byte-array-in? [k]
  (or (bytes? k)
      (and (sequential? k) (boolean (some byte-array-in? k)))))

(defn- element-name
  "Decodes the single key element after `prefix`, or returns [[no-entry]]."
  [^bytes prefix key-bytes]
  (let [found (keys/decode-last key-bytes (alength prefix) no-entry)]
    (if (byte-array-in? found)
      no-entry
      found)))

(defn- element-key ^bytes [structure entry]
  (when (byte-array-in? entry)
    (throw (errors/error :raft/unreadable
                         "Keys of maps and sets cannot be byte arrays, which compare by identity; use quorate.kv.")))
  (keys/encode kv-op/typed-space (conj structure entry)))

;; Compares keys as the store does. A sorted value is serialized with it, and Clojure does not deserialize functions.
(deftype-once KeyOrder []
  Serializable
  Comparator
  (compare [_ a b]
    (if (and (instance? Long a) (instance? Long b))
      (Long/compare (.longValue ^Long a) (.longValue ^Long b))
      (Arrays/compareUnsigned ^bytes (keys/encode 0 a) ^bytes (keys/encode 0 b)))))

(def ^:private by-key (KeyOrder.))

(defn- empty-cells [sorted?]
  (if sorted?
    (sorted-map-by by-key)
    {}))

(defn- unchanged?
  "True if the map entry `entry` has the value of `cell`. One that was only carried over is not decoded."
  [^Cell cell entry]
  (or (and (instance? LazyEntry entry) (.isOf ^LazyEntry entry cell))
      (.holds cell (val entry))))

(defn- diff
  "The changes that turn `cells` into the map `value`."
  [cells ^Notes notes value]
  (.whole notes)
  (persistent!
   (reduce (fn [found entry]
             (let [k (EntryMap/canonical (key entry))]
               (if (some-> (get cells k) (unchanged? entry))
                 (dissoc! found k)
                 (assoc! found k (NewCell. (val entry))))))
           (reduce-kv (fn [found k _] (assoc! found k nil)) (transient {}) cells)
           value)))

(defn all-entries
  "The changes that write every entry of the map or set `value`."
  [value]
  (reduce-kv (fn [found k v] (assoc found (EntryMap/canonical k) (NewCell. v)))
             {} (if (set? value) (zipmap value (repeat true)) value)))

(defn valid-entry?
  "False if `entry` cannot be a key, and therefore never exists."
  [view entry]
  (try
    (some? (key-bytes view entry))
    (catch ExceptionInfo e
      (if (= :raft/unreadable (:error (ex-data e)))
        false
        (throw e)))))

(defn- tracked-changes
  "The changes that `entries` has recorded, except removals of keys that cannot exist."
  [view cells ^EntryMap entries]
  (reduce-kv (fn [found k cell] (if (or cell (contains? cells k) (valid-entry? view k)) found (dissoc found k)))
             (.changes entries) (.changes entries)))

(defn- refuse! [what value]
  (throw (errors/error :raft/invalid
                       (str "The value of a " what " must be a " what ", not "
                            (binding [*print-length* 8, *print-level* 3] (pr-str value)) "."))))

(deftype-once MapView [structure prefix sorted? expiry]
  View
  (family [_] (ByteBuffer/wrap prefix))
  (element [_ entry] entry)
  (location [_] prefix)
  (prefix? [_] true)
  (expiry [_] expiry)
  (entry-name [_ key-bytes] (element-name prefix key-bytes))
  (key-bytes [_ entry] (element-key structure entry))
  (no-cells [_] (empty-cells sorted?))
  (render [_ cells] (EntryMap/of cells nil))
  (tracked [_ cells notes] (EntryMap/of cells notes))
  (changes [this cells notes value]
    (cond
      (and (instance? EntryMap value) (.isFrom ^EntryMap value notes)) (tracked-changes this cells value)
      (map? value) (diff cells notes value)
      :else        (refuse! "map" value)))
  (plain [_ value]
    (if (instance? EntryMap value)
      (.plain ^EntryMap value)
      value)))

(deftype-once SetView [structure prefix sorted? expiry]
  View
  (family [_] (ByteBuffer/wrap prefix))
  (element [_ entry] entry)
  (location [_] prefix)
  (prefix? [_] true)
  (expiry [_] expiry)
  (entry-name [_ key-bytes] (element-name prefix key-bytes))
  (key-bytes [_ entry] (element-key structure entry))
  (no-cells [_] (empty-cells sorted?))
  (render [_ cells] (EntrySet/of (EntryMap/of cells nil)))
  (tracked [_ cells notes] (EntrySet/of (EntryMap/of cells notes)))
  (changes [this cells notes value]
    (cond
      (and (instance? EntrySet value) (.isFrom (.entries ^EntrySet value) notes))
      (tracked-changes this cells (.entries ^EntrySet value))

      (set? value) (diff cells notes (zipmap value (repeat true)))
      :else        (refuse! "set" value)))
  (plain [_ value]
    (if (instance? EntrySet value)
      (.plain ^EntrySet value)
      value)))

(defn path
  "The vector that the keys of the map or set named `k` begin with."
  [k]
  (if (sequential? k) (vec k) [k]))

(defn- atom-view [k expiry]
  (let [encoded (keys/encode kv-op/typed-space k)
        k       (EntryMap/canonical k)]
    (if (and (vector? k) (seq k) (not (byte-array-in? (peek k))))
      (AtomView. encoded expiry (ByteBuffer/wrap (keys/encode-prefix kv-op/typed-space (pop k))) (peek k))
      (AtomView. encoded expiry (ByteBuffer/wrap encoded) only))))

(defn view
  "A view of `kind` (:atom, :map or :set) at the key `k`. For maps and sets, a scalar `k` is wrapped in a vector.
  Options are `:sorted?` and `:expiry`. Throws ex-info `:raft/unreadable` if `k` is not a valid key."
  [kind k {:keys [sorted? expiry]}]
  (if (= :atom kind)
    (atom-view k expiry)
    (let [structure (path k)
          prefix    (keys/encode-prefix kv-op/typed-space structure)]
      (case kind
        :map (MapView. structure prefix sorted? expiry)
        :set (SetView. structure prefix sorted? expiry)))))

(defn with-changes
  "Applies a result of [[changes]] to `cells`."
  [cells changes]
  (reduce-kv (fn [^IPersistentMap cells k cell]
               (if cell
                 (assoc cells k cell)
                 (dissoc cells k)))
             cells changes))
