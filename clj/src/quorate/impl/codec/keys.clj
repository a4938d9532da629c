(ns quorate.impl.codec.keys
  "Encodes keys as bytes: equal keys have the same bytes, and bytes sort like keys.

  Similar to FoundationDB's tuple layer. Each element begins with a tag; texts and vectors end with a zero byte (a zero
  inside a text is `00 ff`). So the encoding of a prefix of a text or vector is a prefix of its bytes.

      02                                   nil
      03 · 04                              false · true
      10 length-and-sign, magnitude        integers of any size, 1 and 1N alike
      11 ieee bits, sign flipped           doubles and floats; -0.0 is 0.0
      12 sign, exponent, digits, 00        BigDecimals; 1.0M and 1.00M are the same key, as they are equal in Clojure
      13 integer, integer                  ratios (grouped by numerator, not by value)
      20 text 00                           strings, by code point
      21 · 22  (01 | 02 text 00) text 00   keywords · symbols: namespace or none, name
      23 u16                               chars
      24 16 bytes                          UUIDs
      25 i64 · 26 i64 u32                  java.util.Date, ms · java.time.Instant, seconds and nanoseconds
      27 bytes 00                          byte arrays, by content
      28 type u8, elements 00              other java.time values and URIs, see `quorate.impl.codec.jdk-types`
      30 elements 00                       vectors, lists, sequences; the same key, as they are equal in Clojure

  Everything else is refused: maps, sets, records, NaN (which does not equal itself), and objects that are not values."
  (:require [quorate.impl.codec.abi :as abi]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.jdk-types :as jdk-types])
  (:import (clojure.lang BigInt Keyword Ratio Sequential Symbol)
           (java.io ByteArrayOutputStream)
           (java.math BigDecimal BigInteger)
           (java.nio ByteBuffer)
           (java.nio.charset StandardCharsets)
           (java.time Instant)
           (java.util Arrays Date List UUID)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const depth-max "Maximum nesting of vectors in keys." 32)

(defn- refuse! [x because]
  (throw (errors/error :raft/unreadable
                       (str "This cannot be a key: " (when (some? x) (.getName (class x))) "; " because ".")
                       {:class (class x)})))

;; ---------------------------------------------------------------------------------------------------- encoding

(defn- check-size! [x ^long size]
  (when (> size abi/key-bytes-max)
    (refuse! x (str "a key has at most " abi/key-bytes-max " bytes"))))

(defn- u8! [^ByteArrayOutputStream out ^long n]
  (.write out (unchecked-int n)))

(defn- big-endian! [^ByteArrayOutputStream out ^long n ^long bytes]
  (loop [shift (* 8 (dec bytes))]
    (when (>= shift 0)
      (u8! out (unsigned-bit-shift-right n shift))
      (recur (- shift 8)))))

(defn- raw! [^ByteArrayOutputStream out ^bytes bytes]
  (.write out bytes 0 (alength bytes)))

(defn- escaped! [^ByteArrayOutputStream out ^bytes bytes]
  (check-size! bytes (alength bytes))
  ;; In runs, since each write takes the stream's lock.
  (loop [from 0, i 0]
    (cond
      (== i (alength bytes))        (.write out bytes from (- i from))
      (zero? (long (aget bytes i))) (do (.write out bytes from (- (inc i) from))
                                        (u8! out 0xff)
                                        (recur (inc i) (inc i)))
      :else                         (recur from (inc i)))))

(defn- utf-8
  "The bytes of `text`. Refuses lone surrogates, which UTF-8 cannot represent and `getBytes` would turn into question
  marks."
  ^bytes [^String text]
  (check-size! text (.length text))
  (let [bytes (.getBytes text StandardCharsets/UTF_8)]
    (when-not (.equals text (String. bytes StandardCharsets/UTF_8))
      (refuse! text "it contains an unpaired surrogate"))
    bytes))

(defn- text! [out text]
  (escaped! out (utf-8 text))
  (u8! out 0))

