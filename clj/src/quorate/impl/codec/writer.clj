(ns quorate.impl.codec.writer
  "Writes values as EDN text that can always be read back.

  This does not use `pr`, whose output depends on a dozen dynamic variables (`*print-length*` would truncate an entry)
  and on print methods, and is not readable for many objects. This writer knows the types that EDN can represent,
  refuses all others with class and path, and stops at a limit, so an infinite sequence is an error and does not hang.

  In addition to plain EDN it uses these tags (see `quorate.impl.codec.reader`):

      #quorate/bytes \"base64\"      a byte array inside a value
      #quorate/char 55357           a char that has no EDN form: half of a surrogate pair
      #quorate/date ms              a java.util.Date outside the years that #inst can write
      #quorate/instant \"…Z\"         a java.time.Instant
      #quorate/sorted-map {…}  #quorate/sorted-set #{…}    in natural order; in an entry also Java's
      #quorate/queue […]            a clojure.lang.PersistentQueue
      #my.ns.Rec{…}                 a record

  and those of `quorate.impl.codec.jdk-types` and of the user's `:writers`. A snapshot may also have those of
  `quorate.impl.codec.typed`.

  Metadata is not written."
  (:require [clojure.string :as str]
            [clojure.tools.logging :as log]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.jdk-types :as jdk-types]
            [quorate.impl.codec.reader :as reader]
            [quorate.impl.codec.tokens :as tokens]
            [quorate.impl.codec.typed :as typed])
  (:import (clojure.lang BigInt IPersistentCollection IPersistentMap IPersistentSet IPersistentVector IRecord Keyword
                         Numbers PersistentArrayMap PersistentHashMap PersistentQueue PersistentTreeMap
                         PersistentStructMap PersistentTreeSet PersistentVector Ratio RT Sequential Symbol
                         TaggedLiteral)
           (java.io OutputStream)
           (java.math BigDecimal BigInteger)
           (java.time Instant)
           (java.util Base64 Collection Comparator Date Iterator List Map SequencedMap SequencedSet Set SortedMap
                      SortedSet UUID)
           (java.util.concurrent.atomic AtomicBoolean)
           (quorate.impl Dates EdnWriter EdnWriter$Others LazyMap Refusal Sequences TypedWriter UnknownRecord)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(defn- described [x]
  (cond
    (fn? x)                                 (str "a function (" (.getName (class x)) ")")
    (instance? java.util.regex.Pattern x)   (str "a regular expression (" x ")")
    (instance? clojure.lang.IAtom x)        "an atom"
    (instance? Class x)                     (str "a class (" (.getName ^Class x) ")")
    (keyword? x)                            (str "the keyword with namespace " (pr-str (namespace x)) " and name "
                                                 (pr-str (name x)))
    (symbol? x)                             (str "the symbol with namespace " (pr-str (namespace x)) " and name "
                                                 (pr-str (name x)))
    :else                                   (str "an object of " (.getName (class x)))))

(defn- refuse!
  "Throws a Refusal: `x` cannot be read back; `because` is the reason or nil."
  [x because]
  (throw (Refusal. x because)))

(defn path-text
  "`path` for a message, abbreviated."
  [path]
  (binding [*print-length* 16 *print-level* 3] (pr-str path)))

(def ^:private add-a-writer "add its type to :writers and :readers")

(defn- refusal-text [^Refusal refusal path]
  (str "The value cannot be read back: it has " (described (.value refusal))
       (when (seq path) (str " at " (path-text path)))
       "; " (or (ex-message refusal) (str "convert it to plain data, or " add-a-writer))
       "."))

(defn- refusal-text-for-java
  "A ReplicatedState has codecs instead of `:writers`. It only writes results, and its state, within a tag."
  [refusal path state?]
  (cond
    (not state?)       (str/replace (refusal-text refusal path) add-a-writer
                                    "pass a codec for it to results(..) on every server")
    (ex-cause refusal) (str "The codec cannot encode the state. " (ex-cause refusal))
    :else              (str/replace (refusal-text refusal (vec (rest path))) add-a-writer
                                    "pass another codec for the state to codecs(..)")))

(defn- refused
  "The user's ex-info for `refusal`."
  [types ^EdnWriter out ^Refusal refusal]
  (let [path (vec (.path refusal))]
    (errors/error :raft/unreadable
                  (if (:java? types)
                    (refusal-text-for-java refusal path (.streams out))
                    (refusal-text refusal path))
                  {:path path, :class (class (.value refusal))}
                  (ex-cause refusal))))

(def ^:private char-names
  {\newline "newline", \space "space", \tab "tab", \return "return", \backspace "backspace", \formfeed "formfeed"})

(defn- write-char [^EdnWriter out ^Character c]
  (if (Character/isSurrogate c)
    (.. out (append "#quorate/char ") (append (str (int (.charValue c)))))
    (.. out (append \\) (append (str (get char-names c c))))))

(defn- write-double [^EdnWriter out ^double d]
  (cond
    (Double/isNaN d)                  (do (.suspect out) (.append out "##NaN"))
    (= d Double/POSITIVE_INFINITY)    (.append out "##Inf")
    (= d Double/NEGATIVE_INFINITY)    (.append out "##-Inf")
    :else                             (.append out d)))

(defn- write-ratio [^EdnWriter out ^Ratio r]
  (when-not (= r (Numbers/divide (.numerator r) (.denominator r)))
    (refuse! r "it is not in lowest terms"))
  (.. out (append (str (.numerator r))) (append \/) (append (str (.denominator r)))))

(defn- write-number [^EdnWriter out ^Number x]
  ;; A hash map keeps a Float apart from the Double that it is read as.
  (when (and (instance? Float x) (.inKey out))
    (.suspect out))
  (cond
    (or (instance? Integer x)
        (instance? Short x)
        (instance? Byte x))      (.append out (.longValue x))
    (or (instance? Double x)
        (instance? Float x))     (write-double out (.doubleValue x))
    (or (instance? BigInt x)
        (instance? BigInteger x)) (.. out (append (str x)) (append \N))
    ;; A BigDecimal keeps its text, which would double its size in a state; so this prints a copy.
    (instance? BigDecimal x)     (.. out (append (str (.scaleByPowerOfTen ^BigDecimal x 0))) (append \M))
    (instance? Ratio x)          (write-ratio out x)
    :else                        (refuse! x nil)))

(def ^:private ^:const inst-first-ms "1583-01-01; for earlier dates, Java's two calendars disagree." -12212553600000)
(def ^:private ^:const inst-last-ms "The end of the year 9999, the last one of four digits." 253402300799999)

(defn- write-date [^EdnWriter out ^Date date]
  (when-not (identical? Date (class date))
    (refuse! date (str "use java.util.Date or java.time.Instant, or " add-a-writer)))
  (let [ms (.getTime date)]
    (if (and (>= ms inst-first-ms) (<= ms inst-last-ms))
      (do (.append out "#inst \"")
          (Dates/write out ms)
          (.append out \"))
      (.. out (append "#quorate/date ") (append ms)))))

(defn- write-items [^EdnWriter out ^String open ^Iterator it ^String close]
  (.append out open)
  (.items out it)
  (.append out close))

(defn- natural-order?
  "True if `coll`, which is sorted, is sorted as a `sorted-map` or `sorted-set` is. A priority map is not, whatever its
  comparator."
  [coll]
  (let [natural? #(or (nil? %) (identical? (Comparator/naturalOrder) %))]
    (cond
      (instance? SortedMap coll) (natural? (.comparator ^SortedMap coll))
      (instance? SortedSet coll) (natural? (.comparator ^SortedSet coll))
      :else                      (and (or (instance? PersistentTreeMap coll) (instance? PersistentTreeSet coll))
                                      (identical? RT/DEFAULT_COMPARATOR (.comparator ^clojure.lang.Sorted coll))))))

(defn- write-sorted-tag
  "Appends `tag` if `coll` is sorted. Any other order is refused, because an equal collection without it behaves
  differently; but see [[in-any-order]]. A sorted collection that is a key is marked as suspect: the reader compares
  keys, and its elements may not be comparable."
  [^EdnWriter out tags coll ^String tag]
  (when (or (sorted? coll) (instance? SortedMap coll) (instance? SortedSet coll))
    (when (.inKey out) (.suspect out))
    (cond
      (natural-order? coll) (.append out tag)
      (:any-order? tags)    (.suspect out)
      :else                 (refuse! coll (str "its comparator cannot be written; use a plain collection, or "
                                               add-a-writer)))))

(defn- own-kind?
  "True for a map or set of a class that keeps its own order, or belongs to a library: it would be read back as a
  different kind."
  [x]
  (if (or (instance? IPersistentMap x) (instance? IPersistentSet x))
    (not (or (str/starts-with? (.getName (class x)) "clojure.lang.")
             (instance? LazyMap x)))
    (or (instance? SequencedMap x) (instance? SequencedSet x))))

(defn- check-kind
  "In a snapshot, refuses the map or set `x` if it would be read back as another kind. In an entry, every node gets the
  same ordinary one."
  [^EdnWriter out x]
  (when (and (.streams out) (own-kind? x))
    (refuse! x (str "it would lose its order when read back; "
                    (when (and (.isTyped out) (not (coll? x))) "copy it into a LinkedHashMap or LinkedHashSet, or ")
                    add-a-writer))))

(defn- write-map [^EdnWriter out tags m ^Iterable entries]
  (check-kind out m)
  (write-sorted-tag out tags m "#quorate/sorted-map ")
  (.entries out (.iterator entries)))

(defn- write-set [^EdnWriter out tags ^Iterable s]
  (check-kind out s)
  (write-sorted-tag out tags s "#quorate/sorted-set ")
  (.append out "#{")
  (.elements out (.iterator s))
  (.append out \}))

(defn- write-keyword [^EdnWriter out ^Keyword k]
  (when-not (tokens/readable-keyword? k)
    (refuse! k "its text reads back as something else"))
  (.remember out k))

(defn- write-symbol [^EdnWriter out s]
  (when-not (tokens/readable-symbol? s)
    (refuse! s "its text reads back as something else"))
  (.append out (str s)))

(def ^:private ^java.lang.ClassValue record-tags
  "For each record class, an array with one element: the text before its fields, once the class is known to be
  readable."
  (proxy [java.lang.ClassValue] []
    (computeValue [_] (object-array 1))))

(defn- record-tag
  "The text before the fields of the record `r`. Refuses a record that could not be read back."
  ^String [tags r]
  (let [^objects known (.get record-tags (class r))]
    (or (aget known 0)
        (let [tag  (symbol (.getName (class r)))
              text (str "#" tag)]
          (when-not (and (tokens/readable-tag? tag) (reader/record-tag? tag))
            (refuse! r "the name of its class cannot be a tag"))
          (cond
            (reader/record-factory tag) (aset known 0 text)
            (reader/knows? tags tag)    text
            :else                       (refuse! r (str "this JVM finds no record class of that name; add a "
                                                        "function for " tag
                                                        " to :readers")))))))

(defn- write-record [^EdnWriter out tags ^Iterable r]
  (.append out (record-tag tags r))
  (when-let [checked (.recordClasses out)]
    ;; Only reading it shows whether the user's reader, or a later definition of the class, accepts these fields.
    (when (.add checked (class r))
      (let [class-name (.getName (class r))]
        (when (or (reader/knows? tags (symbol class-name)) (not= (class r) (reader/class-named class-name)))
          (.suspect out)))))
  (.entries out (.iterator r)))

(defn- write-unknown-record [^EdnWriter out ^UnknownRecord r]
  (.. out (append \#) (append (str (.tag r))))
  (.entries out (.iterator (.fields r))))

(defn- write-tagged [^EdnWriter out ^TaggedLiteral literal]
  (let [tag (.-tag literal)]
    (when-not (and (symbol? tag) (tokens/readable-tag? tag))
      (refuse! literal (str "its tag " (pr-str tag) " is not readable")))
    (when (reader/reserved-tag? tag)
      (refuse! literal (str "its tag " tag " is reserved: use the value that it stands for")))
    (.suspect out)
    (.. out (append \#) (append (str tag)) (append \space))
    (.form out (.-form literal))))

(defn- check-depth [^EdnWriter out x]
  (when (>= (.depth out) (.depthMax out))
    (refuse! x (str "collections may be nested at most " (.depthMax out) " deep"))))

(defn- iterator-of ^Iterator [^EdnWriter out items]
  (if (.streams out) (Sequences/iterator items) (clojure.lang.SeqIterator. items)))

(defn- write-collection
  "Appends the collection `x`; refuses anything else."
  [^EdnWriter out tags x]
  (check-depth out x)
  (cond
    (instance? UnknownRecord x)      (write-unknown-record out x)
    (instance? IRecord x)            (write-record out tags x)
    (instance? IPersistentMap x)     (write-map out tags x x)
    (instance? IPersistentVector x)  (write-items out "[" (.iterator ^Iterable x) "]")
    (instance? IPersistentSet x)     (write-set out tags x)
    (instance? PersistentQueue x)    (write-items out "#quorate/queue [" (.iterator ^Iterable x) "]")
    (and (instance? Sequential x)
         (instance? IPersistentCollection x)) (write-items out "(" (iterator-of out x) ")")
    (instance? TaggedLiteral x)      (write-tagged out x)
    (instance? Map x)                (do (.suspect out) (write-map out tags x (.entrySet ^Map x)))
    (instance? Set x)                (do (.suspect out) (write-set out tags x))
    (and (instance? List x)
         (not (instance? clojure.core.Eduction x))) (do (when (.inKey out) (.suspect out))
                                                         (write-items out "[" (.iterator ^List x) "]"))
    :else                            (refuse! x nil)))

(defn- write-jdk-type [^EdnWriter out gate {:keys [tag write]} x]
  (when gate (gate x))
  (.. out (append \#) (append (str tag)) (append \space)
      (quoted (or (write x) (refuse! x "its text reads back as something else")))))

(defn- write-bytes [^EdnWriter out ^bytes x]
  (.expect out (alength x))
  (.. out (append "#quorate/bytes \"") (append (.encodeToString (Base64/getEncoder) x)) (append \")))

(defn- write-other
  "Appends `x`, of a type that EdnWriter does not know."
  [^EdnWriter out tags gate x]
  (cond
    (instance? Keyword x)   (write-keyword out x)
    (instance? Number x)    (write-number out x)
    (instance? Symbol x)    (write-symbol out x)
    (instance? Character x) (write-char out x)
    (instance? UUID x)      (.. out (append "#uuid \"") (append (str x)) (append \"))
    (instance? Date x)      (write-date out x)
    (instance? Instant x)   (.. out (append "#quorate/instant \"") (append (str x)) (append \"))
    (bytes? x)              (write-bytes out x)
    (coll? x)               (write-collection out tags x)
    :else                   (if-let [type (jdk-types/type-of x)]
                              (write-jdk-type out gate type x)
                              (write-collection out tags x))))

;; --------------------------------------------------------------------------------------------------- snapshots

(defn- write-typed
  "Appends `x` with the tag of its `type`, one of `quorate.impl.codec.typed`."
  [^EdnWriter out {:keys [tag shape form]} x]
  (when-not (= :number shape)
    (check-depth out x))
  (.. out (append \#) (append (str tag)) (append \space))
  (let [form (if form (form x) x)]
    (case shape
      :number   (if (instance? Long form) (.append out (long form)) (write-number out form))
      :items    (write-items out "[" (if (seq? form) (iterator-of out form) (.iterator ^Iterable form)) "]")
      ;; Java's collections can keep equal keys apart.
      :entries  (doto out .suspect (.entries (.iterator (.entrySet ^Map form))))
      :elements (doto out .suspect (.append "#{") (.elements (.iterator ^Set form)) (.append \})))))

(def ^:private ^java.lang.ClassValue warnings-due
  "For each class, a flag that starts as true for a collection that a snapshot holds as one of Clojure's. It is the
  JDK's type, or the JDK's classes would keep our class loader alive."
  (proxy [java.lang.ClassValue] []
    (computeValue [^Class c]
      (AtomicBoolean. (boolean (and (some #(.isAssignableFrom ^Class % c) [Map Set List IPersistentCollection])
                                    (not-any? #(.isAssignableFrom ^Class % c) [IRecord LazyMap])
                                    (or (= PersistentStructMap c) (not= "clojure.lang" (.getPackageName c)))))))))

(defn- warn-if-lost! [^Class c]
  (let [^AtomicBoolean due (.get warnings-due c)]
    (when (and (.get due) (.getAndSet due false))
      (log/warn (str "The state has a " (.getName c) ", which comes back from a snapshot as one of Clojure's"
                     " collections. To keep its class, add it to :writers and :readers.")))))

(defn- stays-distinct?
  "True if keys of the type of `x` differ after reading if they did before."
  [x]
  (or (keyword? x) (symbol? x) (char? x) (instance? UUID x) (instance? Instant x)
      (and (number? x) (not (instance? Float x)))))

(defn- write-in-snapshot [^EdnWriter out tags gate x]
  (when (and (.inKey out) (not (stays-distinct? x)))
    (.suspect out))
  (if-let [type (when (.isTyped out) (typed/type-of x))]
    (write-typed out type x)
    ;; Collections recurse, and the large frame of write-other would fill the stack before the deepest state is written.
    (do (if (or (coll? x) (instance? Map x) (instance? Collection x))
          (write-collection out tags x)
          (write-other out tags gate x))
        (when (.isTyped out)
          (warn-if-lost! (class x))))))

;; ------------------------------------------------------------------------------------------------- users' types

(defn form-of-its-own
  "A subclass of `c`, or `c`, that EdnWriter writes itself, so that a user's function for `c` would not be called for
  it; nil if there is none."
  [^Class c]
  (some (fn [^Class own] (when (.isAssignableFrom c own) own))
        [String Keyword Long Double Boolean PersistentArrayMap PersistentHashMap PersistentVector]))

(defn- writer-for
  "The function for the class `c` in `writers`, by class: its own, or that of the nearest superclass or interface; nil
  if there is none."
  [writers ^Class c]
  (or (get writers c)
      (val (reduce (fn [found [^Class other _ :as entry]]
                     (if (and (.isAssignableFrom other c)
                              (or (nil? (key found)) (.isAssignableFrom ^Class (key found) other)))
                       entry
                       found))
                   (first {nil nil})
                   writers))))

(defn- tag-and-form
  "The result of the user's function `f` for `x`, checked."
  [tags f x]
  (let [made       (try (f x)
                        (catch Exception e
                          (throw (Refusal. x
                                           (str "its function in :writers threw: "
                                                (or (ex-message e) (.getName (class e))))
                                           e))))
        [tag form] (when (and (vector? made) (= 2 (count made))) made)]
    (when-not (and (symbol? tag) (tokens/readable-tag? tag))
      (refuse! x "its function in :writers must return [tag form], the tag a symbol"))
    (when-not (reader/knows? tags tag)
      (refuse! x (str "its function in :writers returned the tag #" tag ", which no function in :readers reads")))
    [tag form]))

(defn- write-by [^EdnWriter out tags f x]
  (check-depth out x)
  (let [f          (if (and (.isTyped out) (instance? TypedWriter f)) #(.writeTyped ^TypedWriter f %) f)
        [tag form] (tag-and-form tags f x)]
    ;; Only reading it shows whether the user's reader accepts it.
    (.suspect out)
    (.. out (append \#) (append (str tag)) (append \space))
    (.form out form)))

(defn- others
  "Writes types that EdnWriter does not know, with `writers` if they have the class."
  ^EdnWriter$Others [tags writers gate]
  (reify EdnWriter$Others
    (write [_ out x]
      (if-let [f (when writers (writer-for writers (class x)))]
        (write-by out tags f x)
        (if (.streams out)
          (write-in-snapshot out tags gate x)
          (write-other out tags gate x))))
    (tooLarge [_ limit]
      (errors/error :raft/too-large (str "The value takes more than " limit " bytes as EDN.") {:limit limit}))))

(defn types
  "The types that can be written and read: the built-in ones, and those of `readers`, functions by tag, and `writers`,
  functions by class that return `[tag form]`; both may be nil. `strict?` as for [[reader/tags]]. `gate`, unless nil, is
  called with each value of `quorate.impl.codec.jdk-types` before it is written, and may throw."
  ([readers writers strict?] (types readers writers strict? nil))
  ([readers writers strict? gate]
   (let [tags (reader/tags readers strict?)]
     {:tags    tags
      :others  (others tags (not-empty writers) gate)
      :lenient (others (assoc tags :any-order? true) (not-empty writers) gate)
      :written (vec (keys writers))
      :java?   (boolean (some #(instance? TypedWriter %) (vals writers)))})))

(defn in-any-order
  "`types` that write a collection with a comparator as an equal, unsorted one, for a value that it is too late to
  refuse."
  [types]
  (assoc types :others (:lenient types)))

(def plain
  "The built-in types."
  (types nil nil false))

;; ------------------------------------------------------------------------------------------------------- values

(defn- write!
  "Appends the whole value `x`. Throws ex-info `:raft/unreadable` or `:raft/too-large`."
  [types ^EdnWriter out x]
  (try
    (.write out x)
    (.check out)
    (catch Refusal refusal (throw (refused types out refusal)))))

(defn text
  "`x` as EDN text in UTF-8, at most `limit` bytes, after the byte `format`, unless that is nil. Throws ex-info
  `:raft/unreadable` with the `:path` and `:class` of a part that cannot be read back, or `:raft/too-large` with the
  `:limit`."
  ^bytes [types x ^long limit format]
  (let [out (EdnWriter/holding limit (:others types))]
    (when format
      (.raw out (int format)))
    (write! types out x)
    (let [bytes (.finish out)]
      (when (.isSuspect out)
        (reader/check-readable #(reader/from-bytes (:tags types) bytes (if format 1 0) (alength bytes))))
      bytes)))

(defn stream!
  "Writes `x` as EDN text of any length in UTF-8 to `stream`, a java.io.OutputStream; if `typed?`, with the tags of
  `quorate.impl.codec.typed`. Stricter than [[text]]: it also refuses maps and sets that would lose their
  insertion order. Returns true if only reading the text can show whether it is readable; then the caller must do that.
  Throws ex-info `:raft/unreadable`, and exceptions of the stream."
  [types typed? x ^OutputStream stream]
  (let [out (EdnWriter/streaming stream (:others types) (boolean typed?))]
    (write! types out x)
    (.spill out stream)
    (.isSuspect out)))
