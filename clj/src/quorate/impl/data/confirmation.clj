(ns quorate.impl.data.confirmation
  "Brings cached structures up to date, to confirm an outcome that sends no command: the result of a body that only
  reads, or an exception.

  Callers may be callbacks. Nothing here needs the callbacks thread, and later callbacks overtake a waiting one only
  after a run of such waits."
  (:require [clojure.tools.logging :as log]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.data.cache :as cache]
            [quorate.impl.data.subscription :as subscription]
            [quorate.impl.data.view :as view]
            [quorate.impl.fluree.user-transport :as user-transport]
            [quorate.impl.futures :as futures]
            [quorate.impl.kv.barriers :as barriers]
            [quorate.impl.node :as node]
            [quorate.impl.node.coordination :as coordination]
            [quorate.impl.node.partitions :as partitions]
            [quorate.impl.threads.background :as background]
            [quorate.impl.threads.interrupts :as interrupts]
            [quorate.impl.threads.runner :as runner])
  (:import (clojure.lang ExceptionInfo)
           (java.util.concurrent CompletableFuture ExecutionException TimeUnit TimeoutException)
           (quorate.impl Runner)
           (quorate.impl.data.cache Cache Source)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private election-ms "How long a caller waits for a new leader before it answers from the cache." 1000)

(def ^:private overtake-ms "How long consecutive waits may hold up the callbacks behind them." 100)

(def ^:private ^:const poll-ms "How often a wait checks for a leader, and the pause before a barrier is repeated." 50)

(defn- now-ms ^long []
  (quot (System/nanoTime) 1000000))

(defn- barrier! ^CompletableFuture [^Cache cache sources opts]
  (node/immediate-barrier! (.-rt cache) opts (subscription/scope cache sources)))

