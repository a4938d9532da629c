(ns quorate.impl.fluree.user-transport
  "The user's own transport: the engine's messages, opaque bytes, go out by `:send-rpc-fn` and come in by `invoke-rpc`.

  Each target server has its own thread, `quorate-send-NAME-SERVER`, and a bounded queue, so a blocking call only delays
  messages to that server. If the queue is full, messages are dropped and counted; the engine resends them. Answers to a
  message are ignored, so they may be nil, late, duplicate or missing."
  (:require [clojure.tools.logging :as log]
            [quorate.impl.codec.abi :as abi]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.config :as config]
            [quorate.impl.config.conventions :as conventions]
            [quorate.impl.engine :as engine]
            [quorate.impl.log-queue :as log-queue]
            [quorate.impl.machine :as machine]
            [quorate.impl.reloadable :refer [deftype-once]]
            [quorate.impl.threads.report :as report]
            [quorate.impl.threads.runner :as runner])
  (:import (java.nio ByteBuffer)
           (java.util.concurrent ConcurrentHashMap)
           (java.util.concurrent.atomic AtomicBoolean AtomicLong)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def operation "The operation of the engine's messages." :quorate/message)
(def ^:const messages-max "Messages in the queue of one server." 1024)
(def ^:const bytes-max "Bytes of messages in all queues together." (* 64 1024 1024))
(def ^:private ^:const report-every-ns "Minimum time between two reports of exceptions of `:send-rpc-fn`." 1000000000)

(deftype-once Courier [send! state-of runtime ^ConcurrentHashMap lanes ^AtomicLong waiting ^AtomicLong dropped
                       ^AtomicLong reported
                  ^AtomicBoolean stopped])

(defn- ignored
  "The callback that the user's transport gets; it ignores answers."
  [& _]
  nil)

(defn- sender
  "`(fn [raft-state server data])` that calls the user's function in its convention."
  [{:keys [send-rpc-fn] :as config}]
  (case (conventions/convention config :send-rpc-fn)
    :source (fn [raft-state server data] (send-rpc-fn raft-state server operation data ignored))
    :readme (fn [_ server data] (send-rpc-fn server [operation data] ignored))))

(defn courier
  "The courier of the runtime `rt`, which has `:config :name :servers` and the keys for [[report/report!]]. `(state-of)`
  makes the raft state for each call of `:send-rpc-fn`. nil if the transport is not the user's, and for a group, whose
  messages its node sends."
  [{:keys [config] :as rt} state-of]
  (when (and (config/sends-rpc? config) (nil? (config/group config)))
    (Courier. (sender config) state-of rt (ConcurrentHashMap.) (AtomicLong.) (AtomicLong.)
              (AtomicLong. (- (System/nanoTime) (long report-every-ns))) (AtomicBoolean.))))

(defn dropped
  "Messages that were dropped because the user's transport was too slow."
  ^long [^Courier c]
  (.get ^AtomicLong (.-dropped c)))

(def ^:private thread-prefix "quorate-send-")

(defn sending?
  "True inside a `:send-rpc-fn`."
  []
  (.startsWith (.getName (Thread/currentThread)) thread-prefix))

(defn- lane [^Courier c server]
  (.computeIfAbsent ^ConcurrentHashMap (.-lanes c) server
                    #(runner/runner (str thread-prefix (:name (.-runtime c)) "-" %) messages-max)))

(defn- failed! [^Courier c server t]
  (let [^AtomicLong reported (.-reported c)
        now  (System/nanoTime)
        last (.get reported)]
    (if (and (>= (- now last) (long report-every-ns))
             (.compareAndSet reported last now))
      (report/report! (.-runtime c) :send-rpc-fn t {:server server})
      (log/debug ":send-rpc-fn threw again:" (machine/said t)))))

(defn- hand-over! [^Courier c text ^bytes data]
  (let [server (get (:servers (.-runtime c)) text text)]
    (try
      (when-not (.get ^AtomicBoolean (.-stopped c))
        ((.-send! c) ((.-state-of c)) server data))
      (catch Throwable t
        (failed! c server t))
      (finally
        (.addAndGet ^AtomicLong (.-waiting c) (- (alength data)))))))

(defn- drop! [^Courier c ^bytes data]
  (.addAndGet ^AtomicLong (.-waiting c) (- (alength data)))
  (let [n (.incrementAndGet ^AtomicLong (.-dropped c))]
    ;; Logs at 1, 2, 4, 8 ... dropped messages.
    (when (zero? (bit-and n (dec n)))
      (log-queue/later
       (log/warn (str "The :send-rpc-fn of " (:name (.-runtime c)) " is too slow: " n " messages dropped so far."))))))

(declare deliver!)

(defn send!
  "Sends `data` to the server with the engine's name `text`, or drops it. Never blocks."
  [^Courier c text ^bytes data]
  ;; A server that rejoins calls the member that it replaces, but a user's transport may only know the other servers.
  (if (= text (config/server-text (:this-server (:config (.-runtime c)))))
    (deliver! (.-runtime c) data)
    (let [waiting (.addAndGet ^AtomicLong (.-waiting c) (alength data))]
      (when-not (and (<= waiting (long bytes-max))
                     (not (.get ^AtomicBoolean (.-stopped c)))
                     (runner/offer! (lane c text) (fn [] (hand-over! c text data))))
        (drop! c data)))))

(defn stop!
  "Stops sending, and waits up to `wait-ms` for each thread that is still in the user's function. Accepts nil."
  [^Courier c wait-ms]
  (when c
    (.set ^AtomicBoolean (.-stopped c) true)
    (run! #(runner/stop! % wait-ms) (.values ^ConcurrentHashMap (.-lanes c)))))

;; ---------------------------------------------------------------------------------------------------- receiving

(defn- rubbish [data]
  (errors/error :raft/invalid (str "A message must be a byte array, a ByteBuffer or a sequence of bytes, not "
                                   (if (nil? data) "nil" (.getName (class data))) ".")))

(defn- byte-of [x]
  (if (and (int? x) (<= -128 (long x) 255))
    (unchecked-byte (long x))
    (throw (errors/error :raft/invalid (str "A message's bytes must be whole numbers from -128 to 255, not " (pr-str x)
                                            ".")))))

(defn- as-bytes
  "`data` as a byte array; the codec of a user's transport may have changed its type."
  ^bytes [data]
  (cond
    (bytes? data)                   data
    (instance? ByteBuffer data)     (let [view (.duplicate ^ByteBuffer data)]
                                      (wire/take-bytes view (.remaining view)))
    (or (sequential? data)
        (instance? java.util.List data)) (byte-array (map byte-of data))
    :else                           (throw (rubbish data))))

(defn deliver!
  "Receives a message that another server sent by its `:send-rpc-fn`: `data` is a byte array, a ByteBuffer, or a
  sequence of whole numbers from -128 to 255. Returns true, or an ex-info: `:raft/invalid` for other data, for bytes
  that are not a message, and for a node whose transport is not the user's; `:raft/shutdown`. Never throws, and never
  blocks."
  [{:keys [handle]} data]
  (try
    (engine/control handle abi/op-deliver (as-bytes data))
    true
    (catch clojure.lang.ExceptionInfo e
      e)))
