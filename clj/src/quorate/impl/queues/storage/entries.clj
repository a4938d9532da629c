(ns quorate.impl.queues.storage.entries
  "Low-level access to the keys of queues and logs, which `quorate.impl.codec.queue-keys` lists.

  Keys and values are passed as bytes; see `quorate.impl.data.encoded`."
  (:require [quorate.impl.codec :as codec]
            [quorate.impl.codec.abi :as abi]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.keys :as keys]
            [quorate.impl.codec.kv-op :as kv-op]
            [quorate.impl.codec.kv-read :as read]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.data.change :as change]
            [quorate.impl.data.encoded :as encoded]
            [quorate.impl.data.transaction :as transaction]
            [quorate.impl.futures :as futures]
            [quorate.impl.kv.fence :as fence]
            [quorate.impl.node :as node])
  (:import (java.util Arrays)
           (quorate.impl Answer)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:const local-timeout-ms "Timeout for reads from the local replica." 10000)

(def no-bytes "An empty field of a command." (byte-array 0))

(defn key-bytes
  "Encodes the key `k`. Throws ex-info `:raft/unreadable`."
  ^bytes [k]
  (keys/encode kv-op/typed-space k))

(defn prefix-bytes
  "Encodes the vector `k` as a key prefix. Throws ex-info `:raft/unreadable`."
  ^bytes [k]
  (keys/encode-prefix kv-op/typed-space k))

(defn key-suffix
  "Encodes `ids` as the last elements of a vector key."
  ^bytes [ids]
  (let [whole (key-bytes (vec ids))]
    ;; Skip the key space byte and the vector tag.
    (Arrays/copyOfRange whole 2 (alength whole))))

(defn replace-prefix
  "Replaces the prefix `from` of the key `k` with `to`."
  ^bytes [^bytes k ^bytes from ^bytes to]
  (let [rest-bytes (- (alength k) (alength from))
        out        (Arrays/copyOf to (int (+ (alength to) rest-bytes)))]
    (System/arraycopy k (alength from) out (alength to) rest-bytes)
    out))

(defn position-of
  "The elements of the key `k` after the prefix `from`: revision, position, and an id if there is one."
  [^bytes k ^bytes from]
  ;; The remaining elements decode as a vector of their own.
  (keys/decode (replace-prefix k from (byte-array [kv-op/typed-space 0x30]))))

(defn element-bytes
  "Encodes `x` as one element of a key."
  ^bytes [x]
  (let [suffix (key-suffix [x])]
    (Arrays/copyOf suffix (dec (alength suffix)))))

(defn element-of
  "Decodes [[element-bytes]]."
  [^bytes element]
  (first (position-of (Arrays/copyOf element (inc (alength element))) no-bytes)))

(defn submit!
  "Submits `writes` under `guards`, fenced by `grant` unless it is nil. Returns a CompletableFuture of the outcome, see
  [[kv-txn/outcome]]. Fails with ex-info `:locks/lost`."
  (^Answer [rt operation guards writes timeout-ms]
   (change/send! rt operation guards writes timeout-ms))
  (^Answer [rt operation guards writes timeout-ms grant]
   (if grant
     (futures/then (submit! rt operation (into (fence/encoded-guards grant) guards) writes timeout-ms)
                   #(fence/outcome grant %))
     (submit! rt operation guards writes timeout-ms))))

(defn outage?
  "True if `failure` means that the cluster could not be reached."
  [failure]
  (contains? #{:raft/command-timeout :raft/unavailable} (:error (ex-data failure))))

(defn rejected?
  "True if `failure` means that a command had no effect, and would fail again."
  [failure]
  (contains? #{:raft/invalid :raft/too-large :raft/unreadable :raft/denied} (:error (ex-data failure))))

(defn in-doubt?
  "True if a command may have taken effect despite `failure`, and the node is still open to find out."
  [failure]
  (not (or (rejected? failure) (errors/closed? failure) (= :raft/overloaded (:error (ex-data failure))))))

(defn join!
  "Like [[transaction/join!]], but fences the transaction by `grant` unless it is nil."
  [t rt grant part]
  (when grant
    (transaction/join! t rt {:guards (fence/encoded-guards grant), :refused (fn [_] (throw (fence/lost grant)))}))
  (transaction/join! t rt part))

(defn ask!
  "Submits the read `request`. Returns a CompletableFuture of `(decode payload)`."
  ^Answer [rt request timeout-ms decode]
  (node/request! rt abi/kind-read :queues request timeout-ms decode))

(defn get!
  "A CompletableFuture of the entry at the key `k`, or of nil; see [[kv-read/get-answer]]."
  ^Answer [rt consistency k timeout-ms]
  (ask! rt (read/get-request encoded/coder (get wire/consistencies consistency) k) timeout-ms
        (fn [payload] (read/get-answer encoded/coder payload))))

(defn total!
  "A CompletableFuture of the totals for `prefix`, or of nil if it is not declared:
  `{:revision :declared :count :bytes :appended {:count :bytes :weight}}`. `:revision` is the store's; `:declared` is
  that of the declaration or the last restore."
  ^Answer [rt consistency prefix timeout-ms]
  (ask! rt (read/total-request encoded/coder (get wire/consistencies consistency) prefix) timeout-ms
        (fn [payload]
          (let [{:keys [revision create-revision value]} (read/get-answer encoded/coder payload)]
            (when value
              (assoc (codec/decode value) :revision revision :declared create-revision))))))

(defn scan-below!
  "A future of a page from the local replica. Omits the keys of names that continue this one with a NUL character,
  which share its encoded prefix."
  [rt prefix after limit]
  (ask! rt
        (read/scan-request encoded/coder (:local wire/consistencies) prefix
                           (cond-> {:limit limit} after (assoc :after after)))
        local-timeout-ms
        #(read/scan-answer encoded/coder false (kv-op/others encoded/coder prefix) %)))

(defn children!
  "A future of `[element value]` for each key that is one element longer than `prefix`. Values remain encoded."
  ^Answer [rt prefix]
  (let [child (fn [{k :key, value :value}] [(first (position-of k prefix)) value])]
    (futures/iterate! (fn [[found after]]
                        (futures/then (scan-below! rt prefix after abi/scan-entries-max)
                                      (fn [{:keys [entries next]}]
                                        (let [found (into found (map child) entries)]
                                          (if next [found next] (reduced found))))))
                      [[] nil])))
