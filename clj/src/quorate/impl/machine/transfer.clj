(ns quorate.impl.machine.transfer
  "Transfers users' snapshots between nodes: a node that needs a snapshot requests its parts, and a node that has it
  calls the user's `:snapshot-xfer`.

  A request is an EDN map, encoded like an entry:

      {:ask :part, :index i, :part p}   part p (from 1) of the snapshot of index i
      {:ask :installed, :index i}       notice that the sender installed this node's snapshot; README's convention, the
                                        answer is empty

  The answer to `:part` is `kind u8 · parts u32 · index u64 · term u64 · instant u64 · data`. Kind 1 is EDN, 2 a byte
  array. 3 means that the node only has the newer snapshot of `index`, which can be requested instead."
  (:require [clojure.tools.logging :as log]
            [quorate.impl.codec :as codec]
            [quorate.impl.codec.abi :as abi]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.engine :as engine]
            [quorate.impl.machine.capture :as capture]
            [quorate.impl.per-node :refer [defstate]]
            [quorate.impl.reloadable :refer [deftype-once]]
            [quorate.impl.threads.pending :as pending]
            [quorate.impl.threads.runner :as runner])
  (:import (java.nio ByteBuffer)
           (quorate.impl.threads.pending Immediate)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:const parts-max "Maximum number of parts of a snapshot." 1000000)
(def ^:private ^:const answer-head "Bytes of an answer before its data." 29)

(def ^:private ^:const kind-edn 1)
(def ^:private ^:const kind-bytes 2)
(def ^:private ^:const kind-newer 3)

(defn failure
  "The ex-info for a failed transfer."
  ([message] (failure message nil))
  ([message cause] (errors/error :raft/snapshot message nil cause)))

;; --------------------------------------------------------------------------------------------------- requesting

(deftype-once Asking [answer]
  Immediate
  pending/Waiter
  (done! [_ payload]
    (deliver answer payload))
  (failed! [_ _ticket code message]
    (deliver answer (errors/from-code code message {:operation :ask}))))

(defn ask!
  "Sends the request `question`, a map, to the host of `server`. Returns a promise of the answer, bytes, or of an
  ex-info: `:raft/unavailable`, `:raft/command-timeout`, `:raft/state-machine` (refused there, with the reason),
  `:raft/shutdown`. It is delivered within `timeout-ms`, even if the user's callbacks block. Throws ex-info if the node
  is closed or overloaded."
  [{:keys [handle] :as rt} server question timeout-ms]
  (let [answer (promise)
        body   (wire/ask-body server (codec/encode question))]
    (pending/register! (:pending rt)
                       (fn [] (engine/submit! handle abi/kind-ask body timeout-ms))
                       (Asking. answer))
    answer))

(defn- awaited
  "The answer, which should arrive within `timeout-ms`. Throws an ex-info if there is none."
  ^bytes [answer ^long timeout-ms]
  (let [got (deref answer (+ timeout-ms 2000) ::none)]
    (cond
      (= ::none got)            (throw (failure (str "The node did not answer within " timeout-ms " ms.")))
      (instance? Throwable got) (throw got)
      :else                     got)))

(defn- parsed [types ^bytes answer]
  (when (< (alength answer) answer-head)
    (throw (failure "The snapshot response is too short.")))
  (let [^ByteBuffer in (wire/buffer answer)
        kind    (long (.get in))
        head    {:parts (.getInt in), :index (.getLong in), :term (.getLong in), :instant (.getLong in)}]
    (case kind
      1 (assoc head :data (codec/decode types (wire/take-bytes in (.remaining in))))
      2 (assoc head :data (wire/take-bytes in (.remaining in)))
      3 (assoc head :newer? true)
      (throw (failure (str "The response has kind " kind ", which this version of Quorate does not know."))))))

(defn part!
  "Requests a part from `server`. Returns `{:parts :index :term :instant :data}`, or with `:newer? true` instead of
  `:data`. Throws ex-info."
  [rt types server index part timeout-ms]
  (parsed types (awaited (ask! rt server {:ask :part, :index index, :part part} timeout-ms) timeout-ms)))

(defn- checked-part [{:keys [parts] :as answer} expected]
  (when-not (<= 1 (long parts) (long parts-max))
    (throw (failure (str "The snapshot has " parts " parts; from 1 to " parts-max " are allowed."))))
  (when (and expected (not= expected parts))
    (throw (failure (str "The number of parts of the snapshot changed from " expected " to " parts
                         " during the transfer."))))
  answer)

