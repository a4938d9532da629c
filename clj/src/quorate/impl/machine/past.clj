(ns quorate.impl.machine.past
  "Reads applied entries and former states back from an engine. Each page carries a continuation token, so the engine
  keeps no state between pages."
  (:require [quorate.impl.codec.abi :as abi]
            [quorate.impl.codec.records]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.engine :as engine])
  (:import (java.io File)
           (java.nio ByteBuffer)
           (java.nio.charset StandardCharsets)
           (quorate.impl Span)
           (quorate.impl.codec.records Entry)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(defn- entry ^Entry [^bytes payload ^ByteBuffer in]
  (let [index       (.getLong in)
        term        (.getLong in)
        time-ms     (.getLong in)
        seed        (.getLong in)
        node        (.getLong in)
        incarnation (.getLong in)
        number      (.getLong in)
        size        (.getInt in)
        from        (.position in)]
    (.position in (+ from size))
    (Entry. index term time-ms seed false node incarnation number (Span. payload from (+ from size)))))

(defn- version!
  "The next machine version in `in`. The engine leaves versions out where they are all 0."
  [^ByteBuffer in]
  (if (.hasRemaining in) (long (.getInt in)) 0))

(defn- page!
  "Reads a page of `:entries`, with a continuation `:state` unless it is the last. See
  `native/engine/src/node/apply/history.rs` for the format. Each is `[entry machine-version]`."
  [handle from to state]
  (let [request (-> (wire/sink) (wire/u64! from) (wire/u64! to) (wire/blob! state) wire/built)
        payload (engine/control handle abi/op-history request)
        in      (wire/buffer payload)
        state   (wire/take-blob in)
        found   (vec (repeatedly (.getInt in) (fn [] (entry payload in))))]
    {:state   (when (pos? (alength state)) state)
     :entries (mapv (fn [e] [e (version! in)]) found)}))

(def ^:private ^:const attempts-max "Attempts to read the first page before reporting compaction." 3)

(defn- first-page!
  "Reads the first page, retrying if the log is compacted concurrently. That is safe because nothing has been returned
  yet."
  [handle from to]
  (loop [attempts 1]
    (or (try
          (page! handle from to (byte-array 0))
          (catch clojure.lang.ExceptionInfo e
            (when-not (and (= :raft/compacted (:error (ex-data e))) (< attempts attempts-max))
              (throw e))))
        (recur (inc attempts)))))

(defn reduce-entries
  "Reduces the `[entry machine-version]` from `from` to `to` inclusive. Throws ex-info `:raft/compacted`."
  [handle from to f init]
  (loop [acc init, state nil]
    (let [{:keys [state entries]} (if state (page! handle from to state) (first-page! handle from to))
          ;; A reduced value must also end the outer loop.
          acc (reduce (fn [acc e] (let [acc (f acc e)] (if (reduced? acc) (reduced acc) acc))) acc entries)]
      (cond
        (reduced? acc) @acc
        state          (recur acc state)
        :else          acc))))

(defn state-before!
  "Writes the newest snapshot state at or before `index` to `file`. Returns its `:index` and `:version`, or nil
  if there is none."
  [handle index ^File file]
  (let [path   (.getBytes (.getAbsolutePath file) StandardCharsets/UTF_8)
        answer (engine/control handle abi/op-state-before
                               (-> (wire/sink) (wire/u64! index) (wire/raw! path) wire/built))]
    (when (pos? (alength answer))
      (let [in    (wire/buffer answer)
            index (.getLong in)]
        {:index index, :version (version! in)}))))
