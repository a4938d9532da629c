(ns quorate.impl.codec.kv-op
  "Encodes the key-value store's operations, and decodes its answers to maps; the layouts are those of
  `native/engine/src/kv/op.rs`. A *coder* converts keys and values to bytes: typed values, or plain byte arrays."
  (:require [quorate.impl.codec :as codec]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.instants :as instants]
            [quorate.impl.codec.keys :as keys]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.reloadable :refer [defprotocol-once]])
  (:import (java.nio ByteBuffer)
           (java.time Instant)
           (java.util Arrays List Map)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

;; ------------------------------------------------------------------------------------------------------ coders

(def ^:const typed-space "First byte of every typed key." 1)
(def ^:const raw-space "First byte of every raw key." 2)

(defprotocol-once Coder
  (key-bytes [_ k])
  (prefix-bytes [_ prefix])
  (value-bytes [_ v])
  (key-of [_ bytes])
  (value-of [_ bytes]))

(defn typed-with
  "The coder for typed keys (strings, keywords, other EDN scalars, vectors of them) and values: any EDN value of the `types`,
  [[codec/types]], or byte arrays."
  [types]
  (reify Coder
    (key-bytes [_ k] (let [bytes (keys/encode typed-space k)] (codec/gate-key types k) bytes))
    (prefix-bytes [_ prefix] (let [bytes (keys/encode-prefix typed-space prefix)] (codec/gate-key types prefix) bytes))
    (value-bytes [_ v] (codec/encode types v))
    (key-of [_ bytes] (keys/decode bytes))
    ;; The engine has no value for a declared prefix.
    (value-of [_ bytes] (when (pos? (alength ^bytes bytes)) (codec/decode types bytes)))))

(def typed
  "[[typed-with]] the plain types."
  (typed-with (codec/types nil)))

(defn- check-bytes ^bytes [what x]
  (if (bytes? x)
    x
    (throw (errors/error :raft/invalid (str "A raw " what " must be a byte array, not " (pr-str (class x)) ".")))))

(defn- in-raw-space ^bytes [^bytes k]
  (let [out (byte-array (inc (alength k)))]
    (aset out 0 (unchecked-byte raw-space))
    (System/arraycopy k 0 out 1 (alength k))
    out))

(def raw
  "The coder for keys and values that are byte arrays."
  (reify Coder
    (key-bytes [_ k] (in-raw-space (check-bytes "key" k)))
    (prefix-bytes [_ prefix] (in-raw-space (if (nil? prefix) (byte-array 0) (check-bytes "prefix" prefix))))
    (value-bytes [_ v] (check-bytes "value" v))
    (key-of [_ bytes] (Arrays/copyOfRange ^bytes bytes 1 (alength ^bytes bytes)))
    (value-of [_ bytes] bytes)))

(def encoded
  "The coder for keys and values that are already encoded."
  (reify Coder
    (key-bytes [_ k] k)
    (prefix-bytes [_ prefix] prefix)
    (value-bytes [_ v] v)
    (key-of [_ bytes] bytes)
    (value-of [_ bytes] bytes)))

(defn value-at
  "[[value-of]] `bytes`, the value of the key `k`. A failure has that `:key`, and `data`."
  [coder k bytes data]
  (try
    (value-of coder bytes)
    (catch clojure.lang.ExceptionInfo e
      (throw (errors/undecodable e k data)))))

(defn decoded-entry
  "Decodes the `:key` and `:value` of an `entry` that was read with [[encoded]]."
  [coder entry]
  (let [k (key-of coder (:key entry))]
    (assoc entry :key k, :value (value-at coder k (:value entry) nil))))

;; ------------------------------------------------------------------------------------------------ transactions

(def ^:const operations-max "Guards or writes of one transaction." 65535)

(defn- bad [what x]
  (throw (errors/error :raft/invalid (str (binding [*print-length* 8, *print-level* 3] (pr-str x)) " is not a " what ".")
                       {:operation x})))

(def ^:private guard-forms
  "guard: [:exists k], [:absent k], [:value k v], [:mod-revision k n], [:create-revision k n], [:unchanged prefix n] or [:at-most prefix what n]")

(def ^:private write-forms
  "write: [:put k v], [:put k v {:ttl-ms n}], [:delete k], [:add k n], [:get k], [:append prefix v], [:take prefix aside n], [:declare prefix] or [:undeclare prefix]")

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
    (when-not (= (count found) (if (contains? short? (first found)) (dec (long length)) length))
      (bad forms x))
    found))

