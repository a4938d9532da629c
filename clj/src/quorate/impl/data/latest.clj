(ns quorate.impl.data.latest
  "Reads for Java's mutators, which must not decide what to change by a stale cache."
  (:require [quorate.impl.data.cache :as cache]
            [quorate.impl.data.confirmation :as confirmation]
            [quorate.impl.data.handle :as handle]
            [quorate.impl.data.ref :as ref]
            [quorate.impl.data.transaction :as transaction]))

(set! *warn-on-reflection* true)

(defn value
  "The value of `r` with every write that was acknowledged before this call. Blocks, and throws like a read. In a
  transaction, which validates its reads itself, this is `@r`."
  [r]
  (if (transaction/running-here)
    @r
    (let [[h timeout-ms]                 (ref/handle-of r)
          {:keys [cache source] :as pin} (handle/pin! h (Thread/currentThread) nil timeout-ms)]
      (try
        (confirmation/sync! cache [source] {:consistency :linearizable, :timeout-ms timeout-ms})
        (handle/check-intact cache source)
        (cache/value (cache/state source))
        (finally
          (handle/release! pin))))))

(defn confirmed
  "Returns `(f @r)`, confirmed like a transaction that writes nothing. `f` may be called more than once."
  [r f]
  (if (transaction/running-here)
    (f @r)
    (let [[cache _ timeout-ms] (ref/inside r)]
      (transaction/transact! cache #(f @r) {:timeout-ms timeout-ms}))))
