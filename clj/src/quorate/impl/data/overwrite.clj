(ns quorate.impl.data.overwrite
  "Java's `set`: an update that looks at the value it replaces, but succeeds even if that cannot be decoded."
  (:require [quorate.impl.data.ref :as ref]
            [quorate.impl.data.sends :as sends]
            [quorate.impl.data.transaction :as transaction])
  (:import (java.util.concurrent CompletableFuture)))

(set! *warn-on-reflection* true)

(defn overwrite!
  "Sets the atom `r` to `(f value)`, where `value` is nil if it is undecodable. Returns a CompletableFuture. In a
  transaction it takes effect at once; otherwise it is ordered like `quorate.data/send`."
  [r f]
  (if (transaction/running-here)
    (CompletableFuture/completedFuture (ref/change! r (fn [read-value] (f (read-value (constantly nil))))))
    (ref/send! r (sends/overwriting (bound-fn* f)))))
