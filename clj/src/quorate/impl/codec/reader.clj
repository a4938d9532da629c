(ns quorate.impl.codec.reader
  "Reads the text of `quorate.impl.codec.writer`: EDN with a few tags of our own. Nothing is ever evaluated.

  A record's tag is its class name. If the class exists, in any class loader, it is read as the record. Otherwise, and
  for every unknown tag, it is read as a `tagged-literal`, which is written back unchanged. A state machine could look
  into a tagged literal, and a replica without the class would compute a different state. So a state machine gets an
  UnknownRecord instead, which it can keep but not look into.

  `quorate.impl.EdnBytes` reads what the writer writes, and `clojure.edn` any other entry; the values are the same."
  (:require [clojure.edn :as edn]
            [clojure.instant :as instant]
            [clojure.pprint :as pprint]
            [clojure.string :as str]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.jdk-types :as jdk-types]
            [quorate.impl.codec.tokens :as tokens])
  (:import (clojure.lang Compiler IPersistentMap IRecord IType PersistentQueue RT)
           (java.io ByteArrayInputStream IOException InputStream PushbackReader Writer)
           (java.lang.reflect Method)
           (java.nio.charset StandardCharsets)
           (java.time Instant)
           (java.util Base64 Date)
           (quorate.impl Dates EdnBytes TextReader UnknownRecord UsedClasses)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private readers
  {'quorate/bytes      (fn [^String text] (.decode (Base64/getDecoder) text))
   'quorate/char       char
   'quorate/date       (fn [^long ms] (Date. ms))
   'quorate/instant    (fn [^String text] (or (Dates/instant text) (Instant/parse text)))
   'quorate/sorted-map (fn [m] (into (sorted-map) m))
   'quorate/sorted-set (fn [s] (into (sorted-set) s))
   'quorate/queue      (fn [v] (into PersistentQueue/EMPTY v))})

(defn reserved-tag?
  "True for tags of Clojure's and Quorate's own types, which a user's tagged literal cannot have."
  [tag]
  (or (= "quorate" (namespace tag))
      (contains? '#{inst uuid} tag)))

(defn record-tag?
  "True if `tag` looks like a record's: a class name with a package."
  [tag]
  (and (nil? (namespace tag))
       (str/includes? (name tag) ".")))

(defn free-tag?
  "True if users can define `tag`, a symbol: it is readable, not reserved, and has a namespace, as EDN requires, or is a
  class name."
  [tag]
  (and (tokens/readable-tag? tag)
       (not (reserved-tag? tag))
       (or (some? (namespace tag)) (record-tag? tag))))

(def ^:private ^java.lang.ClassValue factories
  "The static method `create` of a record class; nil for other classes."
  (proxy [java.lang.ClassValue] []
    (computeValue [^Class c]
      (when (.isAssignableFrom IRecord c)
        (try
          (.getMethod c "create" (into-array Class [IPersistentMap]))
          (catch NoSuchMethodException _ nil))))))

(defn- class-by
  "The class `class-name` in `loader`, or nil. It is not initialised, so that an entry cannot run any code except a
  record's constructor."
  ^Class [^String class-name ^ClassLoader loader]
  (try
    (RT/classForName class-name false loader)
    (catch ClassNotFoundException _ nil)
    (catch LinkageError _ nil)))

(defn class-named
  "The class `class-name`, or nil. `RT/classForName` first looks for the latest class evaluated in this JVM, which class
  path loaders do not know; but not if the loader is a DynamicClassLoader, whose first result the JVM also caches. So
  this tries Clojure's loader first, then the thread's, which may know more jars."
  ^Class [class-name]
  (let [clojure-s (.getClassLoader Compiler)
        thread-s  (.getContextClassLoader (Thread/currentThread))]
    (or (class-by class-name clojure-s)
        (when-not (identical? clojure-s thread-s)
          (class-by class-name thread-s)))))

(defn record-factory
  "The factory method of the record class named by `tag`; nil if there is none."
  ^Method [tag]
  (when-let [c (class-named (name tag))]
    (.get factories c)))

(defn- reader-failure
  "Java's ReplicatedState has a tag of its own, and its users know nothing of `:readers`."
  [tag t]
  (let [cause (or (ex-message t) (ex-cause t) t)]
    (if (= "quorate.java/state" (str tag))
      (str "The codec cannot decode the state. " cause)
      (str "The reader of the tag #" tag " failed: " cause ". Fix its function in :readers, or replace the value."))))

(defn- read-tag
  "Returns `(read-it form)`. The text is valid EDN, so a failure is `:raft/undecodable` rather than corruption. The
  data of a user's ex-info takes precedence."
  [tag read-it form]
  (let [failed #(ex-info (reader-failure tag %) (merge {:error :raft/undecodable, :tag tag} (ex-data %)) %)]
    (try
      (let [value (read-it form)]
        (when (or (instance? IRecord value) (instance? IType value))
          (UsedClasses/used (.getName (class value)) (class value)))
        value)
      (catch Exception e (throw (failed e)))
      (catch AssertionError e (throw (failed e))))))

(defn- record
  "The record for `#tag value`; nil if it is not a record, or its class is missing."
  [tag value]
  (when (and (map? value) (record-tag? tag))
    (if-let [factory (record-factory tag)]
      (read-tag tag #(.invoke factory nil (object-array [%])) value)
      (do (UsedClasses/used (name tag) (class-named (name tag)))
          nil))))

(defn- unknown-tag [tag value]
  (or (record tag value)
      (tagged-literal tag value)))

(defmethod print-method UnknownRecord [^UnknownRecord r ^Writer out]
  (.write out (str "#" (.tag r)))
  (print-method (.fields r) out))

(defmethod pprint/simple-dispatch UnknownRecord [x] (pr x))

;; -------------------------------------------------------------------------------------- records without a class

(defn- written-as-record?
  "True if the text of `in`, which this closes, contains `#tag{`. In a tagged literal, a space follows the tag."
  [^InputStream in tag]
  (with-open [in in]
    (let [^bytes text (.getBytes (str "#" tag "{") StandardCharsets/UTF_8)]
      (loop [found 0]
        (if (= found (alength text))
          true
          (let [c (.read in)]
            (cond
              (neg? c)                   false
              (= c (aget text found))    (recur (inc found))
              ;; `#` only occurs as the first byte of the text, so the search never has to go back.
              :else                      (recur (if (= c (aget text 0)) 1 0)))))))))

(defn- unknown-tag-in
  "Like [[unknown-tag]], but with an UnknownRecord for anything that was written as a record in the text from `open`."
  [open]
  (let [as-record? (memoize (fn [tag] (written-as-record? (open) tag)))]
    (fn [tag value]
      (or (record tag value)
          (if (and (map? value) (record-tag? tag) (as-record? tag))
            (UnknownRecord. tag value)
            (tagged-literal tag value))))))

;; --------------------------------------------------------------------------------------------------------- tags

(def ^:private all-readers
  "The readers of all tags that `clojure.edn` knows with our `readers`."
  (merge default-data-readers
         {'inst (fn [text] (or (Dates/read text) (instant/read-instant-date text)))}
         readers))

(defn tags
  "The readers of tags: the functions of `more`, by symbol, then the built-in ones. With `strict?`, for a state machine,
  a record without its class is read as an UnknownRecord."
  [more strict?]
  (let [users  (set (keys more))
        more   (into {} (for [[tag f] (merge jdk-types/readers more)] [tag (partial read-tag tag f)]))
        by-tag (merge all-readers more)]
    {:by-tag  by-tag
     ;; The value of `#tag form`, the same as from `clojure.edn`.
     :tagged  (fn [tag form]
                (if-let [read-it (by-tag tag)]
                  (read-it form)
                  (or (record tag form)
                      (if (and strict? (map? form) (record-tag? tag))
                        ;; Then clojure.edn reads it, with options that know the whole text.
                        (throw (ClassNotFoundException. (str tag)))
                        (tagged-literal tag form)))))
     :options {:readers (merge readers more), :default unknown-tag, :eof ::end}
     :users   users
     :strict? strict?}))

(def plain
  "The built-in tags."
  (tags nil false))

(defn- no-record [tag form]
  (if (and (map? form) (record-tag? tag))
    (throw (errors/error :raft/undecodable
                         (str "A client's entry can contain the record " tag " only if the members have it in :readers."
                              " Add it there, or send a plain map.")
                         {:tag tag}))
    (tagged-literal tag form)))

(defn without-classes
  "`tags` that refuse a record without a reader, whether or not its class exists here."
  [{:keys [by-tag options]}]
  {:by-tag  by-tag
   :tagged  (fn [tag form] (if-let [read-it (by-tag tag)] (read-it form) (no-record tag form)))
   :options (assoc options :default no-record)})

(defn knows?
  "True when a function reads `tag`."
  [tags tag]
  (contains? (:by-tag tags) tag))

(defn users?
  "True when a function of the user's reads `tag`."
  [tags tag]
  (contains? (:users tags) tag))

(defn snapshot-reader
  "The function that makes the value of `#tag form` in a snapshot. `braced?` says that a brace directly follows the tag,
  as in a record. It looks for the record's class only once."
  [{:keys [by-tag strict?]} tag braced?]
  (or (by-tag tag)
      (let [record? (record-tag? tag)
            factory (when record? (record-factory tag))
            create  #(.invoke factory nil (object-array [%]))]
        (fn [form]
          (cond
            (not (and record? (map? form))) (tagged-literal tag form)
            factory                         (read-tag tag create form)
            (and strict? braced?)           (UnknownRecord. tag form)
            :else                           (tagged-literal tag form))))))

(defn- options-for
  "The options of clojure.edn for the text from `open`."
  [{:keys [options strict?]} open]
  (cond-> options
    strict? (assoc :default (unknown-tag-in open))))

;; ------------------------------------------------------------------------------------------------------ reading

(def ^:private problem-without-data
  "The beginnings of clojure.edn's messages, up to where they quote the text."
  #"^(?:EOF while reading|Duplicate key|Unmatched delimiter|Map literal must .* forms|(?:Invalid|Unsupported) [a-z]+)")

(defn- unreadable
  "clojure.edn's exceptions quote stored data, and this error may be logged. So only I/O errors and our own exceptions
  are kept as its cause."
  [^Throwable cause]
  (let [kind (.getName (class cause))
        safe (when (or (instance? IOException cause) (str/starts-with? kind "quorate.")) cause)]
    (errors/error :raft/corrupt
                  (str "This is not readable EDN: "
                       (or (ex-message safe) (re-find problem-without-data (str (ex-message cause))) kind))
                  nil
                  safe)))

(defn- read-one [options ^PushbackReader in]
  (try
    (let [value (edn/read options in)]
      (when (or (identical? ::end value)
                (not (identical? ::end (edn/read options in))))
        (throw (errors/error :raft/corrupt "Expected exactly one EDN value.")))
      value)
    (catch clojure.lang.ExceptionInfo e (throw e))
    (catch Exception e (throw (unreadable e)))
    ;; clojure.core's reader of #uuid asserts that it gets a string.
    (catch AssertionError e (throw (unreadable e)))))

(defn from-bytes
  "The only value in `bytes`, UTF-8, between `from` and `to`. Throws ex-info `:raft/corrupt` if there is no value, more
  than one, or invalid EDN, and `:raft/undecodable` if a tag's reader fails."
  ([^bytes bytes ^long from ^long to] (from-bytes plain bytes from to))
  ([tags ^bytes bytes ^long from ^long to]
   (let [value (EdnBytes/read bytes (int from) (int to) (:tagged tags))]
     (if (identical? EdnBytes/NOT_HERE value)
       (read-one (options-for tags (fn [] (ByteArrayInputStream. bytes (int from) (int (- to from)))))
                 (TextReader. (String. bytes (int from) (int (- to from)) StandardCharsets/UTF_8)))
       value))))

(defn check-readable
  "Calls `read-it`, which reads a value that was just written. Throws ex-info `:raft/unreadable` if that fails, e.g.
  because a set would have equal elements."
  [read-it]
  (try
    (read-it)
    (catch clojure.lang.ExceptionInfo e
      (throw (errors/error :raft/unreadable
                           (str "The value cannot be read back: " (ex-message (or (ex-cause e) e)) ".")
                           {:path []}
                           e))))
  nil)
