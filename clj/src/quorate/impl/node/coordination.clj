(ns quorate.impl.node.coordination
  "Asks the engine about this process's session and leader, and tells it which losses and outages to report. The rules
  are in `native/session/src/coordination`. Nothing here blocks."
  (:require [quorate.impl.codec :as codec]
            [quorate.impl.codec.abi :as abi]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.node :as node]
            [quorate.impl.per-node :refer [defstate]])
  (:import (clojure.lang ExceptionInfo)
           (java.util.concurrent.atomic AtomicBoolean)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(defn control
  "The engine's answer to `op` with the sink `body`, or nil once the node is closed."
  ^bytes [rt op body]
  (try
    (when-not (node/closed? rt)
      (node/control rt op (wire/built body)))
    (catch ExceptionInfo e
      (when-not (errors/closed? e)
        (throw e)))))

(defn- since! [out ^long began-ns]
  (wire/u64! out (max 0 (- (System/nanoTime) began-ns))))

(defn alive?
  "True if the session that owns the write at `revision` cannot have expired yet. `sent-ns` is `System/nanoTime` from
  before that write was submitted. The result can turn true again if the session survives an outage."
  [rt revision sent-ns]
  (let [answer (control rt abi/op-session-alive (-> (wire/sink) (wire/u64! revision) (since! sent-ns)))]
    (and (some? answer) (== 1 (aget answer 0)))))

(defn- contact ^bytes [rt partition began-ns]
  (control rt abi/op-contact (-> (wire/sink) (wire/u16! partition) (since! began-ns))))

(defn leader
  "nil unless this process is in contact with a leader of `partition`, by default the root group, whose leader is the
  only one that a client knows. Otherwise an opaque value, which differs each time that contact is regained."
  ([rt] (leader rt 0))
  ([rt partition]
   (when-let [answer (contact rt partition (System/nanoTime))]
     (when (== abi/contact-leader (aget answer 0))
       (wire/buffer answer)))))

(defn outage?
  "True if this process has had no leader for longer than a failover takes. One that is still starting counts from
  `began-ns`."
  [rt began-ns]
  (when-let [answer (contact rt 0 began-ns)]
    (== abi/contact-outage (aget answer 0))))

(defstate ephemerals-used
  "Whether the program has written an ephemeral key. Until then, the engine need not hear of its writes."
  ^AtomicBoolean [_]
  (AtomicBoolean.))

(defn written!
  "Has the loss of the ephemeral keys among `writes` reported, and no longer that of keys which they replace. `command`
  and `outcome` are encoded."
  [rt writes command outcome]
  (let [used (ephemerals-used rt)]
    (when (or (.get used) (some #(:while-alive? (nth % 3 nil)) writes))
      (.set used true)
      (control rt abi/op-written (-> (wire/sink) (wire/blob! command) (wire/blob! outcome))))))

(defn probe!
  "Has the outages of `watch` on the encoded key or prefix `k` reported, until it ends."
  [rt watch k prefix?]
  (control rt abi/op-probe (-> (wire/sink) (wire/u64! watch) (wire/u8! (if prefix? 0 1)) (wire/blob! k)
                               (wire/u64! (node/timeout-of rt nil)))))

(defn usage
  "What the engine holds for locks, ephemeral keys and probes, for leak checks; see `Usage` in `coordination/mod.rs`."
  [rt]
  (codec/read-text (node/control rt abi/op-coordination-usage (byte-array 0))))