(defn- complement!
  "Inverts every bit of `bytes`, in place."
  [^bytes bytes]
  (dotimes [i (alength bytes)]
    (aset bytes i (unchecked-byte (bit-not (aget bytes i))))))

(defn- magnitude ^bytes [^BigInteger n]
  (let [bytes (.toByteArray (.abs n))]
    (if (and (> (alength bytes) 1) (zero? (aget bytes 0)))
      (Arrays/copyOfRange bytes 1 (alength bytes))
      bytes)))

(defn- integer!
  "Writes length and sign in one byte, 0x80 for zero; a length of 100 bytes or more follows in four bytes. The magnitude
  of a negative number is complemented, so that it sorts in reverse."
  [out ^BigInteger n]
  (let [sign  (.signum n)
        bytes (if (zero? sign) (byte-array 0) (magnitude n))
        size  (alength bytes)
        short (min size 100)]
    (u8! out (+ 0x80 (* sign short)))
    (when (= short 100)
      (big-endian! out (if (neg? sign) (bit-not size) size) 4))
    (when (neg? sign) (complement! bytes))
    (raw! out bytes)))

(defn- flipped
  "The bits of a signed number or a double, changed so that they sort correctly as unsigned bytes."
  ^long [^long bits]
  (bit-xor bits Long/MIN_VALUE))

(defn- double! [out ^double d]
  (when (Double/isNaN d)
    (refuse! d "NaN does not equal itself"))
  (let [bits (Double/doubleToLongBits (+ d 0.0))]
    (big-endian! out (if (neg? bits) (bit-not bits) (flipped bits)) 8)))

(defn- decimal!
  "Sign, then exponent and digits of `0.digits × 10^exponent`, complemented as a whole for negatives."
  [out ^BigDecimal d]
  (let [sign (.signum d)]
    (u8! out (inc sign))
    (when-not (zero? sign)
      (let [plain    (.stripTrailingZeros (.abs d))
            exponent (- (long (.precision plain)) (long (.scale plain)))
            body     (ByteArrayOutputStream.)]
        (big-endian! body (flipped exponent) 8)
        (raw! body (.getBytes (str (.unscaledValue plain)) StandardCharsets/US_ASCII))
        (u8! body 0)
        (let [bytes (.toByteArray body)]
          (when (neg? sign) (complement! bytes))
          (raw! out bytes))))))

(defn- number! [out ^Number n]
  (cond
    (or (instance? Long n) (instance? Integer n) (instance? Short n) (instance? Byte n))
    (do (u8! out 0x10) (integer! out (BigInteger/valueOf (.longValue n))))

    (instance? BigInt n)     (do (u8! out 0x10) (integer! out (.toBigInteger ^BigInt n)))
    (instance? BigInteger n) (do (u8! out 0x10) (integer! out n))
    (or (instance? Double n) (instance? Float n)) (do (u8! out 0x11) (double! out (.doubleValue n)))
    (instance? BigDecimal n) (do (u8! out 0x12) (decimal! out n))
    (instance? Ratio n)      (do (u8! out 0x13)
                                 (integer! out (.numerator ^Ratio n))
                                 (integer! out (.denominator ^Ratio n)))
    :else                    (refuse! n "this kind of number has no EDN form")))

(defn- named! [out tag x]
  (u8! out tag)
  (if-let [space (namespace x)]
    (do (u8! out 2) (text! out space))
    (u8! out 1))
  (text! out (name x)))

(defn- date! [out ^Date d]
  (when-not (identical? Date (class d))
    (refuse! d "use java.util.Date or java.time.Instant"))
  (u8! out 0x25)
  (big-endian! out (flipped (.getTime d)) 8))

(defn- instant! [out ^Instant i]
  (u8! out 0x26)
  (big-endian! out (flipped (.getEpochSecond i)) 8)
  (big-endian! out (.getNano i) 4))

(defn- vector-like?
  "True for everything that equals a vector of the same elements in Clojure, including Java's lists."
  [x]
  (and (or (instance? Sequential x) (instance? List x))
       (not (instance? clojure.core.Eduction x))))

(declare element!)

