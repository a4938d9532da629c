(ns quorate.impl.codec.kv-txn
  "Encodes the key-value store's transactions and decodes their outcomes."
  (:require [clojure.string :as str]
            [quorate.impl.codec.abi :as abi]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.instants :as instants]
            [quorate.impl.codec.kv-op
             :refer [flag found key-bytes key-of prefix-bytes raw value-at value-bytes value-of]]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.codec.write-options :as write-options])
  (:import (java.nio ByteBuffer)
           (java.util List Map)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:const operations-max "Guards or writes of one transaction." 65535)
(def ^:const parts-max "Elements of one guard or write." 4)

(defn- part-count
  "The number of elements of an operation, or one too many if it is endless."
  ^long [parts]
  (bounded-count (inc parts-max) parts))

(defn- bad [what x]
  (throw (errors/error :raft/invalid (str (binding [*print-length* 8, *print-level* 3] (pr-str x))
                                          " is not a " what ".")
                       {:operation x})))

(def ^:private guard-forms
  (str "guard: [:exists k], [:absent k], [:value k v], [:mod-revision k n], [:create-revision k n], "
       "[:unchanged prefix n] or [:at-most prefix what n]"))

(def ^:private write-forms
  (str "write: [:put k v], [:put k v {:ttl-ms n}], [:delete k], [:add k n], [:get k], [:append prefix v], "
       "[:declare prefix] or [:undeclare prefix]"))

(defn- items
  "The elements of `x`, a Clojure or Java list or vector; nil for anything else."
  [x]
  (cond
    (sequential? x)    x
    (instance? List x) (vec x)))

(defn- parts
  "The elements of the operation `x`. There must be `length`, or one less if its kind is in `short?`."
  [forms x short? length]
  (let [found (items x)]
    (when-not (= (part-count found) (if (contains? short? (first found)) (dec (long length)) length))
      (bad forms x))
    found))

(defn- revision! [out n guard]
  (when-not (nat-int? n)
    (bad "guard: a revision is a non-negative integer" guard))
  (wire/u64! out n))

(def ^:private measures
  "What [:at-most prefix what n] can limit."
  {:count 0, :bytes 1})

