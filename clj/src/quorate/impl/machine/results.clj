(ns quorate.impl.machine.results
  "Carries a state machine's results to clients. Every replica hands them to its engine, so they survive a failover.

  A payload is an encoded value (see `quorate.impl.codec`), or a zero byte and the encoded cause chain of an exception,
  `[{:message :data} ...]`. Exceptions arrive as ex-infos, since the client may not have their classes."
  (:require [quorate.impl.codec :as codec]
            [quorate.impl.codec.abi :as abi]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.records]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.engine :as engine]
            [quorate.impl.machine :as machine]
            [quorate.impl.reloadable :refer [defprotocol-once]])
  (:import (quorate.impl.codec.records Entry)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const exception-format 0)
(def ^:private ^:const causes-max 8)
(def ^:private ^:const part-max "Limit for the message of one exception, and for its encoded data." 65536)
(def ^:private ^:const batch-bytes 65536)
(def ^:private ^:const batch-ns "Keeps a slow state machine from delaying its earlier results." 1000000)

(defn- portable? [types x]
  (try
    (<= (alength (codec/encode types x)) part-max)
    (catch Throwable _ false)))

(defn- describe [types ^Throwable t]
  (let [message (machine/said t)
        data    (into {} (filter #(portable? types %)) (or (ex-data t) {:exception (.getName (class t))}))]
    {:message (subs message 0 (min part-max (.length message)))
     :data    (if (portable? types data) data (select-keys data [:error]))}))

(defn- encode-exception [types t]
  (let [types (codec/in-any-order types)
        chain (into [] (comp (take-while some?) (take causes-max) (map #(describe types %))) (iterate ex-cause t))]
    (-> (wire/sink) (wire/u8! exception-format) (wire/raw! (codec/encode types chain)) wire/built)))

(def ^:private applied "The entry was applied, so do not submit it again, but ")

(defn encode
  "The payload for the `result` of the entry at `index`, or of whatever else has `happened`, the start of a sentence.
  An entry has taken effect, so the `types` for its result should be [[codec/in-any-order]]."
  (^bytes [types index result] (encode types index result applied))
  (^bytes [types index result happened]
   (try
     (if (machine/failure? result)
       (encode-exception types result)
       (codec/encode types result))
     ;; Encoding runs user code: lazy sequences and :writers.
     (catch Throwable t
       (encode-exception types (errors/error :raft/no-result
                                             (str happened "its result cannot be sent to a client. " (machine/said t))
                                             (when index {:index index}) t))))))

(defn decode
  "The result in `payload`, or an ex-info `:raft/no-result`. `happened` as for [[encode]]."
  ([types payload] (decode types payload applied))
  ([types ^bytes payload happened]
   (try
     (if (== exception-format (aget payload 0))
       (reduce (fn [cause {:keys [message data]}] (ex-info message data cause))
               nil
               (rseq (codec/decode types payload 1 (alength payload))))
       (codec/decode types payload))
     (catch Throwable t
       (errors/error :raft/no-result (str happened "this client cannot decode its result. " (machine/said t)) nil t)))))

(defprotocol-once Batch
  "Results that wait to be sent together."
  (add! [_ entry result] "For the apply thread.")
  (flush! [_] "For any thread; never waits for a user's function."))

(defn- write!
  "`payload` is nil if the result is unknown."
  [out ^Entry entry payload]
  (-> out (wire/u64! (.-node entry)) (wire/u64! (.-incarnation entry)) (wire/u64! (.-sequence entry)))
  (if payload
    (-> out (wire/u8! 0) (wire/blob! payload))
    (-> out (wire/u8! abi/code-timeout) (wire/blob! (wire/utf-8 machine/within-a-snapshot)))))

(defn- send! [handle out]
  (try
    (engine/control handle abi/op-results (wire/built out))
    (catch clojure.lang.ExceptionInfo e
      ;; The clients of a closed member ask another one.
      (when-not (errors/closed? e)
        (throw e)))))

(defn batch
  "A Batch that sends results to the engine of a member."
  [{:keys [handle config]}]
  (let [types (codec/in-any-order (codec/machine-types config))
        out   (volatile! nil)
        since (long-array 1)]
    (reify Batch
      (add! [this entry result]
        ;; Encoding runs user code, so it must not hold the lock.
        (let [payload (when-not (identical? machine/result-unknown result)
                        (encode types (.-index ^Entry entry) result))]
          (locking out
            (when-not @out
              (vreset! out (wire/sink))
              (aset since 0 (System/nanoTime)))
            (write! @out entry payload)
            (when (or (<= batch-bytes (wire/size @out)) (<= batch-ns (- (System/nanoTime) (aget since 0))))
              (flush! this)))))
      (flush! [_]
        (when @out
          (locking out
            (when-let [full @out]
              (vreset! out nil)
              (send! handle full))))))))
