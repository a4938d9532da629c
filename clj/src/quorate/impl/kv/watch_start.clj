(ns quorate.impl.kv.watch-start
  "Keeps a new watch from delivering the past.

  The engine starts a watch after the newest revision that this process has heard of, which may lag behind writes that
  were acknowledged elsewhere. A linearizable read just before the registration brings that revision up to date. The
  read must be over by then: a later answer could include writes that the watch has to deliver."
  (:require [clojure.tools.logging :as log]
            [quorate.impl.codec.abi :as abi]
            [quorate.impl.codec.kv-op :as kv-op]
            [quorate.impl.codec.kv-read :as read]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.engine :as engine]
            [quorate.impl.fluree.user-transport :as user-transport]
            [quorate.impl.kv.ranges :as ranges]
            [quorate.impl.node :as node]
            [quorate.impl.node.coordination :as coordination]
            [quorate.impl.node.partitions :as partitions]
            [quorate.impl.per-node :refer [defstate]]
            [quorate.impl.threads.interrupts :as interrupts]
            [quorate.impl.threads.pending :as pending])
  (:import (clojure.lang ExceptionInfo)
           (quorate.impl.threads.pending Immediate)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private wait-ms "The longest that a new watch waits for the cluster." 2000)

(def ^:private read-ms
  "The timeout of a read. While a late one is pending, further watches of its partition do not wait."
  10000)

(def ^:private linearizable (:linearizable wire/consistencies))

(defn- request
  "The kind and body of a read of the partition that contains the encoded key `k`."
  [rt k]
  ;; A partition's barrier also waits until the previous watch is being served, which takes up to a heartbeat. Unlike
  ;; a get, this read needs no right and returns no value.
  (if-let [me (and (partitions/partitioned? rt) (node/ask-identity! rt))]
    [abi/kind-read (read/session-request linearizable k me)]
    [abi/kind-barrier (-> (wire/sink) (wire/u8! linearizable) (wire/raw! k) wire/built)]))

(defn- read!
  "Returns a promise that is delivered when the read ends. It bypasses the callbacks thread, which may be the caller."
  [rt k]
  (let [ended       (promise)
        failed!     (fn [reason]
                      (log/debug "A watch starts from the last known revision:" reason)
                      (deliver ended true))
        [kind body] (request rt k)]
    (try
      (pending/registering (:pending rt)
                           (engine/submit! (:handle rt) kind body read-ms)
                           (reify
                             Immediate
                             pending/Waiter
                             (done! [_ _] (deliver ended true))
                             (failed! [_ _ _ message] (failed! message))))
      (catch ExceptionInfo refusal
        (failed! (ex-message refusal))))
    ended))

(defstate late-reads
  "An atom of the last read of each partition that was not answered in time."
  [_]
  (atom {}))

(defn- worth-asking?
  "False if the partition `number` is known to be out of reach."
  [rt number]
  (and (if-let [late (get @(late-reads rt) number)] (realized? late) true)
       ;; A member reaches the partitions even while the root group has no leader.
       (or (and (pos? (long number)) (not (:client? rt)))
           (coordination/leader rt))))

(defn- await! [ended ^long deadline-ns]
  (interrupts/uninterrupted #(deref ended (max 0 (quot (- deadline-ns (System/nanoTime)) 1000000)) false)))

(defn catch-up!
  "Blocks until this process has heard of every write to the encoded key or prefix `k` that was acknowledged before the
  call. Gives up on a partition that has no leader or does not answer in time. Keeps the interrupt status."
  [rt k prefix?]
  (let [deadline-ns (+ (System/nanoTime) (* 1000000 (long wait-ms)))
        key-range   [k (if prefix? (kv-op/after-prefix k) k)]]
    ;; The threads that carry the read would wait for themselves.
    (when-not (or (node/closed? rt) (user-transport/sending?) (some #{(Thread/currentThread)} @(:threads rt)))
      (loop []
        (let [routes (partitions/routes rt)
              reads  (vec (for [[number from] (ranges/first-keys rt key-range)
                                :when (worth-asking? rt number)]
                            [number (read! rt from)]))
              late   (into {} (remove (fn [[_ ended]] (await! ended deadline-ns))) reads)]
          (cond
            (seq late)                                       (swap! (late-reads rt) merge late)
            ;; A split may have moved some of the keys to a partition that was not asked.
            (not (identical? routes (partitions/routes rt))) (recur)))))
    nil))
