(ns quorate.impl.queues.reader
  "Reads a log from where a reader of that name has been, in whichever process.

  A reader's place is `{:at [revision position], :seen {:count :bytes :weight}}`: the last entry that was seen, and the sums of the log with it. It is written
  while the reader has its lock, so only one process goes on at a time. The entries are numbered, so a missing one cannot be overlooked.

  Pages are read from this process's own data: entries get their keys in the order of revisions, so what comes later is always behind."
  (:require [clojure.tools.logging :as log]
            [quorate.impl.codec :as codec]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.kv-op :as kv-op]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.data.encoded :as encoded]
            [quorate.impl.data.transaction :as transaction]
            [quorate.impl.locks.grant :as grant]
            [quorate.impl.node :as node]
            [quorate.impl.queues.entries :as entries]
            [quorate.impl.queues.job :as job]
            [quorate.impl.queues.log :as the-log]
            [quorate.impl.queues.notifier :as notifier]
            [quorate.impl.reloadable :refer [deftype-once]]
            [quorate.impl.threads.runner :as runner])
  (:import (clojure.lang IReduceInit Seqable)
           (java.io Closeable)
           (java.util Iterator NoSuchElementException)
           (java.util.concurrent Semaphore TimeUnit)
           (java.util.concurrent.atomic AtomicBoolean)
           (java.util.function BiConsumer Consumer Function)
           (quorate.impl Answer)))

(set! *warn-on-reflection* true)

(def ^:private ^:const note-ms "How long a place may be known to this process only." 100)
(def ^:private ^:const look-ms "How long a waiting thread may not notice that its reader was closed or lost its lock." 100)
(def ^:private ^:const page-entries "Entries that one read asks for (SCAN_ENTRIES_MAX in limits.rs)." 4096)
(def ^:private ^:const last-position "No transaction has more writes." 65535)

;; The part of a reader that its own thread changes, and that which is under the monitor of the cursor:
;;   entry    the last one that was handed out, `{:key :value}`, or nil
;;   page     those that come next; ahead: the Answer with the page after them, or nil
;;   number   that of the entry that was handed out or, at the beginning, seen before
;;   grant    the turn of this process, or nil
;;   place    the place that was or is being written
;;   noted    the last place that was seen, perhaps not written yet
(deftype-once Cursor [entry page ahead number grant place noted ^AtomicBoolean noting])

;; ------------------------------------------------------------------------------------------------------- places

(defn- reader-key ^bytes [log reader]
  (entries/key-bytes [:quorate.queues/reader (:name log) reader]))

(defn- place-of
  "The place of who has seen `entry`."
  [{:keys [prefix]} {k :key, value :value}]
  {:at (entries/place-of k prefix), :seen (the-log/numbers value)})

(defn- stored-place
  "The place that the cluster knows of the reader, or nil."
  [{:keys [rt timeout-ms]} k]
  (some-> @(entries/ask! rt (kv-op/get-request encoded/coder (:linearizable wire/consistencies) k) timeout-ms
                         (fn [payload] (kv-op/get-answer encoded/coder payload)))
          :value
          codec/decode))

(defn- after-place
  "The key of the log after which the entries come that are not seen, or nil for all."
  [{:keys [name]} {:keys [at]}]
  (when at
    (entries/key-bytes (into [:quorate.queues/log name] at))))

(defn- before-entry
  "The place before `entry`, with `at` as the last seen one."
  [log at entry]
  {:at at, :seen (the-log/numbers-before log entry)})

(defn- place-at
  "The place of a reader that begins with the offset `from`. If entries from there on are gone already, it lacks them."
  [{:keys [rt prefix] :as log} from first-one total]
  (let [at    [(dec (long from)) last-position]
        found (first (:entries @(entries/scan! rt prefix (after-place log {:at at}) 1 false the-log/look-ms)))]
    (cond
      (nil? found)
      {:at at, :seen (:appended total)}

      (and (= (vec (:key found)) (vec (:key first-one)))
           (< (long from) (long (first (entries/place-of (:key found) prefix))))
           (< 1 (long (:count (the-log/numbers (:value found))))))
      (update-in (before-entry log at found) [:seen :count] dec)

      :else
      (before-entry log at found))))