(defn- elements! [^ByteArrayOutputStream out xs ^long depth]
  (when (>= depth depth-max)
    (refuse! xs (str "vectors in keys may be nested at most " depth-max " deep")))
  (doseq [x xs]
    (check-size! xs (.size out))
    (element! out x (inc depth))))

(defn- jdk-type! [out {:keys [number parts]} x]
  (u8! out 0x28)
  (u8! out number)
  (elements! out (or (parts x) (refuse! x "its text reads back as something else")) 0)
  (u8! out 0))

(defn- element! [out x ^long depth]
  (cond
    (string? x)              (do (u8! out 0x20) (text! out x))
    (instance? Keyword x)    (named! out 0x21 x)
    (number? x)              (number! out x)
    (instance? Symbol x)     (named! out 0x22 x)
    (nil? x)                 (u8! out 0x02)
    (instance? Boolean x)    (u8! out (if (.booleanValue ^Boolean x) 0x04 0x03))
    (instance? UUID x)       (do (u8! out 0x24)
                                 (big-endian! out (.getMostSignificantBits ^UUID x) 8)
                                 (big-endian! out (.getLeastSignificantBits ^UUID x) 8))
    (instance? Date x)       (date! out x)
    (instance? Instant x)    (instant! out x)
    (char? x)                (do (u8! out 0x23) (big-endian! out (int x) 2))
    (bytes? x)               (do (u8! out 0x27) (escaped! out x) (u8! out 0))
    (vector-like? x)         (do (u8! out 0x30) (elements! out x depth) (u8! out 0))
    (jdk-types/type-of x)    (jdk-type! out (jdk-types/type-of x) x)

    :else (refuse! x
                   (str "keys are strings, keywords and other EDN scalars, java.time values, URIs, and vectors of them"
                        " (:writers apply only to values)")))
  nil)

(defn- finished ^bytes [^ByteArrayOutputStream out x]
  (check-size! x (.size out))
  (.toByteArray out))

(defn encode
  "The bytes of the key `x`, after the byte `space`. Throws ex-info `:raft/unreadable` if `x` cannot be a key."
  ^bytes [^long space x]
  (let [out (ByteArrayOutputStream. 32)]
    (u8! out space)
    (element! out x 0)
    (finished out x)))

(defn encode-prefix
  "The common prefix of the bytes of all keys that begin with `x`: for a string, strings that begin with it; for a
  vector, vectors that begin with its elements; for nil, all keys. Throws ex-info `:raft/unreadable` for anything else."
  ^bytes [^long space x]
  (let [out (ByteArrayOutputStream. 32)]
    (u8! out space)
    (cond
      (nil? x)         nil
      (string? x)      (do (u8! out 0x20) (escaped! out (utf-8 x)))
      (vector-like? x) (do (u8! out 0x30) (elements! out x 0))
      :else            (refuse! x "a prefix is a string, a vector, or nil for all keys"))
    (finished out x)))

(defn check-key
  "Returns `k` if it can be a key. Throws like [[encode]]."
  [k]
  (encode 0 k)
  k)

