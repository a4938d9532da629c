(ns quorate.impl.locks.wait-queues
  "Uses the engine's wait queues. Each use has an id, which [[forget!]] must end. `notify` functions are listeners of
  `quorate.impl.kv.notices`."
  (:require [quorate.impl.codec.abi :as abi]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.kv.notices :as notices]
            [quorate.impl.node :as node]
            [quorate.impl.node.coordination :as coordination]
            [quorate.impl.per-node :refer [defstate]])
  (:import (java.util UUID)
           (java.util.concurrent.atomic AtomicLong)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(defstate ids
  "A random UUID to count up from, because SecureRandom is slow and serializes its callers."
  [_]
  (let [seed (UUID/randomUUID)]
    {:high (.getMostSignificantBits seed), :low (AtomicLong. (.getLeastSignificantBits seed))}))

(defn next-id
  "A new id, which is also a unique end for a lock's key."
  ^UUID [rt]
  (let [{:keys [high ^AtomicLong low]} (ids rt)]
    (UUID. (long high) (.incrementAndGet low))))

(defn- body [^UUID id]
  (wire/u64! (wire/sink) (.getLeastSignificantBits id)))

(defn- begin! ^bytes [rt op id k]
  (or (coordination/control rt op (wire/blob! (body id) k))
      (throw (node/closed-error rt))))

(defn track!
  "Prepares for [[claim!]] of the encoded key `k`. Throws ex-info `:raft/shutdown`, `:raft/denied`, or
  `:raft/overloaded` for too many watches."
  [rt id k]
  (begin! rt abi/op-track-lock id k))

(defn listen!
  "Passes the notices for `id` to `notify`."
  [rt ^UUID id notify]
  (.put (notices/listeners rt) (.getLeastSignificantBits id) notify))

(defn claim!
  "Waits for the turn of the tracked key, which was created at the revision `token`. The listener gets `:turn` once
  fewer keys are ahead than `permits` and than the permits of each of them, `:lost` if the key is deleted, or with
  `now?`, `:not-now` instead of waiting."
  [rt id token permits now?]
  (coordination/control rt abi/op-claim-lock
                        (-> (body id) (wire/u64! token) (wire/u64! permits) (wire/u8! (if now? 1 0)))))

(defn observe!
  "Tells the listener the holder of the lock that the key `k` would belong to, and each later one. Returns true if the
  first notice is already on its way. Throws like [[track!]]."
  [rt id k]
  (== 1 (aget (begin! rt abi/op-observe-lock id k) 0)))

(defn forget! [rt ^UUID id]
  (.remove (notices/listeners rt) (.getLeastSignificantBits id))
  (coordination/control rt abi/op-forget-lock (body id)))