(defn- first-place
  "The place of a new reader."
  [{:keys [rt prefix timeout-ms] :as log} from first-one]
  (let [{:keys [revision appended] :as total} @(entries/total! rt :linearizable prefix timeout-ms)]
    (case from
      :now   {:at [revision last-position], :seen appended}
      :start (if first-one
               (before-entry log nil first-one)
               {:at nil, :seen appended})
      (place-at log from first-one total))))

(defn- register!
  "Makes sure that the reader has a place. The first entry is still there then, so a new reader misses nothing that it could have seen."
  [{:keys [rt name timeout-ms] :as log} k from]
  (when-not (stored-place log k)
    (let [entry  (the-log/oldest log)
          place  (first-place log from entry)
          guards (cond-> [[:absent k]] entry (conj [:exists (:key entry)]))]
      (when-not (:succeeded? @(entries/submit! rt :reader guards [[:put k (codec/encode place)] [:add (the-log/readers-key name) 1]] timeout-ms))
        (recur log k from)))))

;; ------------------------------------------------------------------------------------------------- writing places

(defn- lost [log reader]
  (errors/error :queues/lost
                (str "The reader " (pr-str reader) " of the log " (pr-str (:name log)) " goes on in another process, or was forgotten. Its place was not written.")
                {:name (:name log), :reader reader}))

(defn- guards
  "Guards that hold while the reader exists, and this process has its turn."
  [k grant]
  [[:exists k]
   [:create-revision (entries/key-bytes (:entry grant)) (:token grant)]])

(defn- newer? [a b]
  (> (long (:count (:seen a))) (long (:count (:seen b)))))

(defn- write!
  "Writes `place` unless a newer one was or is being written; the same one only with `again?`, for a caller that needs an answer of its own. Returns the answer, or nil.
  Under one monitor, so that places are sent in their order."
  ^Answer [{:keys [rt] :as log} k ^Cursor cursor place again? timeout-ms]
  (locking cursor
    (let [grant @(.-grant cursor)
          sent  @(.-place cursor)]
      (when (and grant place (or (nil? sent) (if again? (not (newer? sent place)) (newer? place sent))))
        (vreset! (.-place cursor) place)
        (entries/submit! rt :seen (guards k grant) [[:put k (codec/encode place)]] timeout-ms)))))

(defn- end-turn!
  "The turn with `grant` is over."
  [^Cursor cursor grant]
  (locking cursor
    (when (identical? grant @(.-grant cursor))
      (vreset! (.-grant cursor) nil)))
  (grant/release! grant))

(defn- write-noted!
  "Writes the last place that was seen. If that is refused, this process has no turn any more, or the reader was forgotten."
  [log k ^Cursor cursor]
  (.set ^AtomicBoolean (.-noting cursor) false)
  (when-not (node/closed? (:rt log))
    (when-let [entry @(.-noted cursor)]
      (let [grant @(.-grant cursor)]
        (some-> (write! log k cursor (place-of log entry) false job/decided-ms)
                (.whenComplete (reify BiConsumer
                                 (accept [_ outcome failure]
                                   (cond
                                     failure                     (log/debug failure "A reader's place was not written.")
                                     (not (:succeeded? outcome)) (end-turn! cursor grant))))))))))

(defn- note!
  "The entry that was handed out last has been seen."
  [log k ^Cursor cursor]
  (when-let [entry @(.-entry cursor)]
    (vreset! (.-noted cursor) entry)
    (vreset! (.-entry cursor) nil)
    (when (.compareAndSet ^AtomicBoolean (.-noting cursor) false true)
      (runner/later! note-ms (fn [] (write-noted! log k cursor))))))

;; ------------------------------------------------------------------------------------------------------ its turn

(defn- begin!
  "This process has its turn, with `grant`: goes on where the reader was."
  [log reader k ^Cursor cursor grant]
  (let [place (or (stored-place log k) (throw (lost log reader)))]
    (locking cursor
      (vreset! (.-entry cursor) nil)
      (vreset! (.-noted cursor) nil)
      (vreset! (.-place cursor) place)
      (vreset! (.-page cursor) nil)
      (vreset! (.-number cursor) (:count (:seen place)))
      (vreset! (.-ahead cursor) (entries/scan! (:rt log) (:prefix log) (after-place log place) page-entries false the-log/look-ms))
      (vreset! (.-grant cursor) grant))))

