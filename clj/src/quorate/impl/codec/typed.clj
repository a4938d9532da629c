(ns quorate.impl.codec.typed
  "The tags with which a snapshot keeps the types that EDN does not distinguish. Entries do not have them.

  Each type has a `:tag`, the `:classes` that it stands for, a `:shape` and a function `:read`:

      :number     a long, a double or a BigInt, from `:form`; `:read` gets that
      :items      a vector of the elements of `:form`, by default the value itself; `:read` gets that
      :entries    a map; `:read` gets an array of its keys and values
      :elements   a set; `:read` gets an array of its elements

  Where a class has several types, `:if` chooses among them. All of this is stored data."
  (:require [clojure.edn :as edn])
  (:import (clojure.lang IMapEntry IPersistentList ISeq MapEntry PersistentArrayMap)
           (java.util ArrayDeque ArrayList Arrays Collection Collections Comparator HashMap HashSet Hashtable
                      IdentityHashMap LinkedHashMap LinkedHashSet LinkedList List Map Set SortedMap SortedSet Stack
                      TreeMap TreeSet Vector)
           (java.util.concurrent ConcurrentHashMap ConcurrentSkipListMap ConcurrentSkipListSet CopyOnWriteArrayList
                                 CopyOnWriteArraySet)
           (quorate.impl EdnFile HashedKeys)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

;; ------------------------------------------------------------------------------------------------------- numbers

(def ^:private edn-nan
  "Every ##NaN is read as this object, and Clojure's collections find a NaN only by identity."
  (edn/read-string "##NaN"))

(def ^:private numbers
  (for [type [{:tag 'quorate/byte, :classes [Byte], :form long, :read #(Byte/valueOf (byte %))}
              {:tag 'quorate/short, :classes [Short], :form long, :read #(Short/valueOf (short %))}
              {:tag 'quorate/int, :classes [Integer], :form long, :read #(Integer/valueOf (int %))}
              {:tag 'quorate/big-integer, :classes [BigInteger], :form bigint, :read biginteger}
              {:tag 'quorate/float, :classes [Float], :form double, :read #(Float/valueOf (unchecked-float %))}
              {:tag 'quorate/double, :classes [Double], :form identity, :read #(Double/valueOf (double %))
               :if  #(and (.isNaN ^Double %) (not (identical? edn-nan %)))}]]
    (assoc type :shape :number)))

;; ------------------------------------------------------------------------------------------------------ building

(defn- complete
  "Returns `coll` if it has all of its `n` keys."
  [coll n]
  (when-not (== (count coll) (long n))
    (throw (IllegalArgumentException. EdnFile/DUPLICATE_KEY)))
  coll)

(defn- put-all ^Map [^Map m ^objects items]
  (dotimes [i (quot (alength items) 2)]
    (.put m (aget items (* 2 i)) (aget items (inc (* 2 i)))))
  (complete m (quot (alength items) 2)))

(defn- add-all ^Collection [^Collection coll items]
  (run! #(.add coll %) items)
  (complete coll (count items)))

(defn- assoc-all [m ^objects items]
  (loop [m m, i 0]
    (if (< i (alength items))
      (recur (assoc m (aget items i) (aget items (inc i))) (+ i 2))
      m)))

;; ----------------------------------------------------------------------------------------- Clojure's collections

(def ^:private primitives
  {Boolean/TYPE :boolean, Character/TYPE :char, Byte/TYPE :byte, Short/TYPE :short, Integer/TYPE :int
   Long/TYPE :long, Float/TYPE :float, Double/TYPE :double})

(defn- primitive-of [^clojure.core.Vec v]
  (primitives (.getComponentType (class (.array ^clojure.core.ArrayManager (.-am v) 0)))))

(def ^:private map-entry
  {:tag 'quorate/map-entry, :shape :items, :read (fn [[k v]] (MapEntry/create k v))})

(def ^:private other-sequence
  "Unlike a list, it has no `peek` and `pop`."
  {:tag 'quorate/seq, :shape :items, :read #(doto (lazy-seq (seq %)) seq)})

(def ^:private clojure-collections
  [map-entry
   other-sequence
   {:tag  'quorate/vector-of, :classes [clojure.core.Vec], :shape :items, :form #(cons (primitive-of %) %)
    :read #(into (vector-of (first %)) (rest %))}
   ;; EdnWriter and `quorate.impl.codec.writer` write these four.
   {:tag 'quorate/array-map, :shape :entries, :read #(PersistentArrayMap/createWithCheck %)}
   {:tag 'quorate/hash-map, :shape :entries, :read #(HashedKeys/map %)}
   {:tag 'quorate/sorted-map, :shape :entries, :read #(complete (assoc-all (sorted-map) %) (quot (count %) 2))}
   {:tag 'quorate/sorted-set, :shape :elements, :read #(complete (into (sorted-set) %) (count %))}])

;; -------------------------------------------------------------------------------------------- Java's collections

(defn- comparator-of [x]
  (if (instance? SortedMap x) (.comparator ^SortedMap x) (.comparator ^SortedSet x)))

(defn- ascending? [x]
  (contains? #{nil (Comparator/naturalOrder)} (comparator-of x)))

(defn- descending? [x]
  (identical? (Comparator/reverseOrder) (comparator-of x)))

(defn- access-order?
  "The field that says so is private."
  [^LinkedHashMap m]
  (let [probe (doto ^Map (.clone m) .clear (.put 1 1) (.put 2 2) (.get 1))]
    (= 2 (first (.keySet probe)))))

(defn- rejects-nil?
  "List.of and Stream.toList return the same classes, which differ in this."
  [^List items]
  (try (.contains items nil)
       false
       (catch NullPointerException _ true)))

(defn- java-type
  "A Java collection that is read by filling `(empty)`, and passing that to `:wrap`. Its classes are those of the
  result and of the examples in `:like`."
  [shape tag empty & {:keys [wrap like], :or {wrap identity}, :as more}]
  (let [fill (if (= :entries shape) put-all add-all)]
    {:tag     (symbol "quorate" (str "java-" tag))
     :classes (map class (cons (wrap (empty)) like))
     :shape   shape
     :if      (:if more)
     :read    #(wrap (fill (empty) %))}))

(def ^:private java-lists
  (let [of (partial java-type :items)]
    [(of "array-list" #(ArrayList.))
     (of "linked-list" #(LinkedList.))
     (of "array-deque" #(ArrayDeque.))
     (of "vector" #(Vector.))
     (of "stack" #(Stack.))
     (of "copy-on-write-list" #(ArrayList.) :wrap #(CopyOnWriteArrayList. ^Collection %))
     (of "fixed-size-list" #(ArrayList.) :wrap #(Arrays/asList (.toArray ^List %)))
     (of "synchronized-list" #(ArrayList.) :wrap #(Collections/synchronizedList %)
         :like [(Collections/synchronizedList (LinkedList.))])
     (of "immutable-list" #(ArrayList.) :wrap #(List/copyOf %), :if rejects-nil?
         :like [(List/copyOf [1]) (.subList (List/copyOf [1]) 0 1)])
     (of "unmodifiable-list" #(ArrayList.) :wrap #(Collections/unmodifiableList %)
         :like [(Collections/unmodifiableList (LinkedList.)) (Collections/emptyList) (Collections/singletonList 1)
                (List/copyOf []) (.subList (List/copyOf [1]) 0 1)])]))

(def ^:private java-sets
  (let [of (partial java-type :elements)]
    [(of "hash-set" #(HashSet.))
     ;; The wrappers of SequencedSet and SequencedMap have no tags of their own, which release 0.6.0 could not read.
     (of "linked-hash-set" #(LinkedHashSet.) :like [(Collections/unmodifiableSequencedSet (LinkedHashSet.))])
     (of "tree-set" #(TreeSet.) :if ascending?)
     (of "descending-tree-set" #(TreeSet. (Comparator/reverseOrder)) :if descending?)
     (of "skip-list-set" #(ConcurrentSkipListSet.) :if ascending?)
     (of "concurrent-set" #(ConcurrentHashMap/newKeySet))
     (of "copy-on-write-set" #(LinkedHashSet.) :wrap #(CopyOnWriteArraySet. %))
     (of "synchronized-set" #(LinkedHashSet.) :wrap #(Collections/synchronizedSet %))
     (of "immutable-set" #(HashSet.) :wrap #(Set/copyOf %), :like [(Set/copyOf [1])])
     (of "unmodifiable-set" #(LinkedHashSet.) :wrap #(Collections/unmodifiableSet %)
         :like [(Collections/emptySet) (Collections/singleton 1)])]))

(def ^:private java-maps
  (let [of (partial java-type :entries)]
    [(of "hash-map" #(HashMap.))
     (of "access-order-map" #(LinkedHashMap. 16 0.75 true) :if access-order?)
     (of "linked-hash-map" #(LinkedHashMap.) :like [(Collections/unmodifiableSequencedMap (LinkedHashMap.))])
     (of "tree-map" #(TreeMap.) :if ascending?)
     (of "descending-tree-map" #(TreeMap. (Comparator/reverseOrder)) :if descending?)
     (of "skip-list-map" #(ConcurrentSkipListMap.) :if ascending?)
     (of "concurrent-map" #(ConcurrentHashMap.))
     (of "hashtable" #(Hashtable.))
     (of "identity-map" #(IdentityHashMap.))
     (of "synchronized-map" #(LinkedHashMap.) :wrap #(Collections/synchronizedMap %))
     (of "immutable-map" #(HashMap.) :wrap #(Map/copyOf %), :like [(Map/copyOf {1 1})])
     (of "unmodifiable-map" #(LinkedHashMap.) :wrap #(Collections/unmodifiableMap %)
         :like [(Collections/emptyMap) (Collections/singletonMap 1 1)])]))

(def ^:private arrays
  (for [[tag read-it widen] [['quorate/booleans boolean-array identity]
                             ['quorate/chars char-array identity]
                             ['quorate/shorts #(short-array (map short %)) long]
                             ['quorate/ints int-array long]
                             ['quorate/longs long-array identity]
                             ['quorate/floats float-array double]
                             ['quorate/doubles double-array identity]
                             ['quorate/strings #(into-array String %) identity]
                             ['quorate/objects object-array identity]]]
    {:tag tag, :classes [(class (read-it []))], :shape :items, :form #(eduction (map widen) %), :read read-it}))

;; ----------------------------------------------------------------------------------------------------- all types

(def ^:private all (concat numbers clojure-collections java-lists java-sets java-maps arrays))

(def by-tag "The types by their tag." (into {} (map (juxt :tag identity)) all))

(def ^:private by-class
  (reduce (fn [found [c type]] (update found c (fnil conj []) type))
          {}
          (for [type all, c (:classes type)] [c type])))

(defn type-of
  "The type of `x`, which must not be nil; nil if it needs no tag, or if there is none for it."
  [x]
  (if-let [types (by-class (class x))]
    (some #(when ((or (:if %) any?) x) %) types)
    (cond
      (instance? IMapEntry x) (when (vector? x) map-entry)
      (instance? ISeq x)      (when-not (instance? IPersistentList x) other-sequence))))

(defn as-data
  "`[tag elements]` for an array or a deque, which a digest cannot hash directly; nil if a snapshot cannot hold `x`."
  [x]
  (let [{:keys [tag shape]} (type-of x)]
    (when (= :items shape)
      [tag (into [] x)])))
