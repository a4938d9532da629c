(ns quorate.impl.kv.calls
  "Helpers shared by the reads and writes of `quorate.kv`."
  (:require [quorate.impl.futures :as futures]
            [quorate.impl.node :as node])
  (:import (quorate.impl Answer)))

(set! *warn-on-reflection* true)

(defn runtime [store]
  (or (:quorate.raft/runtime store) (throw (node/not-a-store store))))

(defn coder-of
  "The coder for the keys and values of `store`, with the types of its node."
  [store]
  (runtime store)
  (:quorate.kv/coder store))

(defn proceed!
  "Calls `f` with the result of `answer`. If that failed, or `f` throws, `out` fails likewise."
  [^Answer out ^Answer answer f]
  (futures/on-complete! answer
                        (fn [result failure]
                          (try
                            (if failure
                              (.completeExceptionally out failure)
                              (f result))
                            (catch Throwable t
                              (.completeExceptionally out t))))))

(defn deadline
  "The end of the timeout of `opts`, in nanoseconds of the system's timer."
  [store opts]
  (+ (System/nanoTime) (* 1000000 (long (node/timeout-of (runtime store) opts)))))

(defn until
  "`opts` for a request that must end at `deadline-ns`."
  [deadline-ns opts]
  (assoc opts :timeout-ms (max 1 (quot (- (long deadline-ns) (System/nanoTime)) 1000000))))