(defn- use-turn!
  "[[begin!]], unless that fails or the reader is `closed` meanwhile: then the turn is the next one's. Returns whether it has begun."
  [log reader k ^Cursor cursor ^AtomicBoolean closed grant]
  (try
    (begin! log reader k cursor grant)
    (catch Throwable t
      (grant/release! grant)
      (throw t)))
  (or (not (.get closed))
      (do (grant/release! grant)
          false)))

(defn- turn!
  "Waits until this process has its turn. False when `closed`."
  [{:keys [store] :as log} reader k ^Cursor cursor ^AtomicBoolean closed]
  (let [present @(.-grant cursor)]
    (if (and present (grant/held? present))
      true
      (let [_ (locking cursor (vreset! (.-grant cursor) nil))
            ^Answer coming (grant/acquire! store [:quorate.queues/reader (:name log) reader] job/decided-ms {})]
        (loop []
          (if (or (.get closed) (node/closed? (:rt log)))
            (do (.cancel coming true)
                ;; The turn may have come just now.
                (.thenAccept coming (reify Consumer (accept [_ grant] (grant/release! grant))))
                false)
            (if-let [grant (deref coming look-ms nil)]
              (use-turn! log reader k cursor closed grant)
              (recur))))))))

;; ------------------------------------------------------------------------------------------------------- reading

(defn- scan-after! [{:keys [rt prefix]} last-key]
  (entries/scan! rt prefix last-key page-entries false the-log/look-ms))

(defn- turn-page!
  "Takes the page ahead, and begins to read the one after it. False if there is nothing more yet."
  [log ^Cursor cursor after]
  (let [ahead (or @(.-ahead cursor) (scan-after! log after))
        ;; A read that fails is made anew at the next attempt.
        _     (vreset! (.-ahead cursor) nil)
        {:keys [entries more?]} @ahead]
    (vreset! (.-ahead cursor) (when more? (scan-after! log (:key (peek entries)))))
    (vreset! (.-page cursor) (seq entries))
    (boolean (seq entries))))

(defn- last-key
  "The key after which the next page begins."
  [log ^Cursor cursor]
  (if-let [entry (or @(.-entry cursor) @(.-noted cursor))]
    (:key entry)
    (after-place log @(.-place cursor))))

(defn- await-entries!
  "Waits for new entries, or for a moment."
  [{:keys [rt prefix] :as log} ^Cursor cursor ^AtomicBoolean closed]
  (let [came (Semaphore. 0)
        hung (notifier/hang! rt prefix false (fn [] (.release came)))]
    (try
      (loop []
        (when-not (or (turn-page! log cursor (last-key log cursor))
                      (.get closed)
                      (node/closed? rt)
                      (not (some-> @(.-grant cursor) grant/held?)))
          (.tryAcquire came look-ms TimeUnit/MILLISECONDS)
          (.drainPermits came)
          (recur)))
      (finally
        (notifier/remove! rt hung)))))

(defn- trimmed
  "Entries between the last one and `entry` are missing. Notes that this was told, and returns the ex-info."
  [{:keys [name prefix] :as log} reader k ^Cursor cursor entry]
  (let [at     (:at (if-let [noted @(.-noted cursor)] (place-of log noted) @(.-place cursor)))
        place  (before-entry log at entry)
        offset (first (entries/place-of (:key entry) prefix))]
    (vreset! (.-number cursor) (:count (:seen place)))
    (some-> (write! log k cursor place false (:timeout-ms log)) deref)
    (errors/error :queues/trimmed
                  (str "The reader " (pr-str reader) " of the log " (pr-str name)
                       " missed entries, which :keep did not keep for it. It goes on at the offset " offset ".")
                  {:name name, :reader reader, :from (inc (long (or (first at) 0))), :to offset})))

