(ns quorate.impl.node.kv-entries
  "The entries of a range in one state, part by part. The engine keeps what changes meanwhile, until the last part was taken or the walk
  is ended."
  (:require [quorate.impl.reloadable :refer [deftype-once]])
  (:import (clojure.lang IReduceInit)
           (java.io Closeable)
           (java.util Iterator NoSuchElementException)))

(set! *warn-on-reflection* true)

(deftype-once Cursor [part! end! open ^:unsynchronized-mutable ^Iterator entries ^:unsynchronized-mutable walk]
  Iterator
  (hasNext [_]
    (cond
      (and entries (.hasNext entries))
      true

      (and entries (nil? walk))
      false

      :else
      (let [part (part! walk)]
        (if (:walk part)
          (swap! open conj (:walk part))
          (swap! open disj walk))
        (set! walk (:walk part))
        (set! entries (.iterator ^Iterable (:entries part)))
        (recur))))
  (next [this]
    (when-not (.hasNext this)
      (throw (NoSuchElementException.)))
    (.next entries))
  Closeable
  (close [_]
    (when (contains? @open walk)
      (swap! open disj walk)
      (end! walk))))

(deftype-once Entries [part! end! open]
  IReduceInit
  (reduce [_ f init]
    (with-open [^Cursor cursor (Cursor. part! end! open nil nil)]
      (loop [acc init]
        (cond
          (reduced? acc)    @acc
          (.hasNext cursor) (recur (f acc (.next cursor)))
          :else             acc))))
  Iterable
  (iterator [_]
    (Cursor. part! end! open nil nil))
  Closeable
  (close [_]
    (let [[walks _] (swap-vals! open empty)]
      (run! end! walks))))

(defn entries
  "A reducible, Iterable and Closeable of the entries that `(part! walk)` returns: `{:entries [..] :walk id}`, without `:walk` when there are
  no more. `walk` is nil for the first part; each reduction or iteration begins anew. `(end! walk)` is called for those that are not read to
  their end, at the latest by `close`."
  ^Closeable [part! end!]
  (Entries. part! end! (atom #{})))
