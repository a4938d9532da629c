(ns quorate.impl.queues.entries
  "Where queues and logs keep their entries, and how they write them.

      [:quorate.queues/queue name :ready r p & id]   a job, appended at the revision r as write p of its transaction, with the id that the user gave it
      [:quorate.queues/queue name :held r p & id]    the same while a process has it
      [:quorate.queues/queue name :later r p & id]   the same while it waits for its time
      [:quorate.queues/id name id]                   true while such a job is there
      [:quorate.queues/log name r p]                 an entry of a log
      [:quorate.queues/reader name reader]           how far a reader has come, see `quorate.impl.queues.reader`
      [:quorate.queues/readers name]                 how many readers there are
      [:quorate.queues/old name]                     the revision before which entries are older than :keep allows

  Keys and values are bytes here, as `quorate.impl.data.encoded` has them."
  (:require [quorate.impl.codec :as codec]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.keys :as keys]
            [quorate.impl.codec.kv-op :as kv-op]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.data.change :as change]
            [quorate.impl.data.encoded :as encoded]
            [quorate.impl.node :as node])
  (:import (java.util Arrays)
           (quorate.impl Answer)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(defn key-bytes
  "The bytes of the key `k`. Throws ex-info `:raft/unreadable`."
  ^bytes [k]
  (keys/encode kv-op/typed-space k))

(defn prefix-bytes
  "What the bytes of all keys begin with that begin with the elements of `k`. Throws ex-info `:raft/unreadable`."
  ^bytes [k]
  (keys/encode-prefix kv-op/typed-space k))

(defn key-end
  "The end of a key that has `ids` as its last elements."
  ^bytes [ids]
  (let [whole (key-bytes (vec ids))]
    ;; After the space and the tag of the vector.
    (Arrays/copyOfRange whole 2 (alength whole))))

(defn moved
  "The key `k`, which begins with `from`, with `to` in place of that."
  ^bytes [^bytes k ^bytes from ^bytes to]
  (let [rest-bytes (- (alength k) (alength from))
        out        (Arrays/copyOf to (int (+ (alength to) rest-bytes)))]
    (System/arraycopy k (alength from) out (alength to) rest-bytes)
    out))

(defn place-of
  "The elements of the key `k` after the prefix `from`: revision, position, and an id if there is one."
  [^bytes k ^bytes from]
  ;; The rest of a vector's key is that of a shorter vector.
  (keys/decode (moved k from (byte-array [kv-op/typed-space 0x30]))))

(defn submit!
  "Submits `writes` under `guards`. Returns a CompletableFuture of the outcome, see [[kv-op/outcome]]."
  ^Answer [rt operation guards writes timeout-ms]
  (change/send! rt operation guards writes timeout-ms))

(defn declare!!
  "Lets the store count what is below `prefix`. Waits for the cluster."
  [rt prefix timeout-ms]
  @(submit! rt :declare [] [[:declare prefix]] timeout-ms))

(defn ask!
  "Submits the read `request`. Returns a CompletableFuture of `(decode payload)`."
  ^Answer [rt request timeout-ms decode]
  (node/request! rt wire/read-kind :queues request timeout-ms decode))

(defn total!
  "A CompletableFuture of what the store counts below the declared `prefix`: `{:revision :count :bytes :appended {:count :bytes :weight}}`, where
  `:revision` is that of the store, and `:declared`, the revision of the declaration or of the last restore."
  ^Answer [rt consistency prefix timeout-ms]
  (ask! rt (kv-op/total-request encoded/coder (get wire/consistencies consistency) prefix) timeout-ms
        (fn [payload]
          (let [{:keys [revision create-revision value]} (kv-op/get-answer encoded/coder payload)]
            (when-not value
              (throw (errors/error :raft/internal "The store does not count the entries of this queue or log.")))
            (assoc (codec/decode value) :revision revision :declared create-revision)))))

(defn scan!
  "A CompletableFuture of the first entries below `prefix`, after the key `after` unless that is nil, as this process has them: see
  [[kv-op/scan-answer]]."
  ^Answer [rt prefix after limit keys-only? timeout-ms]
  (ask! rt
        (kv-op/scan-request encoded/coder (:local wire/consistencies) prefix
                            (cond-> {:limit limit, :keys-only? keys-only?} after (assoc :after after)))
        timeout-ms
        (fn [payload] (kv-op/scan-answer encoded/coder keys-only? payload))))
