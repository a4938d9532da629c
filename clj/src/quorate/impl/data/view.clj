(ns quorate.impl.data.view
  "What the user sees of a structure's entries: an atom shows the value of one key, a map or a set all keys below its name.

  *Cells* are the entries as this process knows them, a persistent map from the entry's name in the structure to a Cell. An atom has one
  entry, [[only]]."
  (:require [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.keys :as keys]
            [quorate.impl.codec.kv-op :as kv-op]
            [quorate.impl.reloadable :refer [defprotocol-once deftype-once]])
  (:import (clojure.lang IPersistentMap)
           (java.util Arrays Comparator)
           (quorate.impl.data Cell EntryMap EntrySet NewCell Notes)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def only "The name of an atom's entry." :value)

(defprotocol-once View
  (place [_] "The encoded key in the store, or the prefix of all keys.")
  (prefix? [_] "True if [[place]] is a prefix.")
  (life [_] "When written entries end by themselves: `{:ttl-ms n}`, `{:while-alive? true}`, or nil.")
  (entry-name [_ key-bytes] "The name of the entry with this encoded key; [[no-entry]] if that belongs to something else.")
  (key-bytes [_ entry] "The encoded key of the entry with this name. Throws ex-info `:raft/unreadable`.")
  (no-cells [_] "The cells of an empty structure.")
  (shown [_ cells] "The value of `cells`, for `shown-value`.")
  (look [_ cells notes] "The value of `cells`, which tells `notes` what is read of it.")
  (changes [_ cells notes value]
    "From the names of the entries that differ in the new `value` to their cells, nil for a removed one. `value` may come from [[look]].
    Throws ex-info `:raft/invalid` if the structure cannot have it.")
  (plain [_ value] "`value`, which may come from [[look]], without its notes."))

(def no-entry "What [[entry-name]] returns for a key that is none of the structure's." ::none)

(defn shown-value
  "The value of what [[shown]] returned. An atom's value is decoded here."
  [x]
  (if (instance? Cell x)
    (.value ^Cell x)
    x))

(deftype-once AtomView [encoded life]
  View
  (place [_] encoded)
  (prefix? [_] false)
  (life [_] life)
  (entry-name [_ _] only)
  (key-bytes [_ _] encoded)
  (no-cells [_] {})
  (shown [_ cells] (get cells only))
  (look [_ cells notes]
    (let [cell (get cells only)]
      (.entry ^Notes notes only cell)
      (shown-value cell)))
  (changes [_ _ _ value] {only (NewCell. value)})
  (plain [_ value] value))

;; ------------------------------------------------------------------------------------------------ maps and sets

(defn- byte-array-in? [k]
  (or (bytes? k)
      (and (sequential? k) (boolean (some byte-array-in? k)))))

(defn- element-name
  "The element that the encoded key has after `prefix`, if it is one."
  [^bytes prefix key-bytes]
  (let [found (keys/decode-last key-bytes (alength prefix) no-entry)]
    (if (byte-array-in? found)
      no-entry
      found)))

(defn- element-key ^bytes [structure entry]
  (when (byte-array-in? entry)
    (throw (errors/error :raft/unreadable "The keys of a map or set cannot be byte arrays, which are equal only to themselves; use quorate.kv.")))
  (keys/encode kv-op/typed-space (conj structure entry)))

(def ^:private by-key
  "Compares keys as the store does."
  (reify Comparator
    (compare [_ a b]
      (if (and (instance? Long a) (instance? Long b))
        (Long/compare (.longValue ^Long a) (.longValue ^Long b))
        (Arrays/compareUnsigned ^bytes (keys/encode 0 a) ^bytes (keys/encode 0 b))))))

(defn- empty-cells [sorted?]
  (if sorted?
    (sorted-map-by by-key)
    {}))

(defn- different
  "The changes that make `value`, a map, of `cells`."
  [cells ^Notes notes value]
  (.whole notes)
  (let [written (reduce-kv (fn [found k v]
                             (let [cell (get cells k)]
                               (if (and cell (= v (.value ^Cell cell)))
                                 found
                                 (assoc found k (NewCell. v)))))
                           {} value)]
    (reduce (fn [found k] (if (contains? value k) found (assoc found k nil)))
            written (clojure.core/keys cells))))

(defn- refuse! [what value]
  (throw (errors/error :raft/invalid
                       (str "The value of a " what " must be a " what ", not "
                            (binding [*print-length* 8, *print-level* 3] (pr-str value)) "."))))

(deftype-once MapView [structure prefix sorted? life]
  View
  (place [_] prefix)
  (prefix? [_] true)
  (life [_] life)
  (entry-name [_ key-bytes] (element-name prefix key-bytes))
  (key-bytes [_ entry] (element-key structure entry))
  (no-cells [_] (empty-cells sorted?))
  (shown [_ cells] (EntryMap/of cells nil))
  (look [_ cells notes] (EntryMap/of cells notes))
  (changes [_ cells notes value]
    (cond
      (and (instance? EntryMap value) (.isFrom ^EntryMap value notes)) (.changes ^EntryMap value)
      (map? value) (different cells notes value)
      :else        (refuse! "map" value)))
  (plain [_ value]
    (if (instance? EntryMap value)
      (.plain ^EntryMap value)
      value)))

(deftype-once SetView [structure prefix sorted? life]
  View
  (place [_] prefix)
  (prefix? [_] true)
  (life [_] life)
  (entry-name [_ key-bytes] (element-name prefix key-bytes))
  (key-bytes [_ entry] (element-key structure entry))
  (no-cells [_] (empty-cells sorted?))
  (shown [_ cells] (EntrySet/of (EntryMap/of cells nil)))
  (look [_ cells notes] (EntrySet/of (EntryMap/of cells notes)))
  (changes [_ cells notes value]
    (cond
      (and (instance? EntrySet value) (.isFrom (.entries ^EntrySet value) notes)) (.changes (.entries ^EntrySet value))
      (set? value) (different cells notes (zipmap value (repeat true)))
      :else        (refuse! "set" value)))
  (plain [_ value]
    (if (instance? EntrySet value)
      (.plain ^EntrySet value)
      value)))

(defn view
  "The view of `kind` :atom, :map or :set at `k`, a key of the store; for the latter two, what is no vector becomes one. `form` may have
  `:sorted?`, for the order of the store's keys, and `:life`, see [[life]]. Throws ex-info `:raft/unreadable` if `k` cannot be a key."
  [kind k {:keys [sorted? life]}]
  (if (= :atom kind)
    (AtomView. (keys/encode kv-op/typed-space k) life)
    (let [structure (if (sequential? k) (vec k) [k])
          prefix    (keys/encode-prefix kv-op/typed-space structure)]
      (case kind
        :map (MapView. structure prefix sorted? life)
        :set (SetView. structure prefix sorted? life)))))

(defn with-changes
  "`cells` after `changes`, see [[changes]]."
  [cells changes]
  (reduce-kv (fn [^IPersistentMap cells k cell]
               (if cell
                 (assoc cells k cell)
                 (dissoc cells k)))
             cells changes))
