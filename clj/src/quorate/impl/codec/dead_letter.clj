(ns quorate.impl.codec.dead-letter
  "Value format 5: a dead letter, which the engine assembles without decoding the job.

      5 u8 · attempts u32 · queue name bytes · place bytes · reason bytes · the job's value"
  (:require [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.keys :as keys]
            [quorate.impl.codec.wire :as wire])
  (:import (java.nio ByteBuffer ByteOrder)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:const format-byte 5)

(defn job-id
  "The id of the job whose key ends in `[revision position & id]`."
  [[revision position & given]]
  (cond
    (seq given)    (first given)
    (= 0 position) revision
    :else          [revision position]))

(defn- check-remaining [^ByteBuffer in ^long n]
  (when-not (<= 0 n (.remaining in))
    (throw (errors/error :raft/corrupt "The dead letter is damaged: it is truncated."))))

(defn- take-int ^long [^ByteBuffer in]
  (check-remaining in 4)
  (.getInt in))

(defn- take-field [in]
  (let [n (take-int in)]
    (check-remaining in n)
    (wire/take-bytes in n)))

(defn- take-key
  "Decodes the next field as a key that lacks the bytes `head`."
  [in head]
  (keys/decode (-> (wire/sink) (wire/raw! (byte-array head)) (wire/raw! (take-field in)) wire/built)))

(defn parse
  "Splits the letter whose format byte is at `from`. `:reason` and `:job` remain encoded."
  [^bytes bytes ^long from ^long to]
  (let [in       (.order (ByteBuffer/wrap bytes (int (inc from)) (int (- to from 1))) ByteOrder/LITTLE_ENDIAN)
        attempts (take-int in)
        queue    (take-key in [1])      ; the typed key space
        position (take-key in [1 0x30]) ; and a vector's tag
        reason   (take-field in)]
    {:attempts attempts, :queue queue, :position position, :reason reason, :job (wire/take-bytes in (.remaining in))}))

(defn decode
  "The letter whose format byte is at `from`, as a map. `(decode-value bytes)` decodes its job and reason.
  By its metadata, `quorate.impl.fields.Letters` tells it from a program's own map with the same keys."
  [decode-value bytes from to]
  (let [{:keys [attempts queue position reason job]} (parse bytes from to)]
    (merge ^::letter
           {:attempts attempts
            :queue    queue
            :id       (job-id position)
            :reason   (try
                        (decode-value reason)
                        (catch Exception e
                          (str "The reason cannot be decoded: " (ex-message e))))}
           (try
             {:job (decode-value job)}
             (catch Exception e
               {:job nil, :undecodable (or (ex-message e) (str e)), :bytes job})))))
