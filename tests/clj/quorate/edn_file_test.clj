(ns quorate.edn-file-test
  "The reader of snapshots reads a stream as clojure.edn does, wherever its buffer ends, and fails cleanly on damage."
  (:require [clojure.edn :as edn]
            [clojure.string :as str]
            [clojure.test :refer [deftest is]]
            [quorate.clusters :refer [failure]]
            [quorate.impl.codec :as codec]
            [quorate.impl.codec.snapshots :as snapshots]
            [quorate.states :as states])
  (:import (java.io ByteArrayInputStream ByteArrayOutputStream IOException InputStream PushbackReader StringReader)
           (java.time Instant)
           (java.util Random)
           (quorate.impl Dates EdnBytes)))

(set! *warn-on-reflection* true)

(def ^:private plain (codec/types states/config))
(def ^:private typed (codec/machine-types states/config))

(defn- outcome
  "What a reducer could observe of `(f)`, or ::failed if it throws one of Quorate's errors."
  [f]
  (try (states/observed (f))
       (catch clojure.lang.ExceptionInfo e
         (if (#{:raft/corrupt :raft/undecodable} (:error (ex-data e))) ::failed (throw e)))))

(defn- by-clojure [^bytes snapshot]
  (let [in   (PushbackReader. (StringReader. (String. snapshot 1 (dec (alength snapshot)) "UTF-8")))
        opts (:options (:tags plain))]
    (try
      (let [[value more] [(edn/read opts in) (edn/read opts in)]]
        (if (and (not= (:eof opts) value) (= (:eof opts) more)) (states/observed value) ::failed))
      ;; It may compare keys of different hashes, which a snapshot's reader does not.
      (catch ClassCastException _ ::incomparable)
      (catch NullPointerException _ ::incomparable)
      (catch Exception _ ::failed)
      (catch AssertionError _ ::failed))))

(defn- streamed [types snapshot buffer-bytes]
  (binding [snapshots/*buffer-bytes* buffer-bytes]
    (outcome #(snapshots/read-value types (ByteArrayInputStream. snapshot)))))

(defn- as-entry
  "What the fast reader makes of the text as an entry; ::failed if it leaves that to clojure.edn."
  [^bytes snapshot]
  (let [value (EdnBytes/read snapshot 1 (alength snapshot) (:tagged (:tags plain)))]
    (if (identical? EdnBytes/NOT_HERE value) ::failed (states/observed value))))

(defn- snapshot-of [types seed]
  (let [out (ByteArrayOutputStream.)]
    (when-not (failure (snapshots/write! types (states/state seed) out))
      (.toByteArray out))))

(defn- of-text [^String text]
  (.getBytes (str (char snapshots/plain-format) text) "UTF-8"))

(deftest all-that-is-written-is-read-as-by-clojure-edn-with-any-buffer
  (doseq [seed (states/seeds 500)
          :let [snapshot (snapshot-of plain seed)]
          :when snapshot
          :let [expected (by-clojure snapshot)]
          :when (not (#{::failed ::incomparable} expected))]
    (is (= expected (as-entry snapshot) (streamed plain snapshot (inc (mod seed 23))) (streamed plain snapshot 4096))
        (str "QUORATE_STATE_SEED=" seed))))

(def ^:private tokens
  ["0" "-0" "12345" "-9223372036854775808" "9223372036854775807" "9223372036854775808" "18446744073709551617" "007"
   "0x1F" "+1" "1N" "-0N" "12345678901234567890123N" "1.50M" "-0.0M" "1.M" "007M" "1E+3M" "123456789.0123456789012M"
   "9999999999999999999M" "1/3" "-1.5" "1." "1.0E-10" "0.30000000000000004" "1e400" "##NaN" "##-Inf" "nil" "true"
   ":a" ":abcdefg" ":abcdefghijklmnopq/rstuvwxyz" ":1" ":größe" "-" "/" "é/ü" "\\a" "\\newline" "\\]" "\\\"" "\\\\"
   "\\," "\\λ" "\\u0041" "\"\"" "\"abcdefghijklmnop\"" "\"λ€\ud83d\ude00\ufffd\"" "\"a\\\\\"" "\"\\\"\\n\\ud800\""
   "#{1}" "#inst \"2024-02-29T12:00:00.001Z\"" "#quorate.states.Account{:id 1, :balance 2}" "#a/b #c/d ()"])

(deftest every-token-is-read-with-the-end-of-the-buffer-at-every-byte
  (doseq [token tokens
          text  [token (str "[" token "]") (str "{" token " " token ", 5 6}")]
          :let  [expected (by-clojure (of-text text))]]
    (is (not (keyword? expected)) text)
    (is (= #{expected}
           (into #{(as-entry (of-text text))}
                 (for [padding (range 65)]
                   (streamed plain (of-text (str (str/join (repeat padding " ")) text)) 64))))
        text)))

(defn- mutated ^bytes [^Random random ^bytes snapshot]
  (let [at     (inc (.nextInt random (dec (alength snapshot))))
        piece  (case (.nextInt random 4)
                 0 [(.nextInt random 256)]
                 1 (.getBytes ^String (nth tokens (.nextInt random (count tokens))) "UTF-8")
                 2 [(int (states/pick random "{}[]()#\"\\ ;^_:.-eMN0"))]
                 3 [])
        resume (if (zero? (.nextInt random 20)) (alength snapshot) (+ at (.nextInt random 3)))]
    (byte-array (map unchecked-byte (concat (take at snapshot) piece (drop resume snapshot))))))

(defn- mutations [types seeds]
  (for [seed  (states/seeds seeds)
        :let  [^bytes snapshot (snapshot-of types seed), random (Random. seed)]
        :when (and snapshot (< (alength snapshot) 1000))
        _     (range 10)]
    [(str "QUORATE_STATE_SEED=" seed) (mutated random snapshot) (inc (.nextInt random 40))]))

(deftest damaged-text-is-read-as-by-clojure-edn-or-fails
  (doseq [[seed snapshot buffer-bytes] (mutations plain 400)
          :let [found    (streamed plain snapshot 4096)
                expected (by-clojure snapshot)]]
    (is (= found (streamed plain snapshot buffer-bytes)) seed)
    (is (contains? (hash-set ::failed expected) (as-entry snapshot)) seed)
    (is (or (= ::incomparable expected) (contains? (hash-set ::failed expected) found)) seed)))

(deftest a-damaged-snapshot-with-types-passes-the-check-exactly-if-it-loads
  (doseq [[seed snapshot buffer-bytes] (mutations typed 400)
          :let [found (streamed typed snapshot buffer-bytes)]]
    (is (= (= ::failed found) (some? (failure (snapshots/check! typed #(ByteArrayInputStream. snapshot))))) seed)))

(deftest instants-are-read-as-java-reads-them
  (let [random (Random. 1)]
    (dotimes [_ 2000]
      (let [unit    (long (states/pick random [1 1000 1000000 1000000000]))
            instant (Instant/ofEpochSecond (- (mod (.nextLong random) 260000000000) 12000000000)
                                           (* unit (quot (.nextInt random 1000000000) unit)))]
        (is (= instant (Dates/instant (str instant)))))))
  (doseq [text ["2024-02-30T00:00:00Z" "2024-01-01T23:59:60Z" "2024-01-01T00:00:00.1234Z" "2024-01-01T00:00:00.Z" ""]]
    (is (nil? (Dates/instant text)) "left to Java")))

(deftest a-token-may-be-larger-than-the-buffer
  (let [state [(str/join (repeat 100000 "λ\"")) (biginteger (str/join (repeat 3000 "9")))]]
    (is (= state (binding [snapshots/*buffer-bytes* 64] (codec/through-snapshot typed state Long/MAX_VALUE))))))

(deftest failures-name-the-byte-but-no-data
  (doseq [text ["[1secret]" "{:secret 1 :secret 2}" "[\"secret" "#uuid \"secret\"" "#inst \"secret\"" "[:secret] 1" ""
                "#quorate/sorted-set #{:secret \"secret\"}" (str/join (repeat 100000 "["))]
          :let [e (try (snapshots/read-value plain (ByteArrayInputStream. (of-text text))) (catch Exception e e))]]
    (is (= :raft/corrupt (:error (ex-data e))))
    (is (re-find #"before byte \d+" (ex-message e)))
    (is (not (re-find #"secret" (pr-str (Throwable->map e)))))))

(deftest an-error-of-the-disk-is-not-taken-for-damage
  (let [in (proxy [InputStream] [] (read ([] snapshots/plain-format) ([_ _ _] (throw (IOException. "disk")))))]
    (is (thrown? IOException (snapshots/read-value plain in)))))