(defn- at-most! [coder out guard]
  (let [[_ prefix what n] (parts guard-forms guard #{} 4)]
    (wire/blob! out (prefix-bytes coder prefix))
    (wire/u8! out 7)
    (wire/u8! out (or (get measures what) (bad guard-forms guard)))
    (revision! out n guard)))

(defn- key-guard! [coder out guard]
  (let [[kind k x] (parts guard-forms guard #{:exists :absent} 3)
        number     (case kind :exists 1, :absent 2, :value 3, :mod-revision 4, :create-revision 5, :unchanged 6
                         (bad guard-forms guard))]
    (wire/blob! out (if (= :unchanged kind) (prefix-bytes coder k) (key-bytes coder k)))
    (wire/u8! out number)
    (case kind
      :value                                      (wire/blob! out (value-bytes coder x))
      (:mod-revision :create-revision :unchanged) (revision! out x guard)
      nil)))

(defn- guard! [coder out guard]
  (if (= :at-most (first (items guard)))
    (at-most! coder out guard)
    (key-guard! coder out guard)))

(defn- number! [coder out n write]
  (when-not (int? n)
    (bad "write: only a 64-bit integer can be added" write))
  (when (identical? raw coder)
    (bad "write: raw values do not support :add" write))
  (wire/u64! out n))

(defn- check-options [opts write]
  (when-not (or (nil? opts) (and (map? opts) (every? write-options/expiry-keys (keys opts))))
    (let [names (filter write-options/expiry-keys (map :key write-options/all))]
      (bad (str "write: its options are " (str/join ", " (butlast names)) " and " (last names)) write)))
  (write-options/check-expiry opts))

(defn- expires? [{:keys [ttl-ms expires-at while-alive?]}]
  (or ttl-ms expires-at while-alive?))

(defn- life! [out {:keys [ttl-ms expires-at while-alive?]} write]
  (cond
    while-alive?      (wire/u8! out 1)
    expires-at        (if (instants/instant expires-at)
                        (-> out (wire/u8! 3) (wire/u64! (instants/epoch-ms expires-at)))
                        (bad (str "write: :expires-at is " instants/description) write))
    (nil? ttl-ms)     (wire/u8! out 0)
    (pos-int? ttl-ms) (-> out (wire/u8! 2) (wire/u64! ttl-ms))
    :else             (bad "write: :ttl-ms is a positive whole number of milliseconds" write)))

(defn- put!
  "A put with the expiry options in `life`."
  [coder out k v {:keys [ttl-ms keep-ttl?] :as life} write]
  (check-options life write)
  (wire/u8! out (cond keep-ttl? 12, (expires? life) 9, :else 1))
  (wire/blob! out (key-bytes coder k))
  (wire/blob! out (value-bytes coder v))
  (when (or keep-ttl? (expires? life) (false? ttl-ms))
    (life! out life write)))

(defn- add! [coder out k n life write]
  (check-options life write)
  (let [keep-ttl? (write-options/keeps-expiry? life)
        plain?    (not (or keep-ttl? (expires? life)))]
    (wire/u8! out (if plain? 3 13))
    (wire/blob! out (key-bytes coder k))
    (number! coder out n write)
    (when-not plain?
      (wire/u8! out (if keep-ttl? 1 0))
      (life! out life write))))

(def ^:private vector-end "What the key of a vector ends with." (byte-array 1))

(defn- append! [coder out write]
  (let [[_ prefix v opts :as found] (items write)]
    (when (and (map? opts) (some opts write-options/expiry-keys))
      (bad "write: an appended key cannot expire; use :put, or a log with :keep" write))
    (when-not (= 3 (part-count found))
      (bad write-forms write))
    ;; The store continues the prefix with elements of its own.
    (when (or (identical? raw coder) (not (or (bytes? prefix) (items prefix))))
      (bad "write: :append needs a vector prefix" write))
    (-> out
        (wire/u8! 4)
        (wire/blob! (prefix-bytes coder prefix))
        (wire/blob! vector-end)
        (wire/blob! (value-bytes coder v))
        ;; A weight and a delay, which only the commands in old logs have.
        (wire/u64! 0)
        (wire/u8! 0))))

(defn- key-write! [coder out write]
  (let [found           (items write)
        _               (when (and (= :delete (nth found 0 nil)) (map? (nth found 2 nil)))
                          (bad "write: :delete takes no options, since a deleted key has no expiry" write))
        [kind k v life] (if (and (= 4 (part-count found)) (#{:put :add} (nth found 0)))
                          found
                          (parts write-forms write #{:delete :get :declare :undeclare} 3))]
    (case kind
      :put    (put! coder out k v life write)
      :delete (do (wire/u8! out 2)
                  (wire/blob! out (key-bytes coder k)))
      :add    (add! coder out k v life write)
      :undeclare (do (wire/u8! out 11)
                     (wire/blob! out (prefix-bytes coder k)))
      :declare (do (wire/u8! out 7)
                   (wire/blob! out (prefix-bytes coder k)))
      :get    (do (wire/u8! out 8)
                  (wire/blob! out (key-bytes coder k)))
      (bad write-forms write))))

(defn- write! [coder out write]
  (case (nth (items write) 0 nil)
    :append (append! coder out write)
    :raw    (let [found (items write)
                  bytes (nth found 1 nil)]
              (if (and (= 2 (part-count found)) (bytes? bytes)) (wire/raw! out bytes) (bad write-forms write)))
    (key-write! coder out write)))

(defn- check-size
  "Refuses a transaction as soon as it is too large; all of it might not fit into memory."
  [out]
  (when (> (wire/size out) abi/entry-bytes-max)
    (throw (errors/error :raft/too-large
                         (str "The keys and values of one write or transaction exceed " abi/entry-bytes-max
                              " bytes; split it.")
                         {:limit abi/entry-bytes-max}))))

(defn- check-count [what ^long n]
  (when (> n (long operations-max))
    (throw (errors/error :raft/too-large (str "A transaction has at most " operations-max " " what "; split it.")
                         {:limit operations-max}))))

(defn- all!
  "Encodes `operations` with `one!`, and returns their number."
  [out what operations one! coder]
  (reduce (fn [n operation]
            (let [n (inc (long n))]
              (check-count what n)
              (one! coder out operation)
              (check-size out)
              n))
          0 operations))

(defn- each! [out what xs one! coder]
  (let [found (items xs)]
    (cond
      (nil? xs)        (wire/u16! out 0)
      (nil? found)     (bad (str "vector of " what) xs)
      (counted? found) (do (check-count what (count found))
                           (all! (wire/u16! out (count found)) what found one! coder))
      ;; Counting a lazy sequence would realize all of it, and it may be endless.
      :else            (let [body (wire/sink)]
                         (-> out
                             (wire/u16! (all! body what found one! coder))
                             (wire/raw! (wire/built body))
                             check-size)))))

(defn- check-transaction [txn]
  (when-not (or (nil? txn) (instance? Map txn))
    (bad "transaction: a map of :if, :then and :else" txn))
  (reduce-kv (fn [_ k _]
               (case k
                 (:if :then :else) nil
                 (bad (str "transaction: it has " (pr-str k) ", not :if, :then or :else") txn)))
             nil txn))

(defn command
  "The bytes of a transaction: if all guards of `:if` hold, the writes of `:then`, otherwise those of `:else`. Throws
  ex-info `:raft/invalid`, `:raft/unreadable`, `:raft/too-large`."
  (^bytes [coder txn] (command coder txn coder))
  (^bytes [coder txn guard-coder]
   (check-transaction txn)
   (let [{:keys [if then else]} txn
         out (wire/sink)]
     (wire/u8! out 1)
     (each! out "guards" if guard! guard-coder)
     (each! out "writes" then write! coder)
     (each! out "writes" else write! coder)
     (wire/built out))))

(defn delete-ranges-command
  "The bytes of a transaction that removes the first keys of `ranges`, see [[kv-op/key-range]], as many as one may. The
  result for each is `{:count n :more? bool}`."
  ^bytes [ranges coder guards]
  (let [out (wire/sink)]
    (wire/u8! out 1)
    (each! out "guards" guards guard! coder)
    (wire/u16! out (count ranges))
    (doseq [[from to] ranges]
      (-> out (wire/u8! 5) (wire/blob! from) (wire/blob! to) (wire/u32! 0)))
    (-> out (wire/u16! 0) wire/built)))

(defn- taken [coder ^ByteBuffer in]
  (mapv (fn [_] {:key   (key-of coder (wire/take-blob in))
                 :value (value-of coder (wire/take-blob in))})
        (range (.getInt in))))

(defn- result [coder ^ByteBuffer in]
  (case (long (.get in))
    1 {:existed? (flag in)}
    2 {:value (.getLong in)}
    3 {:count (.getInt in), :more? (flag in)}
    4 (found coder in)
    5 {:key (key-of coder (wire/take-blob in))}
    7 (let [again? (flag in)]
        {:entries (taken coder in), :again? again?})))

(defn- results [coder ^ByteBuffer in]
  (let [n (bit-and (.getShort in) 0xffff)]
    (loop [i 0, out []]
      (if (= i n)
        out
        (recur (inc i) (conj out (result coder in)))))))

(defn- with-revisions [outcome ^ByteBuffer in]
  (if (.hasRemaining in)
    (with-meta outcome
      {::revisions (into {} (repeatedly (.getShort in) #(vector (long (.getShort in)) (.getLong in))))})
    outcome))

(defn revisions
  "If the transaction with this [[outcome]] spanned partitions: a map from each of them to its revision there."
  [outcome]
  (::revisions (meta outcome)))

(defn outcome
  "The answer to a [[command]]: `:succeeded? :revision :results`, with one map for each executed write: `{:existed?
  bool}`, `{:value n}` of an :add, `{:key k}` of an :append, `{:entries :again?}` of a claim of jobs, or of a :get the
  entry, nil if there is none. If a guard failed, also `:failed-guard`, its position, and `:current`, its key's entry:
  nil, or `:value :create-revision :mod-revision`."
  [coder payload]
  (let [in         (wire/buffer payload)
        succeeded? (flag in)
        revision   (.getLong in)
        failed     (bit-and (.getShort in) 0xffff)]
    (-> (if (= failed 0xffff)
          {:succeeded? succeeded?, :revision revision, :results (results coder in)}
          (let [current (found coder in)]
            {:succeeded? succeeded?, :revision revision, :failed-guard failed, :current current
             :results (results coder in)}))
        (with-revisions in))))

(defn decoded-outcome
  "Decodes the [[outcome]] of `txn` that was read with [[kv-op/encoded]]. The transaction has run by now, so a failure
  has `:succeeded?` and `:revision` as well as the `:key`."
  [coder txn {:keys [succeeded? revision failed-guard current results] :as outcome}]
  (let [entry  (fn [k found] (update found :value #(value-at coder k % {:succeeded? succeeded?, :revision revision})))
        result (fn [found write]
                 (cond
                   (:mod-revision found) (entry (second write) found)
                   (:key found)          (update found :key #(key-of coder %))
                   :else                 found))]
    (cond-> outcome
      current
      (assoc :current (entry (second (nth (:if txn) failed-guard)) current))

      (not-every? #(contains? % :existed?) results)
      (assoc :results (mapv result results (get txn (if succeeded? :then :else)))))))
