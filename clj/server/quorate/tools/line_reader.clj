(ns quorate.tools.line-reader
  "Splits a stream into lines of bytes, of limited length."
  (:import (java.io ByteArrayOutputStream InputStream)
           (java.util Arrays)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private buffer-bytes 65536)

(defprotocol Reader
  (next-line [reader] "The bytes of the next line, without its LF or CRLF; `:too-long`; or nil at the end."))

(defn- index-of-newline
  "The position of the next line feed, or `to`."
  ^long [^bytes buffer ^long from ^long to]
  (loop [at from]
    (if (and (< at to) (not (== 10 (aget buffer at))))
      (recur (inc at))
      at)))

(defn- end-of-line
  "The end of the line whose line feed is at `newline`, without a carriage return."
  ^long [^bytes buffer ^long start ^long newline]
  (if (and (< start newline) (= 13 (aget buffer (dec newline))))
    (dec newline)
    newline))

(defn- finish
  "The line collected in `carry`, or `:too-long`. `ends?` is true if a line feed ended it."
  [^ByteArrayOutputStream carry fits? ends?]
  (if fits?
    (let [line (.toByteArray carry)]
      (if ends?
        (Arrays/copyOf line (int (end-of-line line 0 (alength line))))
        line))
    :too-long))

(deftype StreamReader [^InputStream from ^bytes buffer ^long limit
                       ^:unsynchronized-mutable ^long at ^:unsynchronized-mutable ^long end]
  Reader
  (next-line [_]
    (let [carry (ByteArrayOutputStream. 0)]
      (loop [begun? false, fits? true]
        (if (< at end)
          (let [start   at
                newline (index-of-newline buffer start end)
                ends?   (< newline end)]
            (set! at (if ends? (inc newline) end))
            (if (and ends? (not begun?))
              (Arrays/copyOfRange buffer start (end-of-line buffer start newline))
              (let [fits? (and fits? (<= (+ (.size carry) (- newline start)) limit))]
                (when fits?
                  (.write carry buffer start (- newline start)))
                (if ends?
                  (finish carry fits? true)
                  (recur true (boolean fits?))))))
          (let [got (.read from buffer)]
            (if (neg? got)
              (when begun? (finish carry fits? false))
              (do (set! at 0)
                  (set! end (long got))
                  (recur begun? fits?)))))))))

(defn open
  "A [[Reader]] for lines of up to `limit` bytes."
  [stream limit]
  (StreamReader. stream (byte-array buffer-bytes) limit 0 0))
