(ns quorate.spi.tokens
  "What a front end needs to create tokens, and to ask the engine about them; see `native/session/src/access`.

  A *grant* is the engine's description of one token: its `:name`, the fields of its record, and the sentences `:allows`
  and `:warnings`. *Grants* is a map from hashes to these. It holds malformed records too, under other keys."
  (:require [quorate.impl.codec :as codec]
            [quorate.impl.codec.abi :as abi]
            [quorate.impl.codec.kv-op :as kv-op]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.engine :as engine]
            [quorate.impl.futures :as futures]
            [quorate.impl.node :as node]
            [quorate.impl.queues.storage.entries :as entries]
            [quorate.impl.tokens :as tokens])
  (:import (clojure.lang ExceptionInfo)
           (java.nio ByteBuffer)
           (java.util Arrays HexFormat)
           (java.util.concurrent CompletableFuture)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def prefix "The raw key prefix of stored tokens." "_tokens/")
(def lease-ms "How long a server may rely on tokens that a quorum has confirmed." abi/token-lease-ms)

(defn hashed
  "The hash under which `token` is stored."
  [token]
  (tokens/hashed token))

(defn record
  "The EDN text to store for `spec`, a map like those of `:tokens` under `:clients`. Throws ex-info `:raft/invalid`."
  ^String [spec]
  (tokens/record spec))

;; --- grants

(defn- by-hash [{:keys [hash] :as described} details]
  [(or hash [:malformed (:name described)])
   (with-meta (merge {:read [], :write []} (dissoc described :hash)) details)])

(defn grants
  "The grants of the `entries` of a raw scan under [[prefix]]. Needs no node."
  [entries]
  (into {} (for [{^bytes k :key, :keys [value mod-revision]} entries
                 :let [token-name (Arrays/copyOfRange k (count prefix) (alength k))]]
             (by-hash (codec/read-text (engine/describe-token token-name value)) {::revision mod-revision, ::key k}))))

(defn revision
  "The revision at which `grant` was stored; nil for one that only this server knows."
  [grant]
  (::revision (meta grant)))

(defn stored-key
  "The raw key of one of [[grants]]."
  ^bytes [grant]
  (::key (meta grant)))

(defn public
  "`grant` without what only the engine needs."
  [grant]
  (apply dissoc grant tokens/compiled-keys))

;; --- a node's lease

(defn lease
  "A view of the stored tokens of `store`, with the grants `own` added."
  [store own]
  {:rt (:quorate.raft/runtime store), :own own, :known (atom {:version 0})})

(defn- decoded [{:keys [rt own]} ^ByteBuffer in]
  (merge (into {} (for [[revision described] (codec/read-text (wire/take-bytes in (.remaining in)))
                        :let [hash (when-let [^String hex (:hash described)] (.parseHex (HexFormat/of) hex))]]
                    (by-hash described {::revision revision, ::rt rt, ::hash hash})))
         own))

(defn- fetch [{:keys [rt known] :as lease} expired-too?]
  (let [{:keys [version grants]} @known
        request (-> (wire/sink) (wire/u8! (if expired-too? 1 0)) (wire/u64! version) wire/built)
        in      (wire/buffer (node/control rt abi/op-tokens request))]
    (when (.hasRemaining in)
      (let [version (.getLong in)]
        (if (.hasRemaining in)
          (:grants (swap! known (partial max-key :version) {:version version, :grants (decoded lease in)}))
          grants)))))

(defn leased
  "The grants while the lease lasts, otherwise nil; `identical?` until they change. Has the lease renewed in time."
  [lease]
  (try
    (fetch lease false)
    (catch ExceptionInfo e
      (when-not (node/closed? (:rt lease))
        (throw e)))))

(defn confirmed!
  "A future of grants that are valid for a request that began before this call. Fails with `:raft/unavailable`."
  ^CompletableFuture [{:keys [rt] :as lease} timeout-ms]
  (futures/then (futures/attempt #(node/request! rt abi/kind-confirm-tokens :tokens (byte-array 0) timeout-ms any?))
                (fn [_] (fetch lease true))))

;; --- questions

(def ^:private actions
  {:read abi/action-read, :write abi/action-write, :produce abi/action-produce, :consume abi/action-consume
   :administer abi/action-administer, :inspect abi/action-inspect, :monitor abi/action-monitor})

(def ^:private resources {:queues abi/resource-queue, :logs abi/resource-log, :locks abi/resource-lock})

(def ^:private no-hash (hashed ""))

(defn- ask
  "A node has compiled its own tokens already. Any other grant is compiled for each question."
  [grant action resource subject]
  (let [{::keys [rt hash]} (meta grant)
        question           #(-> % (wire/u8! (actions action)) (wire/u8! resource) (wire/raw! subject) wire/built)]
    (if hash
      (== 1 (aget (node/control rt abi/op-authorize (question (wire/blob! (wire/sink) hash))) 0))
      (engine/authorize (wire/utf-8 (tokens/printed no-hash (dissoc grant :name))) (question (wire/sink))))))

(defn allows-key?
  "Whether `grant` allows the `action`, :read or :write, on a `stored` key, or on all keys with that prefix."
  [grant action stored]
  (ask grant action abi/resource-key stored))

(defn allows-raw-key?
  "Like [[allows-key?]] for the bytes of a raw key."
  [grant action k]
  (allows-key? grant action (-> (wire/sink) (wire/u8! kv-op/raw-space) (wire/raw! k) wire/built)))

(defn allows-object?
  "Whether `grant` allows `action` on one of the `kind` :locks, :queues or :logs; see `Action` in the engine. Throws
  ex-info `:raft/unreadable` for an invalid name."
  [grant action kind object-name]
  (ask grant action (resources kind) (entries/element-bytes object-name)))
