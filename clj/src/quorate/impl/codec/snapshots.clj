(ns quorate.impl.codec.snapshots
  "Streams a value of any size to a snapshot and back.

  A snapshot is a format byte and a text. In [[plain-format]] the text is that of an entry: a `:state-machine` uses it
  by default, and reducers did before release 0.6.0. [[typed-format]] adds the tags of `quorate.impl.codec.typed`."
  (:require [clojure.string :as str]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.reader :as reader]
            [quorate.impl.codec.typed :as typed]
            [quorate.impl.codec.writer :as writer])
  (:import (clojure.lang ExceptionInfo PersistentHashSet PersistentVector RT)
           (java.io ByteArrayInputStream ByteArrayOutputStream InputStream OutputStream PipedInputStream
                    PipedOutputStream)
           (java.util.concurrent.atomic AtomicLong)
           (quorate.impl EdnCheck EdnFile EdnFile$Tag EdnFile$Takes EdnFile$Unloadable HashedKeys UnknownRecord)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:const plain-format 1)
(def ^:const typed-format 6)

(def ^:dynamic *buffer-bytes* "Tests lower this, to put boundaries everywhere." EdnFile/BUFFER_BYTES)

;; ------------------------------------------------------------------------------------------------------- writing

(defn- write-as! [types typed? value ^OutputStream out]
  (.write out (int (if typed? typed-format plain-format)))
  (writer/stream! types typed? value out))

(defn write!
  "Writes `value` to `out`. Returns true if only [[check!]] can show whether it loads. Throws like [[writer/stream!]]."
  [types value out]
  (write-as! types (:keep-types? types) value out))

(defn limited
  "A stream to `out`. Throws ex-info `:raft/too-large` instead of writing more than `limit` bytes."
  ^OutputStream [^OutputStream out ^long limit]
  (let [size (AtomicLong.)]
    (proxy [OutputStream] []
      (write
        ([b] (.incrementAndGet size) (.write out (int b)))
        ([^bytes b off len]
         (when (> (.addAndGet size (long len)) limit)
           (throw (errors/error :raft/too-large (str "The value takes more than " limit " bytes as EDN.")
                                {:limit limit})))
         (.write out b (int off) (int len)))))))

;; ---------------------------------------------------------------------------------------------------------- tags

