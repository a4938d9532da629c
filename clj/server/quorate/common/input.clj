(ns quorate.common.input
  "The one way from a user's bytes to text: files, pipes and request bodies. Editors, spreadsheets and PowerShell save
  text with a byte-order mark, or in UTF-16."
  (:require [quorate.common.chunks :as chunks])
  (:import (java.io CharConversionException InputStream InputStreamReader PushbackInputStream)
           (java.nio.charset CharacterCodingException Charset StandardCharsets)
           (java.util.concurrent.atomic AtomicLong)
           (org.apache.commons.io ByteOrderMark)
           (org.apache.commons.io.input BOMInputStream ProxyInputStream)))

(set! *warn-on-reflection* true)

(def ^:private marks (into-array [ByteOrderMark/UTF_8 ByteOrderMark/UTF_16LE ByteOrderMark/UTF_16BE]))

(defn- refuse [& reason]
  (throw (CharConversionException. (str (apply str reason) "; save it as UTF-8"))))

(defn- unmarked
  "No key or JSON begins with a zero beside another byte, but most UTF-16 does."
  [from]
  (let [in    (PushbackInputStream. from 2)
        start (.readNBytes in 2)]
    (when (and (= 2 (alength start)) (= 1 (count (filter zero? start))))
      (refuse "the text looks like UTF-16 without a byte-order mark"))
    (doto in (.unread start))))

(defn- recoded
  "Passes text on as it arrives; ReaderInputStream would wait until its caller's buffer is full."
  [^InputStream from charset]
  (let [reader (InputStreamReader. from (.newDecoder (Charset/forName charset)))
        buffer (char-array 16384)]
    (chunks/stream #(let [n (long (try (.read reader buffer)
                                       (catch CharacterCodingException _
                                         (refuse "the text begins as " charset ", but has an invalid character"))))]
                      (when-not (neg? n)
                        (.getBytes (String. buffer 0 (int n)) StandardCharsets/UTF_8))))))

(defn utf-8
  "The stream `from` without its byte-order mark, and converted if that says UTF-16. Other bytes pass unchecked. Waits
  for the first three bytes. This and the stream's reads throw a CharConversionException for unusable UTF-16."
  ^InputStream [^InputStream from]
  (let [builder (doto (BOMInputStream/builder) (.setInputStream from) (.setByteOrderMarks marks))
        in      (.get builder)]
    (case (.getBOMCharsetName in)
      nil     (unmarked in)
      "UTF-8" in
      (recoded in (.getBOMCharsetName in)))))

(defn counting
  "Returns `[stream f]`, where `(f)` is the number of bytes read so far. `on-read` gets that number after each read."
  ([from] (counting from identity))
  ([^InputStream from on-read]
   (let [total (AtomicLong.)]
     [(proxy [ProxyInputStream] [from]
        (afterRead [n] (on-read (.addAndGet total (max 0 (long n))))))
      #(.get total)])))
