(ns quorate.impl.node.query-results
  "Hands the results of clients' queries to the engine in batches, so that they share a wakeup and a packet."
  (:require [quorate.impl.codec.abi :as abi]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.engine :as engine])
  (:import (clojure.lang ExceptionInfo)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const batch-bytes 65536)
(def ^:private ^:const batch-ns "Keeps a stream of queries from delaying its earlier results." 1000000)

(defn batch
  "An empty batch for the engine `handle`. Any thread may use it."
  [handle]
  {:handle handle, :out (volatile! nil), :since (long-array 1)})

(defn flush!
  "Passes on the results that are held back."
  [{:keys [handle out]}]
  (when-let [full (locking out (let [full @out] (vreset! out nil) full))]
    (try
      (engine/control handle abi/op-query-results (wire/built full))
      (catch ExceptionInfo e
        ;; The clients of a closed member ask another one.
        (when-not (errors/closed? e)
          (throw e))))))

(defn add!
  "Holds back the encoded result of the query `ticket` until the next [[flush!]], unless the batch is large or old."
  [{:keys [out ^longs since] :as batch} ticket payload]
  (when (locking out
          (when-not @out
            (vreset! out (wire/sink))
            (aset since 0 (System/nanoTime)))
          (-> @out (wire/u64! ticket) (wire/blob! payload))
          (or (<= batch-bytes (wire/size @out)) (<= batch-ns (- (System/nanoTime) (aget since 0)))))
    (flush! batch)))
