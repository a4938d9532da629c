(ns quorate.impl.data.encoded
  "Store operations on keys and values that are already encoded."
  (:require [quorate.impl.codec.kv-op :as kv-op]))

(set! *warn-on-reflection* true)

(def coder
  "A coder that passes bytes through unchanged."
  (reify kv-op/Coder
    (key-bytes [_ k] k)
    (prefix-bytes [_ prefix] prefix)
    (value-bytes [_ v] v)
    (key-of [_ bytes] bytes)
    (value-of [_ bytes] bytes)))
