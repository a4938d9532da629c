(ns quorate.load.lines
  "Operations from lines `key value`, split at the first space or another separator. Bytes are not converted; lines end
  with LF or CRLF, and empty ones are skipped. JSON Lines and CSV come from `quorate.tools.formats`.

  Lines are read on demand, so the process that writes them is slowed down to the speed of the servers. The bytes of
  operations in flight are limited. A line waits for earlier lines with the same key."
  (:require [quorate.common.input :as input]
            [quorate.load.operation :as operation :refer [->Operation]]
            [quorate.ring.formats.times :as times]
            [quorate.tools.entries :as entries]
            [quorate.tools.formats :as formats]
            [quorate.tools.line-reader :as line-reader]
            [quorate.tools.separator :as separator])
  (:import (java.util.concurrent ConcurrentHashMap CountDownLatch Semaphore)
           (java.util.concurrent.atomic AtomicBoolean)
           (java.util.concurrent.locks ReentrantLock)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def line-bytes-max
  "The longest line, in bytes: the largest value that a ring server accepts, plus the longest request line."
  (+ (* 8 1024 1024) 16384))

(def bytes-under-way-max "Bytes of lines in flight." (* 64 1024 1024))

(def ^:private ^:const waiting-ns
  "If reading a line takes longer than this, the input was idle."
  1000000)

(defn- ordered
  "The operation that writes `body` from `start`. It waits for the previous operation on the same key, which `id` stands
  for."
  [{:keys [^ConcurrentHashMap latest ^Semaphore room]} number id {:keys [target type ^bytes body start] :or {start 0}}]
  (let [start (long start)
        latch (CountDownLatch. 1)
        after (.put latest id latch)
        size  (alength body)]
    (.acquireUninterruptibly room size)
    (->Operation true target body start (- size start) (long number) after
                 (fn []
                   (.remove latest id latch)
                   (.countDown latch)
                   (.release room size))
                 type)))

(defn- once
  "The sentence the first time, nil later. `said` is a volatile set, which only the holder of the lock uses."
  [said sentence]
  (when-not (contains? @said sentence)
    (vswap! said conj sentence)
    sentence))

(defn- give [separator]
  (str "looks like " (case separator "tab" "TSV" "CSV") ": give --separator " separator
       (when (= "tab" separator) ", or --separator space if keys have tabs")))

(defn- wrong
  "The problem of a line that is split at `at`: `[reason]`, or `[nil]` if the reason was reported before; nil if the
  line is valid."
  [{:keys [given? text] :as separator} said ^bytes line ^long at]
  (let [other (when-not given? (separator/looks-like line at))]
    (cond (and other (or (neg? at) (= "tab" other)))         [(once said (give other))]
          ;; The file began as CSV, so this space is within a field.
          (and other (@said (give other)) (not (@said ::first))) [nil]
          (neg? at)                                          [(str "has no " (separator/in-words separator))]
          (zero? at)                                         ["has an empty key"]
          (and given? (not= " " text)
               (= 34 (aget line 0)))                         ["has a key in quotation marks, which are not removed"])))

(defn- doubt
  "A warning about a valid line that looks wrong, only the first time; nil if there is none."
  [{:keys [given? text octets]} said ^bytes line ^long at]
  (let [start  (+ at (alength ^bytes octets))
        ;; Only the first line is checked: later ones may well contain such characters.
        first? (once said ::first)
        other  (when (and first? (not given?)) (separator/looks-like line at))]
    (cond (and first? (separator/has? line 13))
          "contains a carriage return; if that ends a line, convert it first: tr '\\r' '\\n'"

          other
          (str "has a " other " before its first space; if that ends the key, give --separator " other)

          (and given? (contains? #{"," ";" "\t"} text) (< start (alength line)) (= 34 (aget line start)))
          (once said "has a value in quotation marks, which become part of the value; so do those of other lines"))))

(defn- json? [^bytes line]
  (and (< 1 (alength line)) (= 123 (aget line 0)) (= 34 (aget line 1))))

(defn- operation-of
  "The operation for a line; nil if the line is empty, or invalid, which is reported."
  [{:keys [^Semaphore room separator said format] {:keys [invalid notice]} :reports :as state} line number]
  (if (= :too-long line)
    (do (invalid number (str "is longer than " line-bytes-max " bytes"))
        nil)
    (let [^bytes line   line
          ^bytes octets (:octets separator)
          at            (separator/index line octets)]
      (when-not (separator/blank? line octets)
        (if-let [[reason] (if (and (nil? format) (json? line))
                            [(once said "looks like JSON: give --format jsonl, or --format lines if it is a key")]
                            (wrong separator said line at))]
          (do (invalid number reason)
              nil)
          (do (when-let [reason (doubt separator said line at)]
                (notice (str "Line " number " " reason ".")))
              (let [target (operation/path line 0 at)]
                (ordered state number target {:target target, :body line, :start (+ at (alength octets))}))))))))

(defn- record-operation
  "Like [[operation-of]] for a record of `quorate.tools.entries`."
  [{:keys [said] {:keys [invalid notice]} :reports :as state} {:keys [number entry problem]}]
  (cond problem              (do (invalid number problem) nil)
        (times/omission entry)
        (do (some-> (once said (case (times/omission entry)
                                 :ephemeral "Ephemeral keys are skipped."
                                 :expired   "Keys whose expiry time has passed are skipped."))
                    notice)
            nil)
        (entry "key_base64") (do (invalid number "has a binary key; use quorate import") nil)
        :else                (let [{keyspace "keys", k "key"} entry]
                               (ordered state number [(some? keyspace) (if (= "text" keyspace) (pr-str k) k)]
                                        (entries/put-request entry)))))

(defn- parser
  "Detects the format. Returns a function that reads the next item, and one that makes its operation."
  [state stream {:keys [skip] :as options}]
  (let [{:keys [lines notice next-record]} (formats/open (input/utf-8 stream) options)]
    (some-> notice ((:notice (:reports state))))
    (if lines
      (let [reader  (line-reader/open lines line-bytes-max)
            counter (atom (or skip 0))]
        [#(line-reader/next-line reader) #(operation-of state % (swap! counter inc))])
      [next-record #(record-operation state %)])))

(defn- next-operation
  "Reads up to the next valid line."
  [{:keys [parser ^AtomicBoolean closed] {:keys [waited]} :reports}]
  (loop []
    (when-not (.get closed)
      (let [asked (System/nanoTime)
            [next-item operation] @parser
            item  (next-item)
            came  (System/nanoTime)]
        (when (< waiting-ns (- came asked))
          (waited asked came))
        (when item
          (or (operation item) (recur)))))))

(deftype Lines [^ReentrantLock lock state total-bytes]
  operation/Source
  (take-next [_]
    (.lock lock)
    (try (next-operation state)
         (finally (.unlock lock))))
  (share-done [_]
    ;; Without the lock, whose holder may be waiting for a line; a slightly stale value is fine for a progress bar.
    (when (pos? (long total-bytes))
      (min 1.0 (/ (double ((:bytes-read state))) (double total-bytes))))))

(defn source
  "The lines of a stream as an `operation/Source`, with the `options` of `formats/open`. `total-bytes` is the length of
  the stream, 0 if unknown. Calls `(invalid number reason)` for an invalid line, with nil for a reason that was reported
  before; `(notice sentence)` for warnings; `(waited from to)`, in nanoseconds, if the input was idle. Stops reading
  when `closed`, an AtomicBoolean, is true."
  [from total-bytes ^AtomicBoolean closed {:keys [separator format] :as options}
   {:keys [_invalid _notice _waited] :as reports}]
  (let [[from bytes-read] (input/counting from)
        state             {:bytes-read bytes-read, :latest (ConcurrentHashMap.)
                           :room (Semaphore. (int bytes-under-way-max))
                           :separator separator, :format format, :said (volatile! #{}), :reports reports
                           :closed closed}]
    (Lines. (ReentrantLock.) (assoc state :parser (delay (parser state from options))) total-bytes)))
