(ns quorate.impl.data.history
  "Remembers which structures a node has loaded, in constant space: a ring of their fingerprints."
  (:require [quorate.impl.data.cache :as cache]
            [quorate.impl.data.view :as view])
  (:import (java.util UUID)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const capacity "Takes 128 KiB." 16384)

(defn- history [cache]
  (cache/part cache ::history (fn [_] {:ring (long-array capacity), :added (volatile! 0)})))

(defn- fingerprint ^long [view]
  (cond-> (.getLeastSignificantBits (UUID/nameUUIDFromBytes (view/location view))) (view/prefix? view) bit-not))

(defn loaded?
  "True if `view` is among the latest distinct structures that were passed to [[loaded!]]."
  [cache view]
  (let [{:keys [^longs ring added]} (history cache)
        n      (min (long @added) (long capacity))
        wanted (fingerprint view)]
    (loop [i 0]
      (and (< i n) (or (== wanted (aget ring i)) (recur (inc i)))))))

(defn loaded! [cache view]
  (let [{:keys [^longs ring added]} (history cache)]
    (locking ring
      (when-not (loaded? cache view)
        (aset ring (int (rem (long @added) capacity)) (fingerprint view))
        (vreset! added (inc (long @added)))))))
