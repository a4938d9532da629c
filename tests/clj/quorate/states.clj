(ns quorate.states
  "Generates the states that a Clojure or Java reducer might hold, and describes what a reducer could observe in them.

  Values come from small ranges, so that keys often differ only in their type. QUORATE_STATE_SEEDS sets how many seeds
  the tests try, and QUORATE_STATE_SEED the first one."
  (:require [clojure.data.priority-map :refer [priority-map]])
  (:import (clojure.lang MapEntry PersistentArrayMap PersistentHashMap PersistentQueue Sorted)
           (java.time Duration Instant LocalDate ZonedDateTime ZoneId)
           (java.util ArrayDeque ArrayList Arrays Collection Collections Comparator Currency Date HashMap HashSet
                      Hashtable IdentityHashMap LinkedHashMap LinkedHashSet LinkedList List Map Random Set SortedMap
                      SortedSet Stack TreeMap TreeSet UUID Vector)
           (java.util.concurrent ConcurrentHashMap ConcurrentSkipListMap ConcurrentSkipListSet CopyOnWriteArrayList
                                 CopyOnWriteArraySet)
           (java.util.concurrent.atomic AtomicLong)))

(set! *warn-on-reflection* true)

(defn seeds
  "The seeds to try: `n` of them, unless the environment says otherwise."
  [n]
  (let [setting (fn [variable default] (or (some-> (System/getenv variable) parse-long) default))]
    (take (setting "QUORATE_STATE_SEEDS" n) (iterate inc (setting "QUORATE_STATE_SEED" 1)))))

(defrecord Account [id balance])

(deftype Box [content]
  Object
  (equals [_ other] (and (instance? Box other) (= content (.-content ^Box other))))
  (hashCode [_] (hash content)))

