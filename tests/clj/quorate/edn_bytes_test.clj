(ns quorate.edn-bytes-test
  "The fast EDN reader reads bytes like clojure.edn, or leaves them to it."
  (:require [clojure.edn :as edn]
            [clojure.test :refer [deftest is]]
            [clojure.test.check :as tc]
            [clojure.test.check.generators :as gen]
            [clojure.test.check.properties :as prop]
            [quorate.impl.codec :as codec]
            [quorate.impl.codec.reader :as reader])
  (:import (java.nio.charset StandardCharsets)
           (quorate.impl EdnBytes)))

(set! *warn-on-reflection* true)

(defrecord Point [x y])

(def ^:private tagged (:tagged reader/plain))

(defn- direct
  "The result of the fast reader for `text`; ::left if it leaves the text to clojure.edn."
  [^String text]
  (let [bytes (.getBytes text StandardCharsets/UTF_8)
        found (EdnBytes/read bytes 0 (alength bytes) tagged)]
    (if (identical? EdnBytes/NOT_HERE found) ::left found)))

(defn- by-edn
  "The result of clojure.edn for `text`; ::refused if it throws."
  [^String text]
  (try
    (let [in    (java.io.PushbackReader. (java.io.StringReader. text))
          opts  {:readers @#'reader/readers, :default @#'reader/unknown-tag, :eof ::end}
          value (edn/read opts in)]
      (if (and (not= ::end value) (= ::end (edn/read opts in)))
        value
        ::refused))
    (catch Exception _ ::refused)
    ;; clojure.core's reader for #uuid asserts that its argument is a string.
    (catch AssertionError _ ::refused)))

(defn- whole
  "`x` with its classes and metadata, so that `=` compares them, too."
  [x]
  [(class x) (meta x)
   (cond
     (record? x)     (whole (into {} x))
     (map? x)        (into {} (map (fn [[k v]] [(whole k) (whole v)])) x)
     (set? x)        (into #{} (map whole) x)
     (sequential? x) (mapv whole x)
     (bytes? x)      (vec x)
     (tagged-literal? x) [(:tag x) (whole (:form x))]
     (and (double? x) (Double/isNaN x)) ::nan
     (double? x)     (Double/doubleToRawLongBits x)
     :else           x)])

(defn- within
  "The result of the fast reader for `text` between other bytes, like an entry in a batch."
  [^String text behind]
  (let [bytes (.getBytes (str "[\"a" text behind) StandardCharsets/UTF_8)
        found (EdnBytes/read bytes 3 (+ 3 (alength (.getBytes text StandardCharsets/UTF_8))) tagged)]
    (if (identical? EdnBytes/NOT_HERE found) ::left found)))

(defn- agree?
  "Whether the fast reader reads `text` like clojure.edn, or leaves it to that, at every position."
  [text]
  (let [found (whole (direct text))]
    (and (or (= (whole ::left) found)
             (= found (whole (by-edn text))))
         (every? #(= found (whole (within text %))) ["" "bc def ghijkl" "abcdefghijklmnopqrst" "\u0000\u0001"]))))

(def ^:private pieces
  ["1" "-1" "+1" "0" "-0" "007" "010" "08" "0x1F" "2r101" "1N" "1M" "1/2" "1.5" "-0.0" "1." ".5" "1e10" "1.5E-7" "1e" "123456789012345678"
   "1234567890123456789" "9223372036854775807" "9223372036854775808" "0.1" "123456789.123456789" "1e400" "3.0000000000000004"
   ":a" ":a/b" ":a.b/c-d" ":1" "::a" ":a/" ":/a" ":" ":a:b" ":a#b" ":a/b/c" "a" "a/b" "/" "a'" "-" "." "+a" "-a" "nil" "true" "false"
   "nil?" ":abcdef" ":abcdefg" ":abcdefgh" ":abcdefghijklmno" ":abcdefghijklmnop" ":a_b" ":a!" ":+a" ":a*b+c" ":abcdefg_h" ":abcdefg!h" ":abcdefgλ"
   ":a^b" ":a|b" ":a~" ":a\\b" ":a\u007f" ":a;b" ":a@b" ":abc.def.ghi/jkl-mno" ":abc.def.ghi/jkl-mnp" "\u0000a" ":a\u0000" "\"1234567\"" "\"12345678\""
   "\"123456789\"" "\"1234567λ\"" "\"λ1234567\"" "\"12345678\\n9\"" "\"1234567\\\\\"" "\\a" "\\1" "\\newline" "\\space" "\\u0041" "\\λ" "\\(" "\\" "\"x\"" "\"\"" "\"a\\n\\t\\\"\\\\b\"" "\"\\u0041\"" "\"\\101\""
   "\"\\q\"" "\"λ\"" "\"\ud83d\ude00\"" "\"\ufffd\"" "\"" "[" "]" "{" "}" "(" ")" "#{" "#inst \"2020-01-02\"" "#inst \"x\""
   "#uuid \"00000000-0000-0000-0000-000000000001\"" "#my/tag" "#quorate.edn_bytes_test.Point" "#quorate/bytes \"AAE=\"" "#quorate/date 5"
   "#quorate/queue [1]" "#:a{:b 1}" "#" "#_" "#_ 1" "^" "^:m" "^{:a 1}" ";c\n" ";" "," " " "\n" "\u00a0" "\u2028" "##NaN" "##Inf" "##-Inf"
   "'" "@" "`" "~" "%" "&" "λ" "{:a 1}" "{:a 1 :a 2}" "#{1 1}" "{1}" "[1 [2]]" "(1)" "()" "[]" "{}" "#{}"])

(defn- check! [n property]
  (let [result (tc/quick-check n property)]
    (is (true? (:pass? result)) (pr-str (:seed result) (get-in result [:shrunk :smallest])))))

(deftest times-are-read-as-clojure-edn-reads-them
  (doseq [text ["2024-02-29T12:00:00.001Z" "2024-02-29T12:00:00Z" "2023-02-29T12:00:00Z" "2000-02-29T00:00:00Z" "1900-02-29T00:00:00Z"
                "2024-13-01T00:00:00Z" "2024-00-01T00:00:00Z" "2024-01-00T00:00:00Z" "2024-04-31T00:00:00Z" "2024-01-01T24:00:00Z"
                "2024-01-01T23:59:59.999Z" "2024-01-01T23:59:60Z" "2024-01-01T23:60:00Z" "2024-01-01T00:00:00.1234Z" "2024-01-01T00:00:00.1Z"
                "2024-01-01T00:00:00z" "2024-01-01T00:00:00+01:00" "2024-01-01T00:00:00-00:00" "1969-12-31T23:59:59.999Z" "9999-12-31T23:59:59.999Z"
                "1582-10-10T00:00:00Z" "1583-01-01T00:00:00Z" "0001-01-01T00:00:00Z" "2024-01-01" "2024" "Z" "" "2024/01/01T00:00:00Z"]]
    (is (agree? (str "#inst \"" text "\"")) text))
  (check! 3000 (prop/for-all [ms (gen/choose -100000000000000 250000000000000), at (gen/choose 0 23), c (gen/elements "0123456789-:.TZ")]
                 (let [text (vec (str (java.time.Instant/ofEpochMilli ms)))]
                   (and (agree? (str "#inst \"" (apply str text) "\""))
                        (agree? (str "#inst \"" (apply str (assoc text (min at (dec (count text))) c)) "\"")))))))

(def ^:private any-text
  "Combinations of EDN tokens, with and without space between them, in brackets or not."
  (gen/let [parts   (gen/vector (gen/elements pieces) 0 7)
            between (gen/elements ["" " " ","])
            [open close] (gen/elements [["" ""] ["[" "]"] ["{" "}"] ["(" ")"] ["#{" "}"] ["#my/tag [" "]"]])]
    (str open (apply str (interpose between parts)) close)))

(deftest any-text-is-read-as-clojure-edn-reads-it-or-left-to-it
  (run! #(is (agree? %) (pr-str %)) pieces)
  (check! 20000 (prop/for-all [text any-text] (agree? text))))

(def ^:private plain-value
  (gen/recursive-gen
   (fn [inner]
     (gen/one-of [(gen/vector inner) (gen/list inner) (gen/set inner) (gen/map inner inner)]))
   (gen/one-of [gen/large-integer gen/boolean gen/string gen/keyword gen/keyword-ns gen/symbol gen/symbol-ns gen/uuid (gen/return nil)
                (gen/double* {:NaN? false, :infinite? false}) gen/string-alphanumeric])))

(deftest what-the-writer-writes-is-read-as-clojure-edn-reads-it
  (check! 2000 (prop/for-all [value plain-value]
                 (let [text (String. ^bytes (codec/text-bytes value) StandardCharsets/UTF_8)]
                   (and (= (whole value) (whole (by-edn text)))
                        (agree? text))))))

(deftest damaged-text-is-read-as-clojure-edn-reads-it-or-left-to-it
  ;; Making a value takes ten times as long as checking a text, so each is damaged in several ways.
  (check! 600 (prop/for-all [value   plain-value
                             damages (gen/vector (gen/tuple (gen/choose 0 1000000) (gen/elements pieces)) 10)]
                (let [text (pr-str value)]
                  (every? (fn [[place piece]]
                            (let [at (mod place (inc (count text)))]
                              (and (agree? (str (subs text 0 at) piece (subs text at)))
                                   (agree? (subs text 0 at)))))
                          damages)))))

(deftest bytes-that-are-no-utf-8-are-left-to-clojure-edn
  (doseq [broken [[0xe2 0x82] [0xff] [0xc0 0x80] [0xed 0xa0 0x80] [0xf0 0x9f 0x98]]
          :let [bytes (byte-array (concat [34 97] (map unchecked-byte broken) [34]))]]
    (is (= (edn/read-string (String. bytes StandardCharsets/UTF_8)) (reader/from-bytes bytes 0 (alength bytes))))))

(deftest ordinary-values-are-not-left-to-clojure-edn
  (doseq [value [nil true 1 -5 1.5 "text" "λ\n\"" :a :a/b 'sym {} [] () #{} {:op :set, :key "k", :value {:n [1 2.5 -3e-7 #{:x}], :at #inst "2024-01-01"}}
                 (->Point 1 [2]) #uuid "00000000-0000-0000-0000-000000000001" \a (vec (range 100)) (zipmap (range 100) (range))]
          :let [found (direct (String. ^bytes (codec/text-bytes value) StandardCharsets/UTF_8))]]
    (is (= value found))))

(deftest nested-brackets-and-tags-are-read-exactly-when-they-match
  (let [parts  (gen/elements ["[" "]" "{" "}" "(" ")" "#{" "#a/b " "#nil " "1 " ":k " "[[[[[x]]]]]"])
        result (tc/quick-check 10000
                               (prop/for-all [text (gen/fmap #(apply str %) (gen/vector parts 1 6))]
                                 (let [expected (by-edn text)]
                                   (= (whole (if (= ::refused expected) ::left expected)) (whole (direct text)))))
                               :seed 1)]
    (is (true? (:pass? result)) (pr-str (:shrunk result)))))

(deftest depth-does-not-end-the-stack
  (is (= ::left (direct (apply str (repeat 100000 "[")))))
  (is (= ::left (direct (apply str (repeat 100000 "#a ")))))
  (let [deep (nth (iterate vector 1) 500)]
    (is (= deep (codec/decode (codec/encode deep))))))
