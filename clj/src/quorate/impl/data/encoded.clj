(ns quorate.impl.data.encoded
  "Store operations on keys and values that are already encoded."
  (:require [quorate.impl.codec.kv-op :as kv-op]))

(set! *warn-on-reflection* true)

(def coder
  "A coder that passes bytes through unchanged."
  kv-op/encoded)
