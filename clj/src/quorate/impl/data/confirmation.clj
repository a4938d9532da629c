(ns quorate.impl.data.confirmation
  "Brings cached structures up to date, to confirm an outcome that sends no command: the result of a body that only
  reads, or an exception.

  Callers may be callbacks. Nothing here needs the callbacks thread, or lets later callbacks overtake a short wait."
  (:require [clojure.tools.logging :as log]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.data.cache :as cache]
            [quorate.impl.data.subscription :as subscription]
            [quorate.impl.data.view :as view]
            [quorate.impl.fluree.user-transport :as user-transport]
            [quorate.impl.node :as node]
            [quorate.impl.node.partitions :as partitions]
            [quorate.impl.threads.background :as background]
            [quorate.impl.threads.interrupts :as interrupts])
  (:import (clojure.lang ExceptionInfo)
           (java.util.concurrent CompletableFuture ExecutionException TimeUnit TimeoutException)
           (java.util.concurrent.atomic AtomicLong)
           (java.util.function BiConsumer Function)
           (quorate.impl.data.cache Cache Source)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private election-ms "How long a caller waits for a new leader before it answers from the cache." 1000)

(def ^:private ^:const poll-ms "How often a wait checks for a leader, and the pause before a barrier is repeated." 50)

(defn- now-ms ^long []
  (quot (System/nanoTime) 1000000))

(defn- barrier! ^CompletableFuture [^Cache cache ^Source source opts]
  (node/immediate-barrier! (.-rt cache) opts (view/location (.-view source))))

(defn- await!
  "True if `future` completes within `ms`. Throws its failure, with this thread's stack."
  [^CompletableFuture future ms]
  (try
    (.get future (long ms) TimeUnit/MILLISECONDS)
    true
    (catch TimeoutException _
      false)
    (catch ExecutionException e
      (let [cause (ex-cause e)]
        (throw (if (ex-data cause) (ex-info (ex-message cause) (ex-data cause) cause) cause))))))

(defn sync!
  "Blocks until `sources` reflect every transaction that was committed before this call, in any partition, and
  returns true. `opts` are those of a read. Throws like one."
  [^Cache cache sources {:keys [timeout-ms] :as opts}]
  (let [rt     (.-rt cache)
        routes (partitions/routes rt)]
    (run! #(await! % Long/MAX_VALUE)
          (mapv #(barrier! cache (first %) opts) (vals (group-by #(cache/owner cache %) sources))))
    (run! #(subscription/await! % timeout-ms) sources)
    ;; Closing ends the wait for a reload without its result.
    (when (node/closed? rt)
      (throw (node/closed-error rt)))
    (or (identical? routes (partitions/routes rt))
        (recur cache sources opts))))

;; -------------------------------------------------------------------------------------------------------- outages

(defn- outages
  "An atom of the partitions that did not answer, each with the node's `:leadership` at that time. While a partition is
  listed, callers do not wait for it, and one barrier keeps probing it."
  [cache]
  (cache/part cache ::outages (fn [_] (atom {}))))

(defn- down?
  "True during an outage of `partition`. A new leader ends that at once, even if the probe has yet to return."
  [^Cache cache partition]
  (when-let [then (get @(outages cache) partition)]
    (let [now @(:leadership (.-rt cache))]
      (or (identical? then now) (nil? (:leader now))))))

(defn- transient? [failure]
  (and (contains? #{:raft/unavailable :raft/command-timeout :raft/overloaded} (:error (ex-data failure)))
       (not (errors/closed? failure))))

(defn- probe! [^Cache cache partition source]
  (let [rt     (.-rt cache)
        ended! (fn [failure]
                 (if (and (transient? failure) (not (node/closed? rt)))
                   (background/later! rt poll-ms #(probe! cache partition source))
                   (swap! (outages cache) dissoc partition)))]
    (try
      (.whenComplete (barrier! cache source nil) (reify BiConsumer (accept [_ _ failure] (ended! failure))))
      (catch ExceptionInfo e
        (ended! e)))))

(defn- begin-outage! [^Cache cache partition source]
  (let [rt         (.-rt cache)
        [before _] (swap-vals! (outages cache) assoc partition @(:leadership rt))]
    (when-not (contains? before partition)
      (log/warn (str (:name rt) " cannot reach a leader" (when (pos? (long partition)) (str " of partition " partition))
                     ", so transactions that write nothing are answered from its cache, which may be stale. To have "
                     "them fail instead, pass {:consistency :linearizable} or set :transaction-consistency."))
      (probe! cache partition source))))

(defn- leader?
  "True if this process knows a leader for `partition`. A client knows only that of the root group."
  [rt partition]
  (boolean (:leader (or (when (pos? (long partition))
                          (some #(when (= partition (:partition %)) %) (:partitions (node/status rt))))
                        @(:leadership rt)))))

(defn- caught-up
  "A future that completes once `sources`, which are in one partition, have passed a barrier and any reload."
  ^CompletableFuture [cache sources timeout-ms]
  (try
    (.thenCompose (barrier! cache (first sources) {:timeout-ms timeout-ms})
                  (reify Function
                    (apply [_ _] (CompletableFuture/allOf (into-array CompletableFuture (map cache/ready sources))))))
    (catch ExceptionInfo e
      (CompletableFuture/failedFuture e))))

(defn- poll!
  "Waits briefly for `future`. Returns `:done`, `:pending`, or `:failed` if it is worth repeating."
  [future ^long left-ms]
  (let [ms (min left-ms poll-ms)]
    (try
      (if (await! future ms) :done :pending)
      (catch ExceptionInfo e
        (when-not (or (transient? e) (errors/closed? e))
          (throw e))
        (Thread/sleep ms)
        :failed))))

(defn- await-leader! [^Cache cache sources start-ms timeout-ms]
  (let [rt        (.-rt cache)
        partition (cache/owner cache (first sources))
        left-ms   #(- (long timeout-ms) (- (now-ms) (long start-ms)))]
    (loop [pending nil, led-ms (long start-ms)]
      (when-not (or (node/closed? rt) (down? cache partition))
        (let [pending (or pending (caught-up cache sources (max 1 (long (left-ms)))))
              result  (poll! pending (max 1 (long (left-ms))))]
          (if (= :done result)
            (not (node/closed? rt))
            (let [now    (now-ms)
                  led?   (leader? rt partition)
                  led-ms (if led? now led-ms)]
              (if (and (pos? (long (left-ms))) (< (- now led-ms) (long election-ms)))
                (recur (when (= :pending result) pending) led-ms)
                ;; One caller's short timeout says nothing about the cluster.
                (when (and (not (node/closed? rt)) (or (not led?) (<= (long election-ms) (long timeout-ms))))
                  (begin-outage! cache partition (first sources))
                  nil)))))))))

(defn try-sync!
  "Like [[sync!]] for `sources` in one partition, but returns whether it succeeded. Gives up after `timeout-ms`, after
  a second without a leader, and at once in a known outage. Ignores interrupts, and keeps the thread's flag."
  [cache sources timeout-ms]
  ;; A barrier cannot be sent by the thread that waits for it.
  (and (not (user-transport/sending?))
       (let [start-ms (now-ms)]
         (interrupts/uninterrupted #(await-leader! cache sources start-ms timeout-ms)))))

(defn unconfirmed!
  "Counts an outcome that was answered from the cache because [[try-sync!]] failed."
  [^Cache cache]
  (.incrementAndGet ^AtomicLong (:unconfirmed (.-rt cache))))
