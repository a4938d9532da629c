(ns quorate.tools.csv
  "Records from CSV (RFC 4180) with a header row."
  (:require [clojure.string :as str]
            [quorate.common.input :as input]
            [quorate.common.text :refer [lower]]
            [quorate.ring.formats.times :as times]
            [quorate.ring.json :as json]
            [quorate.tools.entries :as entries :refer [reject]])
  (:import (java.io InputStream Reader UncheckedIOException)
           (java.nio.charset StandardCharsets)
           (org.apache.commons.csv CSVException CSVFormat CSVRecord)))

(set! *warn-on-reflection* true)

;; The parser reads Latin-1, that is, bytes, so that invalid UTF-8 is reported with its line number.
(defn- octets ^bytes [^String cell]
  (.getBytes cell StandardCharsets/ISO_8859_1))

(defn- reader
  "Reads `stream` as Latin-1, and ends its last line.

  Commons CSV 1.14 looks ahead for the rest of a separator, but stops early if the reader is not ready or has ended,
  and then compares stale characters. This reader lets it stop only after a line break, which no separator contains."
  ^Reader [^InputStream stream]
  (let [buffer   (byte-array 8192)
        in-line? (volatile! false)
        ended?   (volatile! false)]
    (proxy [Reader] []
      (ready [] @in-line?)
      (close [] (.close stream))
      (read [^chars out offset length]
        (let [got          (long (if @ended? -1 (.read stream buffer 0 (min (long length) (alength buffer)))))
              ^String text (cond (pos? got) (String. buffer 0 (int got) StandardCharsets/ISO_8859_1)
                                 @in-line?  "\n")]
          (vreset! ended? (neg? got))
          (if text
            (do (.getChars text 0 (.length text) out (int offset))
                (vreset! in-line? (not (#{\return \newline} (.charAt text (dec (.length text))))))
                (.length text))
            -1))))))

(defn- rows
  "A function that returns the next nonblank row as `{:number :cells}`, or nil. A `:problem` is the last result, because
  after a quoting error the next row's start is unknown."
  [stream separator skipped]
  (let [limit                (volatile! 0)
        too-long             #(when (< (long @limit) (long %)) (throw (CSVException. "too long" (object-array 0))))
        [counted bytes-read] (input/counting stream too-long)
        parser               (-> (.builder CSVFormat/RFC4180)
                                 (.setDelimiter (String. ^bytes (:octets separator) StandardCharsets/ISO_8859_1))
                                 .get
                                 (.parse (reader counted)))
        remaining            (.iterator parser)]
    (fn []
      (vreset! limit (+ (long (bytes-read)) (long entries/record-bytes-max)))
      (let [number (+ (long skipped) (.getCurrentLineNumber parser) 1)
            row    (try
                     (when (.hasNext remaining)
                       {:number number, :cells (vec (.values ^CSVRecord (.next remaining)))})
                     (catch UncheckedIOException e
                       (when-not (instance? CSVException (ex-cause e))
                         (throw (ex-cause e)))
                       (.close parser)
                       {:number  number
                        :problem (str "has unbalanced quotation marks or is too long, so reading stopped; "
                                      "write a quotation mark inside a quoted field as \"\"")}))]
        (if (some->> (:cells row) (every? str/blank?)) (recur) row)))))

(defn field
  "The entry field for the column `title`, or nil."
  [{:keys [key-column value-column]} title]
  (let [[title k v] (map #(some-> % str/trim lower) [title key-column value-column])]
    (cond (= k title)                        "key"
          (= v title)                        "value"
          (some #{title} entries/key-fields) (when-not k title)
          (nil? v)                           (entries/fields title))))

(defn header?
  "Whether `titles` include a key column and a value column."
  [options titles]
  (let [found (set (map #(field options %) titles))]
    (and (some found entries/key-fields) (some found entries/value-fields))))

(defn- header-problem [options titles]
  (let [unknown (remove #(or (str/blank? %) (field options %)) titles)]
    (cond (not (header? options titles))
          (str "has the columns " (json/shown titles) "; name the key and value with --key-column and --value-column, "
               "or check --separator and --skip")

          (not (apply distinct? (keep #(field options %) titles)))
          "names a column twice; remove one"

          (some #(and (field options %) (not= % (str/trim %))) titles)
          "has spaces around its fields, which CSV would store; remove them, or include them in --separator"

          (and (seq unknown) (not (:value-column options)))
          (str "has the unknown column " (json/shown (first unknown)) "; to ignore other columns, give "
               "--value-column, which loads only keys and values"))))

(def ^:private field-types (into {"ephemeral" :flag} (map (juxt :field :type)) times/expiry-rows))

(defn- typed [field text]
  (case (field-types field)
    ;; pandas writes 60.0 if the column has gaps. 1.000 could mean a thousand.
    (:ms :seconds) (or (parse-long (str/replace text #"\.00?$" "")) text)
    :flag          (get {"true" true, "false" false} (lower text) text)
    text))

(defn- entry [header fields cells]
  (cond (not= (count header) (count cells))
        (reject "has a field count of " (count cells) ", but the header has " (count header)
                "; quote fields that contain the separator")

        (= header cells) (reject "repeats the header; remove it"))
  (let [{k "key", :as found} (into {} (for [[field cell] (map vector fields cells) :when (and field (seq cell))]
                                        [field (typed field (entries/utf-8 (octets cell)))]))]
    (cond (found ::untitled) (reject "has data in a column without a name; name or remove that column")

          (some->> k (re-find #"^[\s\p{Z}\uFEFF]|[\s\p{Z}]\z"))
          (reject "has whitespace around the key " (json/shown k) "; remove it, or use JSON Lines")

          (some found entries/value-fields) found
          (some #{"value" "base64"} fields) (assoc found "value" "")
          :else                             found)))

(defn open
  "Reads the header. Returns `{:next-record f}`, or the header's `:number` and `:problem`."
  [stream {:keys [separator skip keyspace value-column] :as options}]
  (let [next-row  (rows stream separator skip)
        first-row (next-row)
        header    (:cells first-row)
        titles    (mapv #(String. (octets %) StandardCharsets/UTF_8) header)
        fields    (mapv #(or (field options %) (when-not value-column ::untitled)) titles)]
    (if-let [problem (or (:problem first-row) (when header (header-problem options titles)))]
      {:number (:number first-row), :problem problem}
      {:next-record (fn []
                      (let [{:keys [number cells] :as row} (next-row)]
                        (if cells (entries/record number keyspace #(entry header fields cells)) row)))})))
