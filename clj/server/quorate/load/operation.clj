(ns quorate.load.operation
  "An operation, which is a PUT or GET of a key, and the protocol for sources of operations."
  (:import (java.nio.charset StandardCharsets)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

;; `write?` is true for PUT and false for GET; `target` is the request target; the body is `length` bytes of `octets`
;; from `offset`; `line` is the number of its input line, 0 if it was generated; `after`, a latch or nil, must open
;; before it is sent; `done`, a function or nil, is called when it has ended, with or without success; `type` is the
;; content type, or nil for bytes.
(deftype Operation [^boolean write? ^String target ^bytes octets ^long offset ^long length ^long line after done type])

(defprotocol Source
  (take-next [source]
    "The next Operation; nil at the end. Thread-safe.")
  (share-done [source]
    "The share of all operations that has been taken, 0 to 1; nil if unknown."))

(defn- plain?
  "True if a byte of a key needs no escape in a path. A slash needs one only as the first byte, because `//` would start
  a host."
  [^long octet ^long at]
  (or (<= 97 octet 122) (<= 65 octet 90) (<= 48 octet 57)
      (= octet 45) (= octet 46) (= octet 95) (= octet 126)
      (and (= octet 47) (pos? at))))

(def ^:private ^String hex-digits "0123456789ABCDEF")

(defn- append-escaped [^StringBuilder out ^long octet]
  (doto out
    (.append \%)
    (.append (.charAt hex-digits (int (bit-shift-right octet 4))))
    (.append (.charAt hex-digits (int (bit-and octet 15))))))

(defn path
  "The path of the key whose bytes are `octets` from `from` to `to`, escaped as the ring server decodes it."
  ^String [^bytes octets ^long from ^long to]
  (let [out (StringBuilder. (+ 16 (- to from)))]
    (.append out \/)
    (loop [at from]
      (when (< at to)
        (let [octet (bit-and 0xff (aget octets at))]
          (if (plain? octet (- at from))
            (.append out (char octet))
            (append-escaped out octet))
          (recur (inc at)))))
    (str out)))

(defn key-path
  "The path of a key."
  ^String [^String k]
  (let [octets (.getBytes k StandardCharsets/UTF_8)]
    (path octets 0 (alength octets))))
