(ns quorate.impl.kv.notices
  "Receives the engine's notices about locks, ephemeral keys, watches and a client's cluster and token; see
  `coordination/notice.rs`."
  (:require [quorate.impl.codec :as codec]
            [quorate.impl.codec.abi :as abi]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.kv-op :as kv-op]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.failures :as failures]
            [quorate.impl.node.coordination :as coordination]
            [quorate.impl.node.partitions :as partitions]
            [quorate.impl.per-node :refer [defstate]]
            [quorate.impl.threads.background :as background]
            [quorate.impl.threads.report :as report]
            [quorate.impl.threads.runner :as runner])
  (:import (java.nio ByteBuffer)
           (java.util Map)
           (java.util.concurrent ConcurrentHashMap)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(defstate listeners
  "By id, the functions that receive the notices about locks. They run on the events thread, so they must neither block
  nor call user code."
  ^Map [_]
  (ConcurrentHashMap.))

(defn- remaining [^ByteBuffer in take-one]
  (loop [taken []]
    (if (.hasRemaining in) (recur (conj taken (take-one in))) taken)))

(defn- tell!
  "No notice is sent twice, so this waits for room in the heap."
  [rt id message]
  (when-let [f (.get (listeners rt) id)]
    (let [call #(f message)]
      (runner/guarded "Failed to notify a lock's waiter." (failures/patiently call)))))

(defn- holder! [rt ^ByteBuffer in]
  (let [ids    (mapv (fn [_] (.getLong in)) (range (.getInt in)))
        holder (when (.hasRemaining in)
                 (let [token (.getLong in)]
                   {:token token, :value (wire/take-bytes in (.remaining in))}))]
    (run! #(tell! rt % holder) ids)))

(defn- user-key [^bytes stored]
  (kv-op/key-of (if (== 2 (aget stored 0)) kv-op/raw kv-op/typed) stored))

(defn- keys-lost! [rt ^ByteBuffer in]
  (let [number  (.getShort in)
        lost    (remaining in (comp user-key wire/take-blob))
        message (str "This process's session" (when (pos? number) (str " in partition " number))
                     " expired, so its ephemeral keys were deleted: " (errors/brief lost)
                     ". Write them again; to survive longer outages or pauses, raise :session-ms or :pause-ms.")]
    (report/report! rt :ephemeral-keys-lost (errors/error :kv/session-expired message) {:keys lost})))

(defn- outage! [{:keys [client?] :as rt} ^ByteBuffer in]
  (let [number  (.getShort in)
        cause   (errors/from-code (long (.get in)) (wire/take-string in) {:operation :sync})
        message (str (if client? "This client cannot reach" "This server cannot reach, or lags behind,") " a majority"
                     (when (pos? number) (str " of partition " number)) ", so its watches receive no changes. "
                     "They resume automatically" (when-not client? ", or you can watch on another server") ". "
                     (:reason (ex-data cause) (ex-message cause)))]
    (report/report! rt :watch-outage (errors/error :raft/unavailable message nil cause)
                    {:watches (set (remaining in #(.getLong ^ByteBuffer %)))})))

(defstate rejoins
  "An atom that counts how often the client has joined a restored cluster. It changes before any answer from that one."
  [_]
  (atom 0))

(defn same-cluster
  "Returns a function that throws ex-info `:raft/unavailable` if the client has rejoined since this call."
  [rt]
  (let [count* (rejoins rt)
        before @count*]
    #(when (not= before @count*)
       (throw (errors/error :raft/unavailable
                            (str "The cluster was restored or recovered before the update was sent, so it has no "
                                 "effect. Read the data again, then retry."))))))

(defn- rejoined! [rt]
  (swap! (rejoins rt) inc)
  (when (= :kv (:machine (:config rt)))
    (when-let [parameters (coordination/control rt abi/op-parameters (wire/sink))]
      (partitions/replace! rt (:routes (codec/read-text parameters)))))
  (let [message (str "This client has joined a restored or recovered cluster. Acknowledged writes may be gone, and its "
                     "locks, jobs and ephemeral keys are lost.")]
    (background/later! rt 0 #(report/warning! rt :rejoined (errors/error :raft/compacted message) nil))))

(defn token-wanted?
  "True if the encoded `notice` asks for a token."
  [^bytes notice]
  (== abi/notice-token-wanted (aget notice 8)))

(defn dispatch!
  "Handles the encoded `notice`. A listener gets `:turn`, `:not-now`, `:lost`, or a lock's holder: nil, or its `:token`
  and encoded `:value`."
  [rt notice]
  (let [in (wire/buffer notice)
        id (.getLong in)]
    (condp == (long (.get in))
      abi/notice-turn         (tell! rt id :turn)
      abi/notice-not-now      (tell! rt id :not-now)
      abi/notice-lost         (tell! rt id :lost)
      abi/notice-holder       (holder! rt in)
      abi/notice-token-wanted ((:ask-for-token! rt) rt)
      abi/notice-rejoined     (rejoined! rt)
      ;; Decoding keys and logging take too long for the events thread.
      abi/notice-keys-lost    (background/later! rt 0 #(keys-lost! rt in))
      abi/notice-outage       (background/later! rt 0 #(outage! rt in)))))
