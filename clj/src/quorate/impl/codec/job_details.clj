(ns quorate.impl.codec.job-details
  "What the engine records beside a job; see `details.rs` and `ordering.rs` in `native/store/src/kv/commands/queues`.
  Clients can overwrite these keys, so malformed content counts as absent, as it does in the engine."
  (:require [quorate.impl.codec.wire :as wire])
  (:import (java.nio BufferUnderflowException ByteBuffer ByteOrder)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const format-bytes 2)

(defn- parsed [^bytes value parse]
  (when (and value (pos? (alength value)) (== format-bytes (aget value 0)))
    (try
      (parse (.order (ByteBuffer/wrap value 1 (dec (alength value))) ByteOrder/LITTLE_ENDIAN))
      (catch BufferUnderflowException _ nil))))

(defn- take-field [^ByteBuffer in]
  (let [n (.getInt in)]
    (when-not (<= 0 n (.remaining in))
      (throw (BufferUnderflowException.)))
    (when (pos? n)
      (wire/take-bytes in n))))

(defn details
  "`:failed-ms`, `:successor?` and the encoded `:key`, `:error`, `:holder` and `:former-key`, which may be nil."
  [value]
  (parsed value
          (fn [^ByteBuffer in]
            (let [ordering    (take-field in)
                  error       (take-field in)
                  failed-ms   (.getLong in)
                  _skip-until (.getLong in)
                  holder      (take-field in)
                  former-key  (take-field in)]
              {:key ordering, :error error, :failed-ms failed-ms, :holder holder, :former-key former-key
               :successor? (not (zero? (long (.get in))))}))))

(defn head
  "The `:place` of the first job of an ordering key, and the revision at which it `:arrived`."
  [value]
  (parsed value
          (fn [^ByteBuffer in]
            (let [arrived (.getLong in)]
              {:arrived arrived, :place (wire/take-bytes in (.remaining in))}))))