(defn- next-entry!
  "The next entry, after the last one was seen; waits for it. Nil when `closed`. Throws ex-info `:queues/trimmed`."
  [log reader k ^Cursor cursor ^AtomicBoolean closed]
  (note! log k cursor)
  (loop []
    (if-let [page (when (and @(.-grant cursor) (not (.get closed))) @(.-page cursor))]
      (let [entry  (first page)
            number (codec/number (:value entry))]
        (when (> number (inc (long @(.-number cursor))))
          (throw (trimmed log reader k cursor entry)))
        (vreset! (.-page cursor) (next page))
        (vreset! (.-number cursor) number)
        (vreset! (.-entry cursor) entry)
        entry)
      (when (and (not (.get closed)) (not (node/closed? (:rt log))) (turn! log reader k cursor closed))
        (or (turn-page! log cursor (last-key log cursor))
            (await-entries! log cursor closed))
        (recur)))))

(defn- next-value!
  "A vector of the next entry's value; nil when the reader or the store is closed."
  [log reader k cursor closed]
  (when-let [entry (try
                     (next-entry! log reader k cursor closed)
                     (catch clojure.lang.ExceptionInfo e
                       (when-not (= :raft/shutdown (:error (ex-data e)))
                         (throw e))))]
    [(codec/decode (:types log) (:value entry))]))

(defn- each-value [log reader k cursor closed]
  (let [ahead (volatile! nil)]
    (reify Iterator
      (hasNext [_]
        (some? (or @ahead (vreset! ahead (next-value! log reader k cursor closed)))))
      (next [this]
        (if (.hasNext this)
          (let [[value] @ahead]
            (vreset! ahead nil)
            value)
          (throw (NoSuchElementException.)))))))

(deftype-once Reader [log reader k cursor ^AtomicBoolean closed]
  IReduceInit
  (reduce [_ f init]
    (loop [result init]
      (if-let [[value] (next-value! log reader k cursor closed)]
        (let [result (f result value)]
          (if (reduced? result)
            (do (note! log k cursor)
                @result)
            (recur result)))
        result)))
  Iterable
  (iterator [_] (each-value log reader k cursor closed))
  Seqable
  ;; One by one: the seq of an Iterable would wait for 32 entries.
  (seq [this]
    (let [values (.iterator this)]
      (seq ((fn step []
              (lazy-seq
               (when (.hasNext values)
                 (cons (.next values) (step)))))))))
  Closeable
  (close [_]
    (when (.compareAndSet closed false true)
      (write-noted! log k cursor)
      (some-> @(.-grant ^Cursor cursor) grant/release!)
      nil)))

(defn reader
  "See [[quorate.queues/reader]]."
  ^Reader [{log :inside} reader-name {:keys [from] :or {from :start}}]
  (transaction/check-outside "Opening a reader")
  (when-not (or (contains? #{:start :now} from) (nat-int? from))
    (throw (errors/error :raft/invalid (str ":from must be :start, :now or an offset, not " (pr-str from) ".") {:key :from})))
  (let [k (reader-key log reader-name)]
    (register! log k from)
    (Reader. log reader-name k
             (Cursor. (volatile! nil) (volatile! nil) (volatile! nil) (volatile! 0) (volatile! nil) (volatile! nil) (volatile! nil) (AtomicBoolean.))
             (AtomicBoolean.))))

(defn seen!
  "See [[quorate.queues/seen!]]."
  ^Answer [^Reader reader]
  (let [{:keys [rt timeout-ms] :as log} (.-log reader)
        ^Cursor cursor (.-cursor reader)
        entry  (or @(.-entry cursor) @(.-noted cursor))
        grant  @(.-grant cursor)
        gone   (fn [] (throw (lost log (.-reader reader))))
        t      (transaction/running-here)]
    (cond
      (nil? entry) (when-not t
                     (doto ^Answer (node/answer rt) (.complete true)))
      (nil? grant) (gone)

      t
      (let [place (place-of log entry)]
        ;; From here on no older place is written.
        (locking cursor
          (when (newer? place @(.-place cursor))
            (vreset! (.-place cursor) place)))
        (transaction/join! t rt {:guards  (guards (.-k reader) grant)
                                 :writes  [[:put (.-k reader) (codec/encode place)]]
                                 :refused (fn [_] (gone))}))

      :else
      (if-let [^Answer written (write! log (.-k reader) cursor (place-of log entry) true timeout-ms)]
        (.thenApply written (reify Function
                              (apply [_ outcome]
                                (or (:succeeded? outcome) (gone)))))
        (doto ^Answer (node/answer rt) (.complete true))))))
