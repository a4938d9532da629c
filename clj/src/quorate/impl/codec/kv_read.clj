(ns quorate.impl.codec.kv-read
  "Encodes the key-value store's reads and decodes their responses."
  (:require [quorate.impl.codec.kv-op
             :refer [Coder begins-with? flag found key-bytes key-of prefix-bytes typed value-at value-of]]
            [quorate.impl.codec.wire :as wire])
  (:import (java.nio ByteBuffer)
           (java.time Instant)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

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
  "nil for a missing key, else `{}`, `{:ttl-ms left}`, `{:expires-at Instant}` or `{:ephemeral? true}`, with the key's
  `:mod-revision` as metadata."
  [payload]
  (when-let [{{:keys [expires-at] :as expiry} :value, :as found} (get-answer typed payload)]
    (cond-> (with-meta expiry (select-keys found [:mod-revision]))
      expires-at (assoc :expires-at (Instant/ofEpochMilli expires-at)))))

(defn session-request
  "Asks about the session of an incarnation of a node, in the partition of the encoded key `k`."
  ^bytes [consistency k {:keys [node incarnation]}]
  (-> (wire/sink) (wire/u8! consistency) (wire/u8! 10) (wire/blob! k) (wire/u64! node)
      (wire/u64! incarnation) wire/built))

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
  "`:revision :entries :more?`, and if there are more, `:next`, the last key. `others` are those of the scan's prefix,
  see [[kv-op/others]]."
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
  "The last key in the `payload` of a scan with more behind it, else nil. The scan must be one with values. Decodes
  nothing, so that the next part can be asked for at once."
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
  "Reduces the entries in the `payload` of a scan: `(f acc k revision value)` gets key and value as bytes and the
  revision of the last change."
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
  "Begins a walk over a [[kv-op/key-range]]."
  ^bytes [consistency [from to] reverse?]
  (-> (wire/sink) (wire/u8! consistency) (wire/u8! 4) (wire/blob! from) (wire/blob! to)
      (wire/u8! (if reverse? 1 0)) wire/built))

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