(defn- revision! [out n guard]
  (when-not (nat-int? n)
    (bad "guard: a revision is a non-negative integer" guard))
  (wire/u64! out n))

(def ^:private measures
  "What [:at-most prefix what n] can limit."
  {:count 0, :bytes 1, :appended-count 2, :appended-bytes 3, :appended-weight 4})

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

(def expiry-options
  "The options of :put and :add that determine when the key expires."
  #{:ttl-ms :expires-at :while-alive? :keep-ttl?})

(defn check-expiry
  "Throws ex-info `:raft/invalid` if the [[expiry-options]] in `opts` contradict each other."
  [{:keys [ttl-ms expires-at while-alive?] :as opts}]
  (when (if ttl-ms (or expires-at while-alive?) (and expires-at while-alive?))
    (let [[one other] (filter opts [:ttl-ms :expires-at :while-alive?])]
      (throw (errors/error :raft/invalid (str "A key has only one expiry: use either " one " or " other ", not both.")
                           {:key other})))))

(defn- check-options [known opts write]
  (when-not (or (nil? opts) (and (map? opts) (every? known (clojure.core/keys opts))))
    (bad "write: its options are :ttl-ms, :expires-at, :while-alive? and :keep-ttl?" write))
  (check-expiry opts))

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

(def ^:private put-options (conj expiry-options :home))

(defn- put!
  "A put with the [[expiry-options]] in `life`. With `:home`, the entry moves to that key instead of expiring."
  [coder out k v {:keys [ttl-ms keep-ttl? home] :as life} write]
  (check-options put-options life write)
  (wire/u8! out (cond home 10, keep-ttl? 12, (expires? life) 9, :else 1))
  (wire/blob! out (key-bytes coder k))
  (wire/blob! out (value-bytes coder v))
  (cond
    home (if (and (pos-int? ttl-ms) (not keep-ttl?))
           (-> out (wire/u64! ttl-ms) (wire/blob! (key-bytes coder home)))
           (bad "write: with :home it needs :ttl-ms, a positive whole number of milliseconds" write))
    (or keep-ttl? (expires? life) (false? ttl-ms)) (life! out life write)))

(defn- add! [coder out k n {:keys [keep-ttl?] :as life} write]
  (check-options expiry-options life write)
  (let [plain? (not (or keep-ttl? (expires? life)))]
    (wire/u8! out (if plain? 3 13))
    (wire/blob! out (key-bytes coder k))
    (number! coder out n write)
    (when-not plain?
      (wire/u8! out (if keep-ttl? 1 0))
      (life! out life write))))

(defn version-2-feature
  "Names what `write` needs cluster version 2 for, or returns nil. Does not look into `[:raw bytes]`."
  [write]
  (let [[kind _ _ life] (items write)]
    (cond
      (= :undeclare kind)                 "The write :undeclare"
      (not (map? life))                   nil
      (:expires-at life)                  "The option :expires-at"
      (:keep-ttl? life)                   "The option :keep-ttl?"
      (and (= :add kind) (expires? life)) "Adding to a key with :ttl-ms or :while-alive?")))

(def ^:private vector-end "What the key of a vector ends with." (byte-array 1))

(defn- check-place
  "Below `prefix` the machine can write keys of its own."
  [coder prefix write]
  (when (or (identical? raw coder) (not (or (bytes? prefix) (items prefix))))
    (bad "write: :append and :take need a vector prefix" write)))

(defn- append!
  "An append. `opts`: `:weight n`, `:end`, the last bytes of the key, and for an entry that waits, `:ttl-ms n` and `:aside`, its prefix until then."
  [coder out write]
  (let [[_ prefix v {:keys [weight end aside ttl-ms] :as opts}] (items write)]
    (when-not (<= 3 (count (items write)) 4)
      (bad write-forms write))
    (check-place coder prefix write)
    (when (and (not aside) (some #(get opts %) expiry-options))
      (bad "write: an appended key cannot expire; use :put, or a log with :keep" write))
    (-> out
        (wire/u8! 4)
        (wire/blob! (prefix-bytes coder prefix))
        (wire/blob! (or end vector-end))
        (wire/blob! (value-bytes coder v))
        (wire/u64! (or weight 0)))
    (if aside
      (-> out (wire/u8! 1) (wire/blob! (prefix-bytes coder aside)) (wire/u64! ttl-ms))
      (wire/u8! out 0))))

(defn- take! [coder out write]
  (let [[_ prefix aside n] (parts write-forms write #{} 4)]
    (run! #(check-place coder % write) [prefix aside])
    (when-not (and (nat-int? n) (<= (long n) 0xffffffff))
      (bad "write: the number of entries must be an integer, or 0 for the maximum" write))
    (-> out
        (wire/u8! 6)
        (wire/blob! (prefix-bytes coder prefix))
        (wire/blob! (prefix-bytes coder aside))
        (wire/u32! n))))

(defn- key-write! [coder out write]
  (let [found           (items write)
        _               (when (and (= :delete (nth found 0 nil)) (map? (nth found 2 nil)))
                          (bad "write: :delete takes no options, since a deleted key has no expiry" write))
        [kind k v life] (if (and (= 4 (count found)) (#{:put :add} (nth found 0)))
                          found
                          (parts write-forms write #{:delete :get :declare :undeclare :raw} 3))]
    (case kind
      :put    (put! coder out k v life write)
      :delete (do (wire/u8! out 2)
                  (wire/blob! out (key-bytes coder k)))
      :add    (add! coder out k v life write)
      :raw    (if (bytes? k) (wire/raw! out k) (bad write-forms write))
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
    :take   (take! coder out write)
    (key-write! coder out write)))

(defn- check-size
  "Refuses a transaction as soon as it is too large; all of it might not fit into memory."
  [out]
  (when (> (wire/size out) codec/entry-bytes-max)
    (throw (errors/error :raft/too-large
                         (str "The keys and values of one write or transaction exceed " codec/entry-bytes-max " bytes; split it.")
                         {:limit codec/entry-bytes-max}))))

(defn- each! [out what xs one!]
  (let [found (items xs)
        n     (count found)]
    (when (and (nil? found) (some? xs))
      (bad (str "vector of " what) xs))
    (when (> n (long operations-max))
      (throw (errors/error :raft/too-large (str "A transaction has at most " operations-max " " what "; this one has " n ".")
                           {:limit operations-max})))
    (wire/u16! out n)
    (when (pos? n)
      (run! (fn [x]
              (one! x)
              (check-size out))
            found))))

(defn- check-transaction [txn]
  (when-not (or (nil? txn) (instance? Map txn))
    (bad "transaction: a map of :if, :then and :else" txn))
  (reduce-kv (fn [_ k _]
               (case k
                 (:if :then :else) nil
                 (bad (str "transaction: it has " (pr-str k) ", not :if, :then or :else") txn)))
             nil txn))

(defn command
  "The bytes of a transaction: if all guards of `:if` hold, the writes of `:then`, otherwise those of `:else`. Throws ex-info
  `:raft/invalid`, `:raft/unreadable`, `:raft/too-large`."
  (^bytes [coder txn] (command coder txn coder))
  (^bytes [coder txn guard-coder]
   (check-transaction txn)
   (let [{:keys [if then else]} txn
         out (wire/sink)]
     (wire/u8! out 1)
     (each! out "guards" if #(guard! guard-coder out %))
     (each! out "writes" then #(write! coder out %))
     (each! out "writes" else #(write! coder out %))
     (wire/built out))))

(defn- flag [^ByteBuffer in]
  (not (zero? (.get in))))

(defn- found
  "A key's value with its revisions, nil if it does not exist."
  [coder ^ByteBuffer in]
  (when (flag in)
    (let [created (.getLong in)
          changed (.getLong in)]
      {:value (value-of coder (wire/take-blob in)), :create-revision created, :mod-revision changed})))

(defn- taken [coder ^ByteBuffer in]
  (vec (repeatedly (.getInt in) (fn [] {:key   (key-of coder (wire/take-blob in))
                                        :value (value-of coder (wire/take-blob in))}))))

(defn- result [coder ^ByteBuffer in]
  (case (long (.get in))
    1 {:existed? (flag in)}
    2 {:value (.getLong in)}
    3 {:count (.getInt in), :more? (flag in)}
    4 (found coder in)
    5 {:key (key-of coder (wire/take-blob in))}
    6 {:entries (taken coder in)}
    7 (let [again? (flag in)]
        {:entries (taken coder in), :again? again?})))

(defn- results [coder ^ByteBuffer in]
  (let [n (bit-and (.getShort in) 0xffff)]
    (loop [i 0, out []]
      (if (= i n)
        out
        (recur (inc i) (conj out (result coder in)))))))

(defn outcome
  "The answer to a [[command]]: `:succeeded? :revision :results`, with one map for each executed write: `{:existed? bool}`, `{:value n}`
  of an :add, `{:key k}` of an :append, `{:entries [{:key k :value v} ...]}` of a :take, or of a :get the entry, nil if there is none. If a guard failed, also `:failed-guard`, its position, and `:current`, its key's
  entry: nil, or `:value :create-revision :mod-revision`."
  [coder payload]
  (let [in         (wire/buffer payload)
        succeeded? (flag in)
        revision   (.getLong in)
        failed     (bit-and (.getShort in) 0xffff)]
    (if (= failed 0xffff)
      {:succeeded? succeeded?, :revision revision, :results (results coder in)}
      (let [current (found coder in)]
        {:succeeded? succeeded?, :revision revision, :failed-guard failed, :current current, :results (results coder in)}))))

(defn decoded-outcome
  "Decodes the [[outcome]] of `txn` that was read with [[encoded]]. The transaction has run by now, so a failure has
  `:succeeded?` and `:revision` as well as the `:key`."
  [coder txn {:keys [succeeded? revision failed-guard current results] :as outcome}]
  (let [entry  (fn [k found] (update found :value #(value-at coder k % {:succeeded? succeeded?, :revision revision})))
        result (fn [found write]
                 (cond
                   (:mod-revision found) (entry (second write) found)
                   (:key found)          (update found :key #(key-of coder %))
                   (:entries found)      (update found :entries (partial mapv #(decoded-entry coder %)))
                   :else                 found))]
    (cond-> outcome
      current                                     (assoc :current (entry (second (nth (:if txn) failed-guard)) current))
      (not-every? #(contains? % :existed?) results) (assoc :results (mapv result results (get txn (if succeeded? :then :else)))))))

(defn after-prefix
  "The smallest bytes greater than all that begin with `prefix`, whose first byte is a space."
  ^bytes [^bytes prefix]
  (let [last-byte (long (loop [i (dec (alength prefix))]
                          (if (= -1 (aget prefix i)) (recur (dec i)) i)))
        out       (Arrays/copyOf prefix (int (inc last-byte)))]
    (aset out last-byte (unchecked-byte (inc (aget out last-byte))))
    out))

(defn others
  "The engine compares bytes, so what it finds below `prefix` includes keys that do not begin with it. Returns what exactly those begin with, see
  [[keys/others]]; nil if there can be none. They are the last in the order of the keys."
  ^bytes [coder prefix]
  (let [^bytes encoded (prefix-bytes coder prefix)]
    (when (= typed-space (aget encoded 0))
      (keys/others encoded))))

(defn begins-with?
  "True if the bytes `k` begin with the bytes `beginning`."
  [^bytes k ^bytes beginning]
  (let [n (alength beginning)]
    (and (<= n (alength k))
         (Arrays/equals k 0 n beginning 0 n))))

(defn key-range
  "The range of the keys that begin with `prefix`, from the key `:from` on and before the key `:to`, if they are given: two byte arrays."
  [coder prefix {:keys [from to] :as opts}]
  (let [^bytes start (prefix-bytes coder prefix)
        ^bytes end   (or (others coder prefix) (after-prefix start))
        ^bytes from  (if (contains? opts :from) (key-bytes coder from) start)
        ^bytes to    (if (contains? opts :to) (key-bytes coder to) end)]
    [(if (pos? (Arrays/compareUnsigned from start)) from start)
     (if (neg? (Arrays/compareUnsigned to end)) to end)]))

(defn delete-range-command
  "The bytes of a transaction that removes the first keys of a [[key-range]], as many as one may; its result is `{:count n :more? bool}`."
  (^bytes [range] (delete-range-command range nil nil))
  (^bytes [[from to] coder guards]
   (let [out (wire/sink)]
     (wire/u8! out 1)
     (each! out "guards" guards #(guard! coder out %))
     (-> out (wire/u16! 1)
         (wire/u8! 5) (wire/blob! from) (wire/blob! to) (wire/u32! 0)
         (wire/u16! 0) wire/built))))

;; ------------------------------------------------------------------------------------------------------- reads

(defn get-request ^bytes [coder consistency k]
  (-> (wire/sink) (wire/u8! consistency) (wire/u8! 1) (wire/blob! (key-bytes coder k)) wire/built))

(defn get-answer
  "nil, or `:value :revision :create-revision :mod-revision`."
  [coder payload]
  (let [in       (wire/buffer payload)
        revision (.getLong in)]
    (some-> (found coder in) (assoc :revision revision))))

(defn total-request
  "Asks what a declared prefix counts; the answer is that of a get."
  ^bytes [coder consistency prefix]
  (-> (wire/sink) (wire/u8! consistency) (wire/u8! 7) (wire/blob! (prefix-bytes coder prefix)) wire/built))

(defn ttl-request
  "Asks when `k` expires; see [[ttl-answer]]."
  ^bytes [coder consistency k]
  (-> (wire/sink) (wire/u8! consistency) (wire/u8! 9) (wire/blob! (key-bytes coder k)) wire/built))

(defn ttl-answer
  "nil for a missing key, else `{}`, `{:ttl-ms left}`, `{:expires-at Instant}` or `{:ephemeral? true}`."
  [payload]
  (let [{:keys [expires-at] :as expiry} (:value (get-answer typed payload))]
    (cond-> expiry expires-at (assoc :expires-at (Instant/ofEpochMilli expires-at)))))

(defn session-request
  "Asks about the session of an incarnation of a node, in the partition of the encoded key `k`."
  ^bytes [consistency k {:keys [node incarnation]}]
  (-> (wire/sink) (wire/u8! consistency) (wire/u8! 10) (wire/blob! k) (wire/u64! node) (wire/u64! incarnation) wire/built))

(defn session-answer
  "The revision up to which that node's ephemeral writes have expired. Negative while they are still being deleted."
  [payload]
  (let [in       (wire/buffer payload)
        revision (.getLong in)
        began    (.getLong in)]
    (if (zero? began) revision (dec began))))

(defn declared-request
  "Lists up to `limit` declared prefixes (0: as many as fit) that begin with the encoded `prefix` and, unless it is nil,
  follow the encoded prefix `after`; see [[declared-answer]]."
  ^bytes [consistency prefix after limit]
  (let [out (-> (wire/sink) (wire/u8! consistency) (wire/u8! 8) (wire/blob! prefix) (wire/u8! (if after 1 0)))]
    (some->> after (wire/blob! out))
    (-> out (wire/u32! limit) wire/built)))

(defn scan-request ^bytes [coder consistency prefix {:keys [after limit keys-only?] :as opts}]
  (let [out (wire/sink)]
    (-> out (wire/u8! consistency) (wire/u8! 2) (wire/blob! (prefix-bytes coder prefix)))
    (if (contains? opts :after)
      (-> out (wire/u8! 1) (wire/blob! (key-bytes coder after)))
      (wire/u8! out 0))
    (-> out (wire/u32! limit) (wire/u8! (if keys-only? 1 0)) wire/built)))

(defn- scanned [coder k ^ByteBuffer in keys-only?]
  (let [created (.getLong in)
        changed (.getLong in)
        value   (wire/take-blob in)
        k       (key-of coder k)]
    (cond-> {:key k, :create-revision created, :mod-revision changed}
      (not keys-only?) (assoc :value (value-at coder k value nil)))))

(defn- scanned-all
  "Ends before the keys that begin with `others`, unless that is nil."
  [coder ^ByteBuffer in keys-only? others]
  (let [revision (.getLong in)
        more?    (flag in)
        n        (bit-and (.getInt in) 0xffffffff)]
    (loop [i 0, out []]
      (if (= i n)
        {:revision revision, :entries out, :more? more?}
        (let [k (wire/take-blob in)]
          (if (and others (begins-with? k others))
            {:revision revision, :entries out, :more? false}
            (recur (inc i) (conj out (scanned coder k in keys-only?)))))))))

(defn scan-answer
  "`:revision :entries :more?`, and if there are more, `:next`, the last key. `others` are those of the scan's prefix, see [[others]]."
  ([coder keys-only? payload] (scan-answer coder keys-only? nil payload))
  ([coder keys-only? others payload]
   (let [{:keys [entries more?] :as answer} (scanned-all coder (wire/buffer payload) keys-only? others)]
     (cond-> answer
       (and more? (seq entries)) (assoc :next (:key (peek entries)))))))

(def ^:private totals
  (reify Coder
    (key-of [_ bytes] bytes)
    (value-of [_ bytes] (value-of typed bytes))))

(defn declared-answer
  "As [[scan-answer]]; each `:key`, and `:next`, is an encoded prefix, and each `:value` the map of its totals."
  [payload]
  (scan-answer totals false payload))

(defn next-after
  "The last key in the `payload` of a scan with more behind it, else nil. The scan must be one with values. Decodes nothing, so that the next
  part can be asked for at once."
  ^bytes [payload]
  (let [in    (wire/buffer payload)
        _     (.getLong in)
        more? (flag in)
        n     (.getInt in)
        skip! (fn [] (let [size (.getInt in)] (.position in (+ (.position in) size))))]
    (when (and more? (pos? n))
      (dotimes [_ (dec n)]
        (skip!)
        (.position in (+ (.position in) 16))
        (skip!))
      (wire/take-blob in))))

(defn reduce-scanned
  "Reduces the entries in the `payload` of a scan: `(f acc k revision value)` gets key and value as bytes and the revision of the last change."
  [f init payload]
  (let [in (wire/buffer payload)
        _  (.position in 9)
        n  (.getInt in)]
    (loop [i 0, acc init]
      (if (= i n)
        acc
        (let [k       (wire/take-blob in)
              _       (.getLong in)
              changed (.getLong in)]
          (recur (inc i) (f acc k changed (wire/take-blob in))))))))

(defn walk-request
  "Begins a walk over a [[key-range]]."
  ^bytes [consistency [from to] reverse?]
  (-> (wire/sink) (wire/u8! consistency) (wire/u8! 4) (wire/blob! from) (wire/blob! to) (wire/u8! (if reverse? 1 0)) wire/built))

(defn next-request
  "Asks for the next part of `walk`, whose state is fixed."
  ^bytes [walk]
  (-> (wire/sink) (wire/u8! (:local wire/consistencies)) (wire/u8! 5) (wire/u64! walk) wire/built))

(defn end-request
  "Ends `walk`."
  ^bytes [walk]
  (-> (wire/sink) (wire/u8! (:local wire/consistencies)) (wire/u8! 6) (wire/u64! walk) wire/built))

(defn walk-answer
  "`:revision :entries`, and if there are more, `:walk`, for the [[next-request]]."
  [coder payload]
  (let [in (wire/buffer payload)
        {:keys [more?] :as answer} (scanned-all coder in false nil)]
    (cond-> (dissoc answer :more?)
      more? (assoc :walk (.getLong in)))))

(defn count-bytes-request
  "Counts the keys whose bytes begin with `encoded`."
  ^bytes [consistency encoded]
  (-> (wire/sink) (wire/u8! consistency) (wire/u8! 3) (wire/blob! encoded) wire/built))

(defn count-request ^bytes [coder consistency prefix]
  (count-bytes-request consistency (prefix-bytes coder prefix)))

(defn count-answer [payload]
  (let [in (wire/buffer payload)]
    (.getLong in)
    (.getLong in)))

;; ----------------------------------------------------------------------------------------------------- watches

(defn watch-request
  "The body of op-watch. With `progress?` the watch also gets a progress event after each batch of transactions that changed its keys."
  ^bytes [coder from-revision prefix? progress? k]
  (-> (wire/sink)
      (wire/u64! from-revision)
      (wire/u8! (+ (if prefix? 0 1) (if progress? 2 0)))
      (wire/blob! (if prefix? (prefix-bytes coder k) (key-bytes coder k)))
      wire/built))

(defn revision-of
  "The revision of an event."
  ^long [^bytes event]
  (.getLong (wire/buffer event) 1))

(defn concerns?
  "Whether a watch gets `event`: not if its key begins with the `others` of the watch's prefix, see [[others]]."
  [others ^bytes event]
  (or (nil? others)
      (< 2 (aget event 0))
      (not (begins-with? (wire/take-blob (.position (wire/buffer event) 9)) others))))

(defn event
  "An event of a watch as a map with `:type`."
  [coder ^bytes bytes]
  (let [in   (wire/buffer bytes)
        kind (long (.get in))
        n    (.getLong in)]
    (case kind
      1 (let [k       (key-of coder (wire/take-blob in))
              created (.getLong in)]
          {:type :put, :key k, :value (value-at coder k (wire/take-blob in) {:revision n}), :revision n, :create-revision created})
      2 {:type :delete, :key (key-of coder (wire/take-blob in)), :revision n}
      3 {:type :compacted, :oldest n}
      4 {:type :progress, :revision n}
      {:type :unknown, :kind kind})))
