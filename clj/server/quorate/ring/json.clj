(ns quorate.ring.json
  "Reads and writes JSON. Writing knows maps, sequences, strings, numbers, booleans, nil. Keywords lose their colon; in
  keys `-` becomes `_` and question marks are removed."
  (:refer-clojure :exclude [read])
  (:require [clojure.string :as str]
            [quorate.common.text :refer [fmt]]
            [quorate.ring.formats.expansion :as expansion]
            [quorate.ring.http.request :as request])
  (:import (java.io Reader StringWriter)
           (java.nio.charset StandardCharsets)
           (tools.jackson.core JacksonException JsonGenerator JsonParser JsonToken ObjectReadContext ObjectWriteContext
                               StreamReadConstraints StreamReadFeature)
           (tools.jackson.core.io CharacterEscapes SerializedString)
           (tools.jackson.core.json JsonFactory JsonFactoryBuilder JsonWriteFeature)))

(set! *warn-on-reflection* true)

(def ^:private escapes
  "Also escapes what could control a terminal, break a line, or be lost in UTF-8."
  (let [ascii (doto (CharacterEscapes/standardAsciiEscapesForJSON) (aset-int 127 CharacterEscapes/ESCAPE_STANDARD))]
    (proxy [CharacterEscapes] []
      (getEscapeCodesForAscii [] ascii)
      (getEscapeSequence [code]
        (let [c (char code)]
          (when (or (Character/isISOControl c) (Character/isSurrogate c) (= \u2028 c) (= \u2029 c))
            (SerializedString. (fmt "\\u%04x" code))))))))

(def ^:private ^JsonFactory generators
  (-> (JsonFactoryBuilder.) (.disable JsonWriteFeature/WRITE_HEX_UPPER_CASE) (.characterEscapes escapes) .build))

(defn- key-text ^String [k]
  (if (keyword? k)
    (-> (subs (str k) 1) (str/replace "-" "_") (str/replace "?" ""))
    (str k)))

(defn- generate [^JsonGenerator out x]
  (cond (nil? x)     (.writeNull out)
        (boolean? x) (.writeBoolean out (boolean x))
        (ratio? x)   (recur out (double x))
        (number? x)  (if (and (float? x) (not (Double/isFinite (double x))))
                       (.writeNull out)
                       (.writeNumber out (str x)))
        (map? x)     (do (.writeStartObject out)
                         (doseq [[k v] x]
                           (.writeName out (key-text k))
                           (generate out v))
                         (.writeEndObject out))
        (coll? x)    (do (.writeStartArray out)
                         (run! #(generate out %) x)
                         (.writeEndArray out))
        :else        (.writeString out (str (cond-> x (keyword? x) symbol)))))

(defn write
  "`x` as JSON text. Values without a JSON form are written as strings."
  ^String [x]
  (let [text (StringWriter.)]
    (with-open [out (.createGenerator generators (ObjectWriteContext/empty) text)]
      (generate out x))
    (str text)))

;; --- reading

(def depth-max "Arrays and objects within each other." 64)
(def ^:private shown-max "Characters of a client's value in a refusal." 200)

(def ^:private parsers
  "RFC 8259 leaves open which of two equal names counts, so they are refused: one of them may be a condition."
  (delay (.build (doto (JsonFactoryBuilder.)
                   (.enable StreamReadFeature/STRICT_DUPLICATE_DETECTION)
                   (.streamReadConstraints (-> (StreamReadConstraints/builder) (.maxNestingDepth (int depth-max))
                                               (.build)))))))

(defn shown
  "`x` as JSON for a refusal: its beginning, if it is long."
  ^String [x]
  (let [text (write x)]
    (if (< (long shown-max) (count text)) (str (subs text 0 shown-max) "...") text)))

(defn- whole-characters
  "`text`, unless it has half of a surrogate pair, which UTF-8 would store as a question mark."
  [^String text]
  (if (.canEncode (.newEncoder StandardCharsets/UTF_8) text)
    text
    (request/refuse 400 "The string " (shown text) " has an unpaired surrogate; send bytes as base64.")))

(defn- integral
  "JSON has one number type, so 30.0 is the integer 30. Beyond 2^53, the sender has probably rounded it."
  [^JsonParser in]
  (let [n (.getNumberValue in)]
    (if (and (float? n) (< (Math/abs (double n)) 9.007199254740992E15) (== (double n) (Math/rint (double n))))
      (long n)
      n)))

(defn parser
  "A parser for a document that is too large to [[read]] at once."
  ^JsonParser [^Reader from]
  (.createParser ^JsonFactory @parsers (ObjectReadContext/empty) from))

(defn value
  "The value that begins with the parser's present token. `(number parser)` reads each number."
  ([in] (value in integral))
  ([^JsonParser in number]
   (condp identical? (.currentToken in)
     JsonToken/VALUE_STRING (whole-characters (.getString in))
     JsonToken/START_OBJECT (loop [found {}]
                              (if-let [k (.nextName in)]
                                (do (.nextToken in)
                                    (recur (assoc found k (value in number))))
                                found))
     JsonToken/START_ARRAY  (loop [found []]
                              (if (identical? JsonToken/END_ARRAY (.nextToken in))
                                found
                                (recur (conj found (value in number)))))
     JsonToken/VALUE_TRUE   true
     JsonToken/VALUE_FALSE  false
     JsonToken/VALUE_NULL   nil
     (number in))))

(defn cut-short?
  "Whether a parser failed only because its input ended. Jackson has an exception class for just some of these cases."
  [^JacksonException e]
  (str/starts-with? (.getOriginalMessage e) "Unexpected end-of-input"))

(defn reason
  "Jackson's words without what it adds for its own programmers."
  [^JacksonException e]
  (str (str/replace (.getOriginalMessage e)
                    #"(?s) \((start marker|for \w+ starting|not recognized|\d+, from).*|: enable `.*" "")
       (when-let [at (.getLocation e)]
         (str ", near character " (.getCharOffset at)))))

(defn- read-with [^String text f]
  (try
    (with-open [in (.createParser ^JsonFactory @parsers (ObjectReadContext/empty) text)]
      (when-not (.nextToken in)
        (request/refuse 400 "Invalid JSON: the body is empty."))
      (let [found (f in)]
        (when (.nextToken in)
          (request/refuse 400 "Unexpected content after " (shown found) "; send one value."))
        found))
    (catch JacksonException e
      (request/refuse 400 "Invalid JSON: " (reason e) "."
                      (when (cut-short? e) " It may be truncated; check the program that wrote it.")))))

(defn read
  "The value in the JSON `text`; objects are maps with strings as keys. Throws an ex-info for a bad request, with a
  message of one sentence, if it is no JSON, or more than one value."
  ([text] (read text integral))
  ([text number] (read-with text #(value % number))))

(defn check
  "Throws like [[read]], but builds no value."
  [text]
  (read-with text (fn [^JsonParser in] (.skipChildren in) "the first value"))
  nil)

(defn only
  "`item` if it is an object without other keys than `known`. Throws like [[read]]."
  [known item]
  (when-not (map? item)
    (request/refuse 400 "Expected an object, but got " (shown item) "."))
  (when-let [other (first (remove known (keys item)))]
    (request/refuse 400 "Unknown field " (shown other) " in " (shown item) "; expected "
                    (str/join ", " (sort known)) "."))
  item)

(defn read-object
  "Like [[read]] for an object that has no other keys than `known`."
  [text known]
  (only known (expansion/parsing text #(read text))))
