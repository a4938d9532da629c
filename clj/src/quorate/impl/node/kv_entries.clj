(ns quorate.impl.node.kv-entries
  "Paged iteration over a consistent snapshot of a key range. The engine retains overwritten values until the scan
  finishes or is closed."
  (:require [quorate.impl.reloadable :refer [deftype-once]])
  (:import (clojure.lang IReduceInit)
           (java.io Closeable)
           (java.util Iterator NoSuchElementException)))

(set! *warn-on-reflection* true)

(deftype-once Cursor [fetch-page! end! open ^:unsynchronized-mutable ^Iterator entries ^:unsynchronized-mutable walk]
  Iterator
  (hasNext [_]
    (cond
      (and entries (.hasNext entries))
      true

      (and entries (nil? walk))
      false

      :else
      (let [page (fetch-page! walk)]
        (if (:walk page)
          (swap! open conj (:walk page))
          (swap! open disj walk))
        (set! walk (:walk page))
        (set! entries (.iterator ^Iterable (:entries page)))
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

(deftype-once Entries [fetch-page! end! open]
  IReduceInit
  (reduce [_ f init]
    (with-open [^Cursor cursor (Cursor. fetch-page! end! open nil nil)]
      (loop [acc init]
        (cond
          (reduced? acc)    @acc
          (.hasNext cursor) (recur (f acc (.next cursor)))
          :else             acc))))
  Iterable
  (iterator [_]
    (Cursor. fetch-page! end! open nil nil))
  Closeable
  (close [_]
    (let [[walks _] (swap-vals! open empty)]
      (run! end! walks))))

(defn entries
  "Returns a reducible, Iterable and Closeable view of a scan. `(fetch-page! walk)` takes the scan id (nil at first)
  and returns `{:entries [..] :walk id}`, omitting `:walk` on the last page. Each traversal starts a new scan.
  `(end! walk)` releases an unfinished scan, on `close` at the latest."
  ^Closeable [fetch-page! end!]
  (Entries. fetch-page! end! (atom #{})))
