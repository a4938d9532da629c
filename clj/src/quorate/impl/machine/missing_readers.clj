(ns quorate.impl.machine.missing-readers
  "Decides whether an entry failed on this server only because a tag has no reader here.

  That is assumed only if a majority of the voters has the reader. An entry with a tag that few servers know then fails
  like any other, so no entry can stop the cluster."
  (:require [quorate.impl.codec :as codec]
            [quorate.impl.codec.abi :as abi]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.reader :as reader]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.engine :as engine])
  (:import (java.nio ByteBuffer ByteOrder)
           (java.nio.charset StandardCharsets)
           (quorate.impl Span)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(defn- text-of
  "The EDN text of the value in an entry's `body`, or nil if it has none."
  [^Span body]
  (let [in (.order (ByteBuffer/wrap (.bytes body) (.from body) (- (.to body) (.from body))) ByteOrder/LITTLE_ENDIAN)]
    (when (and (codec/command? body) (> (.remaining in) Integer/BYTES))
      (.get in)
      (let [id-bytes (Integer/toUnsignedLong (.getInt in))]
        (.position in (int (min (.limit in) (+ (.position in) id-bytes))))))
    (when (and (.hasRemaining in) (== codec/format-edn (.get in)))
      (str (.decode StandardCharsets/UTF_8 in)))))

(def ^:private token
  "A string, a character, or a word. The group matches only a word that is a tag, without its `#`."
  #"(?s)\"(?:[^\"\\]++|\\.)*+\"|\\.|#([^\s,\"\\{}\[\]()]++)|[^\s,\"\\{}\[\]()]++")

(defn tags-in
  "The distinct tags in an entry's `body` that users can define. They are taken from the text, because decoding may be
  what failed."
  [body]
  (into []
        (comp (keep second) (distinct) (map symbol) (filter reader/free-tag?))
        (some->> (text-of body) (re-seq token))))

(defn- majority-reads? [handle tag]
  (try
    (== 1 (aget (engine/control handle abi/op-majority-reads (wire/utf-8 (str tag))) 0))
    (catch clojure.lang.ExceptionInfo e
      (if (errors/closed? e) false (throw e)))))

(defn finder
  "Returns `(fn [body classes?])`, which finds a tag in a failed entry that `types` cannot read but a majority can, or
  returns nil. `classes?` says whether a record's class serves as its reader. It may block for a few election timeouts."
  [handle {:keys [tags]}]
  (fn [body classes?]
    (->> (tags-in body)
         (remove #(or (reader/knows? tags %) (and classes? (reader/record-tag? %) (reader/record-factory %))))
         (some #(when (majority-reads? handle %) %)))))