(def ^:private plain-sorted
  "The sorted collections of [[plain-format]], whose keys are compared as those of a map or set first."
  {'quorate/sorted-map {:shape :entries, :read #(into (sorted-map) (RT/map %))}
   'quorate/sorted-set {:shape :elements, :read #(into (sorted-set) (PersistentHashSet/createWithCheck ^objects %))}})

(defn- as-vector [form]
  (cast PersistentVector form))

(defn- built-in ^EdnFile$Tag [{:keys [shape read]}]
  (case shape
    :entries  (EdnFile$Tag. EdnFile$Takes/ENTRIES read)
    :elements (EdnFile$Tag. EdnFile$Takes/ELEMENTS read)
    :number   (EdnFile$Tag. EdnFile$Takes/FORM read)
    ;; An array would take a number for its size.
    :items    (EdnFile$Tag. EdnFile$Takes/FORM (comp read as-vector))))

(declare read-value)

(defn- with-plain-types
  "`form` as it would come out of an entry, in a vector; nil if it cannot be written that way."
  [types form]
  (let [out (ByteArrayOutputStream.)]
    (try
      (write-as! types false form out)
      [(read-value types (ByteArrayInputStream. (.toByteArray out)))]
      (catch ExceptionInfo _ nil))))

(defn- lenient
  "The user's reader `read-it`. One that was written for entries, or for an earlier release, may insist on a Long where
  its writer returns an Integer, or on a vector for an ArrayList; it then gets those."
  [types read-it]
  (fn [form]
    (try
      (read-it form)
      (catch ExceptionInfo e
        (if-let [[plain] (with-plain-types types form)]
          (read-it plain)
          (throw e))))))

(defn- tags-of
  "EdnFile's function of tags, for a snapshot of `format`."
  [{:keys [tags] :as types} format]
  (let [typed? (= typed-format format)]
    (fn [tag braced?]
      (if-let [type ((if typed? typed/by-tag plain-sorted) tag)]
        (built-in type)
        (let [read-it (reader/snapshot-reader tags tag braced?)]
          (if (reader/users? tags tag)
            (EdnFile$Tag. EdnFile$Takes/USERS_FORM (if typed? (lenient types read-it) read-it))
            (EdnFile$Tag. EdnFile$Takes/FORM read-it)))))))

;; ------------------------------------------------------------------------------------------------------- reading

(defn- format-of [^InputStream in]
  (let [format (long (.read in))]
    (when-not (#{plain-format typed-format} format)
      (throw (errors/error :raft/corrupt (str "The snapshot has format " format
                                              ", which this version of Quorate cannot read; use a newer one."))))
    format))

(defn- load-failure
  "The ex-info for `e`. It may be logged, so it has neither the path nor the messages of other exceptions."
  [^EdnFile$Unloadable e]
  (let [cause (ex-cause e)
        where (str "The snapshot cannot be loaded: before byte " (inc (.-position e)) " of its state, ")]
    (cond
      (:error (ex-data cause)) cause
      (.-duplicate e)          (errors/error :raft/corrupt
                                             (str where "a map or set has equal keys. Start the server with"
                                                  " :merge-duplicates-fn to open it."))
      :else                    (errors/error :raft/corrupt
                                             (str where "it is not readable EDN"
                                                  (when cause (str " (" (.getName (class cause)) ")"))
                                                  ". Replace this server, or restore a backup.")))))

(defn- merger [merge-fn]
  (fn [path earlier later]
    (try
      (merge-fn path earlier later)
      (catch Exception e
        (throw (errors/error :raft/undecodable
                             (str "The snapshot cannot be loaded: :merge-duplicates-fn threw " (.getName (class e))
                                  ". Correct it and restart the server.")
                             nil e))))))

(defn read-value
  "The value in the snapshot `in`. Throws ex-info `:raft/corrupt` or `:raft/undecodable`, or IOException."
  [{:keys [merge-duplicates-fn] :as types} ^InputStream in]
  (let [tags (tags-of types (format-of in))]
    (try
      (EdnFile/parse in (int *buffer-bytes*) tags (some-> merge-duplicates-fn merger))
      (catch EdnFile$Unloadable e (throw (load-failure e))))))

;; ------------------------------------------------------------------------------------------------------ checking

(defn- check-text
  "Throws EdnFile$Unloadable unless the snapshot from `(open)` loads with `tags`."
  [open tags]
  (EdnCheck/check #(let [^InputStream in (open)] (.read in) in) (int *buffer-bytes*) tags))

(defn- not-loadable [^EdnFile$Unloadable e]
  (let [path  (.-path e)
        cause (ex-cause e)]
    (errors/error :raft/unreadable
                  (str "The value cannot be read back: " (if (.-duplicate e) "it has a map or set" "reading fails")
                       (when (seq path) (str " at " (writer/path-text path)))
                       (cond
                         (.-duplicate e)        (str " whose keys would become equal, as a Float and a Double do where"
                                                     " types are not kept. Use keys of one type.")
                         (:tag (ex-data cause)) (str ". " (ex-message cause))
                         :else                  (str (when cause (str " with " (.getName (class cause))))
                                                     ". Use keys that can be compared with each other.")))
                  {:path path}
                  (when (ex-data cause) cause))))

(defn- check-as! [types format open]
  (try
    (check-text open (tags-of types format))
    (catch EdnFile$Unloadable e (throw (not-loadable e)))))

(defn check!
  "Throws ex-info `:raft/unreadable`, with the `:path`, unless the snapshot that `(open)` returns as a new stream would
  load. Of its value, this holds only one part with a function in `:readers` at a time."
  [types open]
  (check-as! types (with-open [^InputStream in (open)] (format-of in)) open))

(defn- piped
  "A stream of what `(write! out)` writes on another thread. Delivers its exception to `failure`."
  ^InputStream [write! failure]
  (let [in  (PipedInputStream. EdnFile/BUFFER_BYTES)
        out (PipedOutputStream. in)
        run (bound-fn []
              (with-open [out out]
                (try (write! out)
                     ;; The reader has closed its end, and has the reason.
                     (catch java.io.IOException _ nil)
                     (catch Throwable t (deliver failure t)))))]
    (-> (Thread/ofPlatform) .daemon (.name "quorate-snapshot-check") (.start run))
    in))

(defn dry-run!
  "Throws what writing `value` in [[typed-format]] and checking that would throw, without storing the text. See
  [[limited]] for `limit`."
  [types value limit]
  (let [write!  #(write-as! types true value %)
        failure (promise)]
    (when (write! (limited (OutputStream/nullOutputStream) limit))
      (try
        (check-as! types typed-format #(piped write! failure))
        (catch ExceptionInfo e
          (throw (if (realized? failure) @failure e)))))))

;; ---------------------------------------------------------------------------------- checking without the program

(defn- guessed-tags
  "Like [[tags-of]], without the program's classes and `:readers`. A value that needs a reader equals no other, and
  cannot be compared, so sorted collections are checked as unsorted ones."
  [format]
  (let [known (tags-of writer/plain format)]
    (fn [tag braced?]
      (let [^EdnFile$Tag found (known (if (reader/reserved-tag? tag) tag 'quorate/unknown) braced?)
            takes              (.takes found)]
        (cond
          (not (reader/reserved-tag? tag))
          (EdnFile$Tag. takes #(if (and braced? (map? %)) (UnknownRecord. tag %) (Object.)))

          (and (re-find #"sorted|tree|skip-list" (name tag)) (not= EdnFile$Takes/FORM takes))
          (let [stride (if (= EdnFile$Takes/ENTRIES takes) 2 1)]
            (EdnFile$Tag. takes #(do (HashedKeys/set (object-array (take-nth stride %))) (Object.))))

          :else found)))))

(defn flaw
  "Why no program could load the snapshot that `(open)` returns as a new stream, as a sentence. Nil if one might, or if
  it does not begin like a collection in a snapshot of the JVM; the engine's other state machines have any content."
  [open]
  (let [[format opening] (with-open [^InputStream in (open)] (map long (.readNBytes in 2)))]
    (when (and opening (#{plain-format typed-format} format) (pos? (long opening))
               (str/includes? "{[(#" (str (char opening))))
      (try
        (check-text open (guessed-tags format))
        nil
        (catch EdnFile$Unloadable e (ex-message (load-failure e)))))))
