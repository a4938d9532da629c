(ns quorate.impl.data.overwrite
  "Java's `set` and `put`: updates that look at the value they replace, but succeed even if that cannot be decoded.

  They keep its unknown fields if the transaction's body has read it. The read set cannot tell: it also has the entries
  that were only counted, tested for or overwritten."
  (:require [quorate.impl.data.change :as change]
            [quorate.impl.data.handle :as handle]
            [quorate.impl.data.ref :as ref]
            [quorate.impl.data.sends :as sends]
            [quorate.impl.data.transaction :as transaction]
            [quorate.impl.data.view :as view])
  (:import (java.util.concurrent CompletableFuture)
           (quorate.impl.data.cache Source)))

(set! *warn-on-reflection* true)

(defn overwrite!
  "Sets the atom `r` to `(f value)`, where `value` is nil if it is undecodable. Returns a CompletableFuture. In a
  transaction it takes effect at once; otherwise it is ordered like `quorate.data/send`."
  [r f]
  (if (transaction/running-here)
    (CompletableFuture/completedFuture
     (ref/change! r (fn [read-value] (change/replacing (f (read-value (constantly nil)))))))
    (ref/send! r (sends/overwriting (bound-fn* f)))))

;; `[attempt places]` for the values that this thread's transaction has read.
(defonce ^:private ^ThreadLocal values-read (ThreadLocal.))

(defn- places [t]
  (let [[attempt found] (.get values-read)]
    (when (identical? t attempt) found)))

(defn- place
  "Identifies the key of `entry`, whichever reference it is read through."
  [r entry]
  (let [view (.-view ^Source (handle/last-source (first (ref/handle-of r))))]
    [(view/family view) (view/element view entry)]))

(defn note-read!
  "Records that the running transaction, if any, was given the value of `entry` in `r`. An atom ignores `entry`."
  [r entry]
  (when-let [t (transaction/running-here)]
    (when-not (places t)
      (transaction/observe! t {:finally #(.remove values-read)}))
    (.set values-read [t (conj (or (places t) #{}) (place r entry))])))

(defn read?
  "True if [[note-read!]] was called for this entry in the running attempt of a transaction."
  [r entry]
  (contains? (some-> (transaction/running-here) places) (place r entry)))