(defn receive!
  "Fetches the snapshot of `index` and `term` from `server`, or a newer one if the server only has that. Calls
  `(begin! index)`, then `(take! part-map)` for each part, in order, with fluree's keys `:snapshot-index :snapshot-term
  :snapshot-part :snapshot-parts :snapshot-data :instant`. Returns `{:index :term}` of the received snapshot. Throws on
  failure; then the transfer must start again with part 1. Data other than bytes is decoded with `types`."
  [rt server {:keys [index term]} timeout-ms {:keys [types begin! take!]}]
  (let [{:keys [newer?] :as first-answer} (part! rt types server index 1 timeout-ms)
        index  (if newer? (:index first-answer) index)
        term   (if newer? (:term first-answer) term)
        answer (if newer? (part! rt types server index 1 timeout-ms) first-answer)]
    (when (:newer? answer)
      (throw (failure (str "The snapshot of index " index " was replaced during the transfer."))))
    (begin! index)
    (loop [part 1, answer (checked-part answer nil)]
      (let [{:keys [parts data instant]} answer]
        (take! {:snapshot-index index, :snapshot-term term, :snapshot-part part, :snapshot-parts parts
                :snapshot-data data, :instant instant})
        (when (< part (long parts))
          (recur (inc part) (checked-part (part! rt types server index (inc part) timeout-ms) parts)))))
    {:index index, :term term}))

;; ---------------------------------------------------------------------------------------------------- answering

(defn- check-size [^long bytes ^long limit]
  (when (> bytes limit)
    (throw (failure (str ":snapshot-xfer returned a part with " bytes " bytes of :data; at most " limit
                         " are allowed. Return more, smaller parts.")))))

(defn- encoded
  "`(encode data)`. If it is too large, throws the error for parts."
  ^bytes [encode data]
  (try
    (encode data)
    (catch clojure.lang.ExceptionInfo e
      (when (= :raft/too-large (:error (ex-data e)))
        (check-size (:bytes (ex-data e)) (:limit (ex-data e))))
      (throw e))))

(defn- built [kind parts index term ^bytes data]
  (check-size (alength data) (- abi/ask-answer-bytes-max (long answer-head)))
  (-> (wire/sink)
      (wire/u8! kind)
      (wire/u32! parts)
      (wire/u64! index)
      (wire/u64! term)
      (wire/u64! (System/currentTimeMillis))
      (wire/raw! data)
      wire/built))

(defn newer-answer
  "The answer that this node has the newer snapshot of `index` and `term` instead of the requested one."
  ^bytes [index term]
  (built kind-newer 1 index term (byte-array 0)))

(defn part-answer
  "Encodes the value that the user's `:snapshot-xfer` returned for a part. Throws ex-info if it is invalid or too large.
  `encode` converts data other than bytes."
  ^bytes [index returned encode]
  (let [{:keys [parts data]} (when (map? returned) returned)]
    (when-not (and (pos-int? parts) (<= (long parts) (long parts-max)))
      (throw (failure (str ":snapshot-xfer must return {:parts n :data bytes}, but returned "
                           (if (map? returned) (str "a map with :parts " (pr-str parts)) (pr-str (class returned)))
                           "."))))
    (if (bytes? data)
      (built kind-bytes parts index 0 data)
      (built kind-edn parts index 0 (encoded encode data)))))

(defn- answer! [{:keys [handle closed?]} ticket ok? ^bytes payload]
  (try
    (engine/control handle abi/op-answered (wire/answered-body ticket ok? payload))
    (catch Exception e
      (when-not (closed?)
        ;; The other node has timed out or is gone. It will ask again.
        (log/debug e "A snapshot response was sent too late.")))))

(defn- refuse! [rt ticket message]
  (answer! rt ticket false (wire/utf-8 message)))

(defn- answered! [rt answer-to ticket from ^bytes question]
  (try
    (answer! rt ticket true (answer-to from (codec/decode question)))
    (catch Throwable t
      (refuse! rt ticket (ex-message (capture/explained t))))))

(defstate ^:private transfers
  "A delay of the thread that answers other nodes."
  [rt]
  (delay (runner/runner (str "quorate-transfer-" (:name rt)) abi/asks-max)))

(defn stop!
  "Ends the transfer thread of `rt`, if it has one, and waits up to `ms` for that."
  [rt ms]
  (when (realized? (transfers rt))
    (runner/stop! @(transfers rt) ms)))

(defn asked!
  "Answers the request `ticket` of `from` with `(answer-to from question)`, bytes or an exception, on the transfer
  thread of `rt`. Refuses at once if too many requests are waiting, or if `answer-to` is nil. Never blocks and never
  throws."
  [rt answer-to ticket from question]
  (cond
    (nil? answer-to)
    (refuse! rt ticket "This node has no :state-machine with snapshot functions.")

    (not (runner/offer! @(transfers rt) (fn [] (answered! rt answer-to ticket from question))))
    (refuse! rt ticket "This node is busy with other snapshot transfers.")))