(defn- waiting
  "Calls `f`, which waits for the cluster. Callbacks that do so one after the other would hold up all others for a round
  trip each. After a moment they therefore count as one that blocks, and another thread continues."
  [^Cache cache f]
  (if (runner/mine? (:callbacks (.-rt cache)))
    (let [run (cache/part cache ::run (fn [_] (atom nil)))
          now (now-ms)
          {:keys [began]} (swap! run (fn [{:keys [began latest]}]
                                       {:began (if (and latest (< (- now (long latest)) poll-ms)) began now)
                                        :latest now}))]
      (when (<= (long overtake-ms) (- now (long began)))
        (Runner/aboutToWait))
      (try (f) (finally (swap! run assoc :latest (now-ms)))))
    (f)))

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
  (let [rt       (.-rt cache)
        routes   (partitions/routes rt)
        barriers (mapv #(barrier! cache % opts) (vals (group-by #(cache/owner cache %) sources)))]
    (waiting cache (fn [] (run! #(await! % Long/MAX_VALUE) barriers)))
    (run! #(subscription/await! % timeout-ms) sources)
    ;; Closing ends the wait for a reload without its result.
    (when (node/closed? rt)
      (throw (node/closed-error rt)))
    (or (identical? routes (partitions/routes rt))
        (recur cache sources opts))))

;; -------------------------------------------------------------------------------------------------------- outages

(defn- outages
  "An atom of what did not answer, each with the partition's [[coordination/leader]] at that time: `[partition]`, and
  `[partition sources]`, which outlasts it if a transaction is stuck on their keys. While one is listed, callers do not
  wait for it, and one barrier keeps probing it."
  [cache]
  (cache/part cache ::outages (fn [_] (atom {}))))

(defn- down?
  "True during an outage of `sources` in `partition`. A new leader ends that at once, even before the probe returns."
  [^Cache cache partition sources]
  (when-let [all (not-empty @(outages cache))]
    (when-let [[_ then] (or (find all [partition]) (find all [partition (set sources)]))]
      (let [now (coordination/leader (.-rt cache) partition)]
        (or (nil? now) (= then now))))))

(defn- transient? [failure]
  (and (contains? #{:raft/unavailable :raft/command-timeout :raft/overloaded} (:error (ex-data failure)))
       (not (errors/closed? failure))))

(defn- probe! [^Cache cache outage scope]
  (let [rt     (.-rt cache)
        ended! (fn [failure]
                 (if (and (transient? failure) (not (node/closed? rt)))
                   (background/later! rt poll-ms #(probe! cache outage scope))
                   (swap! (outages cache) dissoc outage)))]
    (try
      (futures/on-complete! (node/immediate-barrier! rt nil scope) (fn [_ failure] (ended! failure)))
      (catch ExceptionInfo e
        (ended! e)))))

(defn- begin-outage! [^Cache cache partition sources]
  (let [rt     (.-rt cache)
        begin! (fn [outage scope]
                 (let [[before _] (swap-vals! (outages cache) assoc outage (coordination/leader rt partition))]
                   (when-not (contains? before outage)
                     (probe! cache outage scope)
                     true)))]
    (when (pos? (long partition))
      (begin! [partition (set sources)] (subscription/scope cache sources)))
    (when (begin! [partition] (barriers/scoped rt (view/location (.-view ^Source (first sources))) []))
      (log/warn (str (:name rt) " cannot reach a leader" (when (pos? (long partition)) (str " of partition " partition))
                     ", so its cached data may be stale. Until that ends, :prefer-linearizable transactions that write "
                     "nothing are answered from it.")))))

(defn- poll!
  "Waits up to `ms` for `future`. Returns `:done`, `:pending`, or `:failed` if it is worth repeating."
  [future ^long ms]
  (try
    (if (await! future ms) :done :pending)
    (catch ExceptionInfo e
      (when-not (or (transient? e) (errors/closed? e))
        (throw e))
      (Thread/sleep ms)
      :failed)))

(defn- try-barrier! [cache sources timeout-ms]
  (try
    (barrier! cache sources {:timeout-ms timeout-ms})
    (catch ExceptionInfo e
      (CompletableFuture/failedFuture e))))

(defn- catch-up!
  "Waits for a barrier and then for the reloads of `sources`. Time is counted in polls, so that a pause of this process
  does not pass for an outage."
  [^Cache cache sources ^long timeout-ms]
  (let [rt        (.-rt cache)
        partition (cache/owner cache (first sources))]
    (loop [barrier nil, passed? false, waited-ms 0, leaderless-ms 0]
      (if (or (node/closed? rt) (down? cache partition sources))
        :outage
        (let [ms      (min poll-ms (- timeout-ms waited-ms))
              barrier (or barrier (try-barrier! cache sources (- timeout-ms waited-ms)))
              result  (interrupts/uninterrupted
                       #(poll! (if passed?
                                 (CompletableFuture/allOf (into-array CompletableFuture (map cache/ready sources)))
                                 barrier)
                               ms))]
          (cond
            (and (= :done result) passed?) (if (node/closed? rt) :outage :current)
            (= :done result)               (recur barrier true waited-ms 0)
            :else
            (let [led?          (some? (coordination/leader rt partition))
                  waited-ms     (+ waited-ms ms)
                  leaderless-ms (if led? 0 (+ leaderless-ms ms))]
              (cond
                (and (< waited-ms timeout-ms) (< leaderless-ms (long election-ms)))
                (recur (when (or passed? (= :pending result)) barrier) passed? waited-ms (long leaderless-ms))

                (and passed? led?)
                :reloading

                :else
                ;; One caller's short timeout says nothing about the cluster.
                (do (when (and (not (node/closed? rt)) (or (not led?) (<= (long election-ms) timeout-ms)))
                      (begin-outage! cache partition sources))
                    :outage)))))))))

(defn- attempt-sync! [cache sources timeout-ms]
  ;; A barrier cannot be sent by the thread that waits for it.
  (if (user-transport/sending?)
    :outage
    (waiting cache #(catch-up! cache sources timeout-ms))))

(defn try-sync!
  "Like [[sync!]] for `sources` in one partition, but returns whether it succeeded. Gives up after `timeout-ms`, after
  a second without a leader, and at once in a known outage. Ignores interrupts, and keeps the thread's flag."
  [cache sources timeout-ms]
  (= :current (attempt-sync! cache sources timeout-ms)))

(defn unconfirmed!
  "Counts an outcome that was answered from the cache because the cluster did not confirm it."
  [^Cache cache]
  (.incrementAndGet (node/unconfirmed (.-rt cache))))

(defn default-level
  "The consistency level of the store `rt` for outcomes without writes."
  [rt]
  (:transaction-consistency (:config rt) :linearizable))

(defn confirm!
  "Brings `sources`, which are in one partition, as far up to date as the level `:consistency` demands. Returns true if
  they are current. Throws like [[sync!]], but for `:prefer-linearizable` only if a reload outlasts the timeout."
  [cache sources {:keys [consistency timeout-ms] :as opts}]
  (case consistency
    :local               false
    :prefer-linearizable (case (attempt-sync! cache sources timeout-ms)
                           :current   true
                           :outage    (do (unconfirmed! cache) false)
                           :reloading (throw (subscription/not-loaded)))
    (sync! cache sources (select-keys opts [:consistency :timeout-ms]))))
