(ns quorate.impl.kv.past-keys
  "Reads the keys that a store had at an earlier revision or time; see `Op::ExportAt` in the engine's session.rs."
  (:require [quorate.impl.codec :as codec]
            [quorate.impl.codec.abi :as abi]
            [quorate.impl.codec.kv-op :as kv-op]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.machine.archive :as archive]
            [quorate.impl.node :as node])
  (:import (java.time Instant)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(defn page
  "See `quorate.spi/past-page`."
  [rt coder at prefix after]
  (let [time?   (instance? Instant at)
        request (cond-> (-> (wire/sink)
                            (wire/u8! (if time? 1 0))
                            (wire/u64! (if time? (.toEpochMilli ^Instant at) (long at)))
                            (wire/blob! (kv-op/prefix-bytes coder prefix)))
                  after (wire/blob! (kv-op/key-bytes coder after)))
        in      (wire/buffer (node/control rt abi/op-export-at (wire/built request)))]
    (if (kv-op/flag in)
      (let [revision (.getLong in)]
        (assoc (archive/take-page in coder) :revision revision))
      {:progress (codec/read-text (wire/utf-8 (wire/take-text in (.remaining in))))})))
