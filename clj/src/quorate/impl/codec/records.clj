(ns quorate.impl.codec.records
  "Parses the records of a poll, each `length u32 · type u8 · fields`."
  (:require [quorate.impl.codec.abi :as abi]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.failures :as failures]
            [quorate.impl.reloadable :refer [defprotocol-once deftype-once]])
  (:import (java.nio ByteBuffer ByteOrder)
           (quorate.impl Records Span)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(defprotocol-once Events
  "The handler for records of the events queue."
  (completion! [_ ticket status payload]
    "The answer to `ticket`: `status` 0 and the result, or an error code and its message, as bytes.")
  (leader! [_ text] "Leadership changed; an EDN map as text.")
  (routes! [_ edn] "The routing table changed; EDN as bytes.")
  (log! [_ level target message] "A log line of the engine; level 1 (error) to 5 (trace).")
  (watch! [_ watch event] "An event of a key-value watch, as bytes.")
  (notice! [_ notice] "A notice about a lock, ephemeral keys or watches, as bytes.")
  (datagram! [_ server bytes] "Send `bytes` to the node named `server`; they may get lost.")
  (asked! [_ ticket from question] "The host of the node named `from` sent the request `question`, bytes.")
  (problem! [_ edn] "This server's state has a problem, or has caught up; EDN as bytes."))

(defprotocol-once Applies
  "The handler for records of the apply queue."
  (entry! [_ entry] "Apply this [[Entry]]; its body is only valid until this returns.")
  (snapshot! [_ ticket index path] "Write the state as of `index` to `path`.")
  (install! [_ ticket index path] "Replace the state by the file `path`, the state as of `index`.")
  (digest! [_ index] "Compute a digest of the state, which is as of `index`.")
  (version! [_ change] "Change the machine version: `{:ticket :index :from :to :migrate?}`.")
  (try-migration! [_ change] "Try a migration without keeping its result: `{:ticket :index :from :to}`.")
  (reset-state! [_] "Return to the initial state.")
  (cluster-version! [_ version] "The entries from here on have this cluster version. True pauses the dispatch."))

(deftype-once Entry [^long index ^long term ^long time-ms ^long seed local? ^long node ^long incarnation ^long sequence
                     ^Span body])

(def ^:private ^:const watch-kind-at "Where a watch's event begins, after the record's type and the watch's number." 9)
(def ^:private ^:const watch-head-bytes "An event's kind and revision." 9)
(def ^:private ^:const put-event 1)
(def ^:private ^:const delete-event 2)
(def ^:private ^:const compacted-event 3)

(defn- rest-of ^long [^ByteBuffer in ^long end]
  (- end (.position in)))

(defn- short-text
  "The next text of `in`, with its `u16` length before it."
  ^String [^ByteBuffer in]
  (wire/take-text in (bit-and (.getShort in) 0xffff)))

(def ^:private heap-full
  (wire/utf-8 "The JVM's heap has no room for the response; raise -Xmx, or read fewer large values at once."))

(defn- completion
  "A result that does not fit into the heap becomes a timeout, the one error after which a write may have taken effect."
  [^ByteBuffer in ^long end to]
  (let [ticket (.getLong in)
        status (long (.get in))]
    (if-let [payload (try (wire/take-bytes in (rest-of in end))
                          (catch OutOfMemoryError _ nil))]
      (completion! to ticket status payload)
      (completion! to ticket abi/code-timeout heap-full))))

(defn- log-line [^ByteBuffer in ^long end to]
  (let [level  (long (.get in))
        target (short-text in)]
    (log! to level target (wire/take-text in (rest-of in end)))))

(defn- event
  "Passes the event record that ends at `end` to `to`. Returns true if it was the last one of the queue."
  [^ByteBuffer in ^long end to]
  (let [type (long (.get in))]
    (cond
      (== type abi/event-completion) (completion in end to)
      (== type abi/event-watch)      (watch! to (.getLong in) (wire/take-bytes in (rest-of in end)))
      (== type abi/event-notice)     (notice! to (wire/take-bytes in (rest-of in end)))
      (== type abi/event-leader)     (leader! to (wire/take-text in (rest-of in end)))
      (== type abi/event-log)        (log-line in end to)
      (== type abi/event-datagram)   (datagram! to (short-text in) (wire/take-bytes in (rest-of in end)))
      (== type abi/event-ask)        (asked! to (.getLong in) (short-text in) (wire/take-bytes in (rest-of in end)))
      (== type abi/event-problem)    (problem! to (wire/take-bytes in (rest-of in end)))
      (== type abi/event-routes)     (routes! to (wire/take-bytes in (rest-of in end))))
    (== type abi/event-closed)))

(defn- attempt-event
  "The result of [[event]], or what it throws."
  [in ^long end to]
  (try (event in end to)
       (catch Throwable t t)))

(defn- gap-event
  "The watch event that stands for the lost changes up to `revision`."
  ^bytes [^long revision]
  (-> (wire/sink) (wire/u8! compacted-event) (wire/u64! (inc revision)) wire/built))

(defn- change?
  "True if the record at `start` has a put or a delete for a watch."
  [^ByteBuffer in ^long start ^long end]
  (and (== (long (.get in (int start))) abi/event-watch)
       (<= (+ start watch-kind-at watch-head-bytes) end)
       (<= put-event (long (.get in (int (+ start watch-kind-at)))) delete-event)))

(defn- expendable?
  "True if the record at `start` has a log line, or something that its sender repeats or times out."
  [^ByteBuffer in ^long start]
  (let [type (long (.get in (int start)))]
    (or (== type abi/event-log) (== type abi/event-datagram) (== type abi/event-ask))))

(defn- attempt-gap
  "Tells the watch of the [[change?]] at `start` that it has missed that. Returns nil, or what it throws."
  [^ByteBuffer in ^long start to]
  (try (watch! to (.getLong in (int (inc start))) (gap-event (.getLong in (int (+ start watch-kind-at 1)))))
       nil
       (catch Throwable t t)))

(defn- deliver!
  "[[attempt-event]], for a record that no later one may overtake: a barrier would vouch for a cache that has missed it.
  A change that fails becomes a gap, since it may be too large. The rest waits until the heap has room."
  [^ByteBuffer in ^long start ^long end to]
  (loop [lost nil]
    (.position in (int start))
    (let [outcome (if lost (attempt-gap in start to) (attempt-event in end to))]
      (cond
        (not (instance? Throwable outcome))
        (or lost outcome)

        (and (nil? lost) (change? in start end))
        (recur outcome)

        (and (instance? OutOfMemoryError outcome) (not (expendable? in start)))
        (do (failures/await-heap!)
            (recur lost))

        :else
        outcome))))

(defn- begin! [^ByteBuffer in ^long n]
  (.order in ByteOrder/LITTLE_ENDIAN)
  (.limit in (int n))
  (.position in 0))

(defn- end-of-next
  "Reads the length of the next record; returns the position of its end."
  ^long [^ByteBuffer in]
  (let [length (bit-and (.getInt in) 0xffffffff)]
    (+ (.position in) length)))

(defn dispatch-events!
  "Passes each event in the first `n` bytes of `in` to `to`, [[Events]]. Skips unknown types. Returns true when the
  queue is closed. If an event fails, it passes on the others before it throws, since no poll returns them again."
  [^ByteBuffer in n to]
  (let [n (long n)]
    (begin! in n)
    (loop [last? false, failure nil]
      (if (< (.position in) n)
        (let [end     (end-of-next in)
              outcome (deliver! in (.position in) end to)]
          (.position in (int end))
          (if (instance? Throwable outcome)
            (recur last? (or failure outcome))
            (recur (or outcome last?) failure)))
        (if failure (throw failure) (boolean last?))))))

(defn- entry ^Entry [^Records in]
  (Entry. (.u64 in 0) (.u64 in 8) (.u64 in 16) (.u64 in 24) (not (zero? (.u8 in 32))) (.u64 in 33) (.u64 in 41)
          (.u64 in 49) (.rest in 57)))

(defn- version-change [^Records in]
  (let [versions (.u64 in 16)]
    {:ticket (.u64 in 0), :index (.u64 in 8)
     :from   (bit-and versions 0xffffffff), :to (unsigned-bit-shift-right versions 32)}))

(defn resume-applies!
  "Passes the rest of the records in `in` to `to`, as [[dispatch-applies!]] does."
  [^Records in to]
  (loop [last? false]
    (if (.next in)
      (let [type (long (.type in))]
        (cond
          (== type abi/apply-entry)    (.entry! ^quorate.impl.codec.records.Applies to (entry in))
          (== type abi/apply-snapshot) (snapshot! to (.u64 in 0) (.u64 in 8) (.text in 16))
          (== type abi/apply-install)  (install! to (.u64 in 0) (.u64 in 8) (.text in 16))
          (== type abi/apply-digest)   (digest! to (.u64 in 0))
          (== type abi/apply-version)  (version! to (assoc (version-change in) :migrate? (== 1 (.u8 in 24))))
          (== type abi/apply-try-migration) (try-migration! to (version-change in))
          (== type abi/apply-reset)    (reset-state! to))
        (if (and (== type abi/apply-cluster-version) (cluster-version! to (.u64 in 0)))
          ::paused
          (recur (or last? (== type abi/apply-closed)))))
      last?)))

(defn dispatch-applies!
  "Passes each record of the apply queue in the first `n` bytes of `buffer` to `to`, [[Applies]]; `in` holds them
  meanwhile. Skips unknown types. Returns true when the queue is closed, and `::paused` if `to` has asked for that."
  [^Records in ^ByteBuffer buffer n to]
  (.take in buffer (int n))
  (resume-applies! in to))