(def config
  "The `:writers` and `:readers` for the generated states."
  {:writers {Currency (fn [currency] ['test/currency (str currency)])
             Box      (fn [^Box box] ['test/box [(.-content box)]])}
   :readers {'test/currency #(Currency/getInstance ^String %)
             'test/box      #(Box. (first %))}})

;; ---------------------------------------------------------------------------------------------------- generating

(defn pick
  "One of `choices`."
  [^Random random choices]
  (nth choices (.nextInt random (count choices))))

(def ^:private numbers
  [long int short byte bigint biginteger double float bigdec #(/ % 2) #(/ % 2.0) #(float (/ % 2)) #(float (/ % 10))
   #(BigDecimal/valueOf (* 100 (long %)) 2) #(* % 12345678901234567890N) #(- Long/MAX_VALUE %)])

(def ^:private scalars
  (into numbers
        [#(str "text " %) #(str "λ\"\\\n\ud800" %) #(keyword (str "k" %)) #(keyword (str %)) #(symbol "s" (str "é" %))
         #(char (+ 31 %)) odd? (constantly nil) #(UUID. % %) #(Date. (long %)) #(Date. (* -99999999999999 (long %)))
         #(Instant/ofEpochSecond % (* 1001 %)) #(LocalDate/ofEpochDay %) #(Duration/ofMillis %)
         #(ZonedDateTime/ofInstant (Instant/ofEpochSecond %) (ZoneId/of "Europe/Paris"))
         #(Currency/getInstance ^String (["EUR" "USD" "JPY" "CHF"] %)) #(byte-array [% 1])
         #(tagged-literal 'test/unknown %) [##Inf ##-Inf -0.0 (float -0.0)]
         (fn [_] (Double/valueOf "NaN")) (fn [_] (Float/valueOf "NaN"))]))

(def ^:private unsupported
  "Snapshots refuse these."
  [#(AtomicLong. %) #(java.sql.Timestamp. %) #(atom %) #(sorted-map-by > % %) #(priority-map :a %)
   #(doto (TreeSet. ^Comparator (comparator >)) (.add %)) #(keyword (str "a " %))])

(defn- filled [^Collection coll items]
  (run! #(.add coll %) items)
  coll)

(defn- put-all [^Map m items]
  (run! (fn [[k v]] (.put m k v)) (partition 2 items))
  m)

(defn- assoc-all [m items]
  (reduce (fn [m [k v]] (assoc m k v)) m (partition 2 items)))

(def ^:private clojure-collections
  [vec set #(apply list %) #(doall (map identity %)) #(cons 0 %) #(range (count %)) #(into PersistentQueue/EMPTY %)
   #(subvec (vec (cons 0 %)) 1) #(MapEntry/create (first %) (second %)) #(into (vector-of :int) (range (count %)))
   #(assoc-all {} %) #(assoc-all PersistentHashMap/EMPTY %) #(apply array-map (concat % (when (odd? (count %)) [0])))
   #(->Account (first %) (second %)) #(assoc (->Account 1 (first %)) :note (second %)) #(Box. (first %))])

(def ^:private java-collections
  [#(filled (ArrayList.) %) #(filled (LinkedList.) %) #(filled (Vector.) %) #(filled (Stack.) %)
   #(filled (CopyOnWriteArrayList.) %) #(filled (ArrayDeque.) (remove nil? %)) #(Arrays/asList (object-array %))
   #(List/copyOf (remove nil? %)) #(Collections/unmodifiableList (vec %)) #(Collections/singletonList (first %))
   #(Collections/synchronizedList (filled (ArrayList.) %))
   #(filled (HashSet.) %) #(filled (LinkedHashSet.) %) #(filled (CopyOnWriteArraySet.) %)
   #(filled (ConcurrentHashMap/newKeySet) (remove nil? %)) #(Set/copyOf (remove nil? %))
   #(Collections/unmodifiableSet (filled (LinkedHashSet.) %)) #(Collections/synchronizedSet (filled (HashSet.) %))
   #(put-all (HashMap.) %) #(put-all (LinkedHashMap.) %) #(put-all (LinkedHashMap. 16 0.75 true) %)
   #(put-all (ConcurrentHashMap.) (remove nil? %)) #(put-all (Hashtable.) (remove nil? %))
   #(put-all (IdentityHashMap.) (interleave [:a :b :c] %)) #(Map/copyOf (put-all (HashMap.) (remove nil? %)))
   #(Collections/unmodifiableMap (put-all (LinkedHashMap.) %)) (fn [_] (Collections/emptyMap))
   #(Collections/synchronizedMap (put-all (HashMap.) %))
   object-array #(into-array String (map (comp str class) %)) #(long-array (count %) 7) #(int-array (count %) 7)
   #(double-array (count %) 0.1) #(float-array (count %) (float 0.1)) #(short-array (count %))
   #(char-array (count %)) #(boolean-array (count %) true)])

(def ^:private sorted-collections
  "Functions of comparable keys and of values."
  [#(assoc-all (sorted-map) (interleave %1 %2)) (fn [ks _] (into (sorted-set) ks))
   #(put-all (TreeMap.) (interleave %1 %2)) #(put-all (TreeMap. (Comparator/reverseOrder)) (interleave %1 %2))
   #(put-all (ConcurrentSkipListMap.) (interleave %1 (remove nil? %2)))
   (fn [ks _] (filled (TreeSet.) ks)) (fn [ks _] (filled (TreeSet. (Comparator/reverseOrder)) ks))
   (fn [ks _] (filled (ConcurrentSkipListSet.) ks))])

(defn- value
  "Parts that are `excluded?` become nil."
  [^Random random excluded? depth]
  (let [small #(.nextInt random 4)
        size  (pick random [0 1 2 2 3 4 6 24])
        part  #(let [x (value random excluded? (if (< 6 size) (min 1 (small) (dec depth)) (dec depth)))]
                 (when-not (excluded? x) x))
        parts #(vec (repeatedly size part))
        roll  (.nextInt random 100)]
    (cond
      (zero? (.nextInt random 400))   ((pick random unsupported) (long (small)))
      (or (<= depth 0) (< roll 15))   ((pick random scalars) (long (small)))
      (< roll 17)                     (set (repeatedly size #((pick random [float double]) (/ (.nextInt random 9) 2))))
      (< roll 22)                     (set (repeatedly size #((pick random numbers) (long (small)))))
      (< roll 65)                     ((pick random clojure-collections) (parts))
      (< roll 90)                     ((pick random java-collections) (parts))
      :else (let [make-key (pick random (conj (filterv #(not (ratio? (% 1))) numbers) str #(Instant/ofEpochSecond %)))]
              ((pick random sorted-collections) (vec (repeatedly size #(make-key (long (small))))) (parts))))))

(defn- hashed-by-identity? [^Object x]
  (and (some? x) (or (instance? IdentityHashMap x) (= (.hashCode x) (System/identityHashCode x)))))

(defn state
  "The state for `seed`; a new object on each call."
  [seed]
  ;; Clojure cannot compare a sorted map with a map of other keys. Whether it tries depends on the hashes of their
  ;; neighbours, so a state never has both sorted collections and hashes that differ from run to run.
  (let [random    (Random. (hash seed))
        excluded? (pick random [sorted? hashed-by-identity?])]
    (first (keep (fn [_] (try {:value (value random excluded? (inc (.nextInt random 3)))}
                              (catch ClassCastException _ nil)
                              (catch NullPointerException _ nil)))
                 (iterate inc 0)))))

;; ---------------------------------------------------------------------------------------------------- describing

(defn- java-kind
  "The class of the Java collection `x`, unless only a factory method returns it, and whether it can grow."
  [x]
  (let [probe (Object.)]
    [(when-not (.getEnclosingClass (class x)) (class x))
     (try (if (instance? Map x)
            (doto ^Map x (.put probe probe) (.remove probe))
            (doto ^Collection x (.add probe) (.remove probe)))
          :mutable
          (catch ClassCastException _ :mutable)
          (catch UnsupportedOperationException _ :fixed))]))

(defn- access-order? [^LinkedHashMap m]
  (let [copy (doto ^Map (.clone m) .clear (.put 1 1) (.put 2 2) (.get 1))]
    (= [2 1] (keys copy))))

(defn- ordered? [x]
  (or (some #(instance? % x) [Sorted SortedMap SortedSet LinkedHashMap LinkedHashSet CopyOnWriteArraySet])
      (and (instance? PersistentArrayMap x) (< 8 (count x)))))

(defn- kind [x]
  (cond
    (instance? MapEntry x)         :map-entry
    (instance? clojure.core.Vec x) [:vector-of (class (peek (conj x 0)))]
    (vector? x)                    :vector
    (instance? PersistentQueue x)  :queue
    (list? x)                      :list
    (seq? x)                       :seq
    (coll? x)                      (class x)
    (instance? SortedMap x)        [(java-kind x) (.comparator ^SortedMap x)]
    (instance? SortedSet x)        [(java-kind x) (.comparator ^SortedSet x)]
    (instance? LinkedHashMap x)    [(java-kind x) (access-order? x)]
    :else                          (java-kind x)))

(defn observed
  "Plain data that is equal for two values if a reducer cannot tell them apart: by their types, contents, order or
  mutability. It leaves out what a snapshot may lose: metadata, identity and the order of unsorted collections."
  [x]
  (let [arranged #(if (ordered? x) (vec %) (frequencies %))]
    (cond
      (nil? x)                 nil
      (instance? Map x)        [:map (kind x) (arranged (for [[k v] x] [(observed k) (observed v)]))]
      (instance? Set x)        [:set (kind x) (arranged (map observed x))]
      (instance? Collection x) [:items (kind x) (mapv observed x)]
      (.isArray (class x))     [(class x) (mapv observed x)]
      (instance? Box x)        [Box (observed (.-content ^Box x))]
      (tagged-literal? x)      [(:tag x) (observed (:form x))]
      (instance? Date x)       [(class x) (.getTime ^Date x)]
      :else                    [(class x) (str x)])))

(defn parts
  "`x` and everything in it."
  [x]
  (tree-seq some?
            #(cond (instance? Map %)                                  (mapcat (juxt key val) %)
                   (or (instance? Collection %) (.isArray (class %))) (seq %)
                   (instance? Box %)                                  [(.-content ^Box %)])
            x))