(defn others
  "The bytes of some keys begin like those of `x`, see [[encode-prefix]], although they do not begin with it: a text
  that ends `x` goes on in them, after a zero. So [\"a\\u0000b\"] has the bytes of the prefix [\"a\"]. Returns what the
  bytes of exactly those keys begin with, given the `prefix` of `x`; nil if there can be none."
  ^bytes [^bytes prefix]
  (let [n (alength prefix)]
    ;; In a prefix that is a string, ff follows each zero.
    (when (zero? (aget prefix (dec n)))
      (let [out (Arrays/copyOf prefix (inc n))]
        (aset out n (unchecked-byte 0xff))
        out))))

;; ---------------------------------------------------------------------------------------------------- decoding

(defn- next-u8 ^long [^ByteBuffer in]
  (bit-and (long (.get in)) 0xff))

(defn- ends-here?
  "True at a zero byte that is an end marker, not an escaped zero."
  [^ByteBuffer in]
  (let [at (.position in)]
    (and (zero? (.get in at))
         (not (and (< (inc at) (.limit in))
                   (= -1 (.get in (inc at))))))))

(defn- next-escaped ^bytes [^ByteBuffer in]
  (let [out (ByteArrayOutputStream.)]
    (loop []
      (if (ends-here? in)
        (.get in)
        (let [b (next-u8 in)]
          (u8! out b)
          (when (zero? b) (.get in))
          (recur))))
    (.toByteArray out)))

(defn- next-text ^String [in]
  (String. ^bytes (next-escaped in) StandardCharsets/UTF_8))

(defn- next-bytes ^bytes [^ByteBuffer in ^long n]
  (when-not (<= 0 n (.remaining in))
    (throw (java.nio.BufferUnderflowException.)))
  (let [out (byte-array n)]
    (.get in out)
    out))

(defn- next-integer
  "An integer of any size; [[next-whole]] is faster for small ones."
  ^BigInteger [^ByteBuffer in]
  (let [marker    (- (next-u8 in) 0x80)
        negative? (neg? marker)
        short     (abs marker)
        size      (if (= short 100)
                    (let [n (.getInt in)] (long (if negative? (bit-not n) n)))
                    short)
        ^bytes bytes (next-bytes in size)]
    (when negative? (complement! bytes))
    (BigInteger. (int (Long/signum marker)) bytes)))

(defn- next-double ^double [^ByteBuffer in]
  (let [bits (.getLong in)]
    (Double/longBitsToDouble (if (neg? bits) (flipped bits) (bit-not bits)))))

(defn- digits-until
  "The text up to the byte `end`, each byte complemented when `negative?`."
  [^ByteBuffer in negative?]
  (let [sb (StringBuilder.)]
    (loop []
      (let [b (next-u8 in)
            b (if negative? (bit-xor b 0xff) b)]
        (when-not (zero? b)
          (.append sb (char b))
          (recur))))
    (str sb)))

(defn- next-decimal ^BigDecimal [^ByteBuffer in]
  (let [sign (dec (next-u8 in))]
    (if (zero? sign)
      BigDecimal/ZERO
      (let [bits     (.getLong in)
            exponent (flipped (if (neg? sign) (bit-not bits) bits))
            ^String digits (digits-until in (neg? sign))
            d        (BigDecimal. (BigInteger. digits) (int (- (.length digits) exponent)))]
        (if (neg? sign) (.negate d) d)))))

(defn- next-named [make ^ByteBuffer in]
  (if (= 2 (next-u8 in))
    (let [space (next-text in)] (make space (next-text in)))
    (make (next-text in))))

(declare next-element)

(defn- next-elements [^ByteBuffer in]
  (loop [xs (transient [])]
    (if (ends-here? in)
      (do (.get in) (persistent! xs))
      (recur (conj! xs (next-element in))))))

(defn- plain-integer
  "A long when it fits, otherwise a BigInt."
  [^BigInteger n]
  (if (< (.bitLength n) 64)
    (.longValue n)
    (BigInt/fromBigInteger n)))

(defn- next-small
  "The integer whose magnitude has the next `size` bytes, 7 at most, each inverted if it is `negative?`."
  ^long [^ByteBuffer in ^long size negative?]
  (let [mask (if negative? 0xff 0)]
    (loop [i 0, n 0]
      (if (< i size)
        (recur (inc i) (bit-or (bit-shift-left n 8) (bit-xor (next-u8 in) mask)))
        (if negative? (- n) n)))))

(defn- next-whole
  "A long when it fits, otherwise a BigInt."
  [^ByteBuffer in]
  (let [marker (- (bit-and (long (.get in (.position in))) 0xff) 0x80)]
    (if (< (abs marker) 8)
      (do (.get in)
          (next-small in (abs marker) (neg? marker)))
      (plain-integer (next-integer in)))))

(defn- next-jdk-type [in]
  (let [{:keys [tag build]} (or (jdk-types/by-number (next-u8 in))
                                (throw (errors/error :raft/corrupt "These bytes are not a valid quorate.kv key.")))
        parts (next-elements in)]
    (try
      (apply build parts)
      (catch java.time.zone.ZoneRulesException e
        (throw (errors/error :raft/undecodable (str "A key cannot be decoded: " (ex-message e) ". Update this JVM.")
                             {:tag tag} e)))
      (catch Exception e
        (throw (errors/error :raft/corrupt "These bytes are not a valid quorate.kv key." nil e))))))

(defn- next-element [^ByteBuffer in]
  (case (next-u8 in)
    0x02 nil
    0x03 false
    0x04 true
    0x10 (next-whole in)
    0x11 (next-double in)
    0x12 (next-decimal in)
    0x13 (let [numerator (next-integer in)] (Ratio. numerator (next-integer in)))
    0x20 (next-text in)
    0x21 (next-named keyword in)
    0x22 (next-named symbol in)
    0x23 (.getChar in)
    0x24 (let [high (.getLong in)] (UUID. high (.getLong in)))
    0x25 (Date. (flipped (.getLong in)))
    0x26 (let [seconds (flipped (.getLong in))] (Instant/ofEpochSecond seconds (.getInt in)))
    0x27 (next-escaped in)
    0x28 (next-jdk-type in)
    0x30 (next-elements in)
    (throw (errors/error :raft/corrupt "These bytes are not a valid quorate.kv key."))))

(defn- decoded
  "The result of `(f in)`, where `in` reads `bytes` from `from` on. Throws ex-info `:raft/corrupt` if the bytes are not
  a key."
  [^bytes bytes ^long from f]
  (let [in (ByteBuffer/wrap bytes from (- (alength bytes) from))]
    (try
      (f in)
      (catch java.nio.BufferUnderflowException e
        (throw (errors/error :raft/corrupt "These bytes are not a valid quorate.kv key." nil e)))
      (catch IndexOutOfBoundsException e
        (throw (errors/error :raft/corrupt "These bytes are not a valid quorate.kv key." nil e))))))

(defn decode
  "The key in `bytes`, without its space. It equals the encoded key, but integers are longs if they fit, and sequences
  are vectors. Throws ex-info `:raft/corrupt` if the bytes are not a key."
  [bytes]
  (decoded bytes 1 next-element))

(defn decode-last
  "The last element of the key in `bytes`, a vector of one element more than a prefix, whose encoding has the length
  `from`. `none` if the vector has none or more. Throws like [[decode]]."
  [bytes from none]
  (decoded bytes from
           (fn [^ByteBuffer in]
             ;; ff: the prefix ended in the middle of a text, at an escaped zero.
             (if (or (ends-here? in) (= -1 (.get in (.position in))))
               none
               (let [found (next-element in)]
                 (if (and (ends-here? in) (= 1 (.remaining in)))
                   found
                   none))))))

;; ------------------------------------------------------------------------------------------------------- types

(defn- element-starts
  "The positions of the tags of the next element of `in`, and of the elements inside it."
  [^ByteBuffer in]
  (let [start (.position in)]
    (if (= 0x30 (next-u8 in))
      (loop [starts [start]]
        (if (ends-here? in)
          (do (.get in) starts)
          (recur (into starts (element-starts in)))))
      (do (next-element (.position in start))
          [start]))))

(defn other-types
  "The ranges `[from to]` of the keys that sort on this `side`, `:before` or `:after`, of the encoded key `k` because
  their first element that differs has another type. No `from` is a key."
  [^bytes k side]
  (for [start (decoded k 1 element-starts)
        :let  [start      (long start)
               with       (fn [tags] (byte-array (concat (take start k) (map unchecked-byte tags))))
               tag        (long (aget k start))
               [own next] (case tag
                            (0x03 0x04) [[0x03] [0x05]]
                            0x28        (let [number (long (aget k (inc start)))] [[tag number] [tag (inc number)]])
                            0x02        [[tag] [tag 0xff]]
                            [[tag] [(inc tag)]])]]
    (if (= :before side)
      [(with [0x01]) (with own)]
      [(with next) (with [0xff])])))
