(ns quorate.impl.codec.kv-watch
  "Encodes the key-value store's watch requests and decodes their events."
  (:require [quorate.impl.codec.kv-op
             :refer [begins-with? key-bytes key-of prefix-bytes value-at]]
            [quorate.impl.codec.wire :as wire]))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(defn watch-request
  "The body of op-watch. With `progress?` the watch also gets a progress event after each batch of transactions that
  changed its keys. Without `values?`, put events may have empty values."
  (^bytes [coder from-revision prefix? progress? k]
   (watch-request coder from-revision prefix? progress? true k))
  (^bytes [coder from-revision prefix? progress? values? k]
   (-> (wire/sink)
       (wire/u64! from-revision)
       (wire/u8! (+ (if prefix? 0 1) (if progress? 2 0) (if values? 0 4)))
       (wire/blob! (if prefix? (prefix-bytes coder k) (key-bytes coder k)))
       wire/built)))

(defn revision-of
  "The revision of an event."
  ^long [^bytes event]
  (.getLong (wire/buffer event) 1))

(defn concerns?
  "Whether a watch gets `event`: not if its key begins with the `others` of the watch's prefix, see [[kv-op/others]]."
  [others ^bytes event]
  (or (nil? others)
      (< 2 (aget event 0))
      (not (begins-with? (wire/take-blob (.position (wire/buffer event) 9)) others))))

(defn event
  "An event of a watch as a map with `:type`."
  [coder ^bytes bytes]
  (let [in   (wire/buffer bytes)
        kind (long (.get in))
        n    (.getLong in)]
    (case kind
      1 (let [k       (key-of coder (wire/take-blob in))
              created (.getLong in)]
          {:type :put, :key k, :value (value-at coder k (wire/take-blob in) {:revision n})
           :revision n, :create-revision created})
      2 {:type :delete, :key (key-of coder (wire/take-blob in)), :revision n}
      3 {:type :compacted, :oldest n}
      4 {:type :progress, :revision n}
      {:type :unknown, :kind kind})))
