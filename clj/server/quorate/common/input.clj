(ns quorate.common.input
  "Converts input to UTF-8. Editors and spreadsheets may save files with a byte-order mark, or in UTF-16."
  (:require [quorate.common.chunks :as chunks])
  (:import (java.io IOException InputStream PushbackInputStream)
           (java.nio ByteBuffer CharBuffer)
           (java.nio.charset Charset StandardCharsets)
           (java.util.concurrent.atomic AtomicLong)
           (org.apache.commons.io.input ProxyInputStream)))

(set! *warn-on-reflection* true)

(def ^:private buffer-bytes 65536)

(defn- octet
  "The next byte, 0 to 255; nil at the end."
  [^InputStream from]
  (let [got (.read from)]
    (when-not (neg? got) got)))

(defn- marked
  "Charset and length of the byte-order mark that starts with the first two bytes. The length is 0 for UTF-16 without a
  mark, in which every second byte of plain text is 0 (keys have no byte 0, so no other text starts like that). nil for
  other text, which is read unchanged."
  [one two]
  (cond (= [0xEF 0xBB] [one two])                 [StandardCharsets/UTF_8 3]
        (= [0xFF 0xFE] [one two])                 [StandardCharsets/UTF_16LE 2]
        (= [0xFE 0xFF] [one two])                 [StandardCharsets/UTF_16BE 2]
        (and one two (= 0 two) (not= 0 one))      [StandardCharsets/UTF_16LE 0]
        (and one two (= 0 one) (not= 0 two))      [StandardCharsets/UTF_16BE 0]))

(defn- refill!
  "Adds the result of one read to the unread bytes of `buffer`. Returns false at the end."
  [^ByteBuffer buffer ^InputStream from]
  (.compact buffer)
  (let [got (.read from (.array buffer) (.position buffer) (.remaining buffer))]
    (.flip (.position buffer (int (+ (.position buffer) (max 0 got)))))
    (not (neg? got))))

(defn- recoded
  "The text of the stream in UTF-8, as soon as it arrives; ReaderInputStream would wait until its caller's buffer is
  full. Malformed text causes an IOException, after the text that precedes it."
  ^InputStream [from ^Charset charset]
  (let [decoder   (.newDecoder charset)
        encoded   (.flip (ByteBuffer/allocate buffer-bytes))
        decoded   (CharBuffer/allocate buffer-bytes)
        malformed #(throw (IOException. (str "the input begins as " charset ", but has an invalid or incomplete "
                                             "character; save it again, preferably in UTF-8")))]
    (chunks/stream (fn []
                     (let [result (.decode decoder encoded (.clear decoded) false)]
                       (cond (pos? (.position decoded)) (.getBytes (str (.flip decoded)) StandardCharsets/UTF_8)
                             (.isError result)          (malformed)
                             (refill! encoded from)     (recur)
                             (.hasRemaining encoded)    (malformed)))))))

(defn- give-back [^PushbackInputStream from octets]
  (doseq [octet (reverse (remove nil? octets))]
    (.unread from (int octet))))

(defn- opened ^InputStream [^InputStream from]
  (let [from            (PushbackInputStream. from 3)
        one             (octet from)
        two             (when one (octet from))
        [charset length] (marked one two)]
    (cond (nil? charset)                      (give-back from [one two])
          (= 0 length)                        (give-back from [one two])
          (= StandardCharsets/UTF_8 charset)  (let [three (octet from)]
                                                (when-not (= 0xBF three)
                                                  (give-back from [one two three]))))
    (if (contains? #{nil StandardCharsets/UTF_8} charset)
      from
      (recoded from charset))))

(defn text
  "A delay of the stream `from` without its byte-order mark, converted from UTF-16 to UTF-8 if necessary. The detection
  blocks until two bytes have arrived, or three if they start a mark; the shortest line is long enough."
  [from]
  (delay (opened from)))

(defn counting
  "Returns `[stream f]`, where `(f)` is the number of bytes read so far. `on-read` gets that number after each read."
  ([from] (counting from identity))
  ([^InputStream from on-read]
   (let [total (AtomicLong.)]
     [(proxy [ProxyInputStream] [from]
        (afterRead [n] (on-read (.addAndGet total (max 0 (long n))))))
      #(.get total)])))
