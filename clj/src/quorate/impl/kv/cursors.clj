(ns quorate.impl.kv.cursors
  "The engine's resumable watches, whose changes are taken in batches, each with the cursor after it. What a cursor
  means, and how it follows splits, is in `native/session/src/partitions/cursor.rs`.

  A *selection* is `{:key encoded :prefix? bool}`. A *start* is a cursor, a revision, or `:now`."
  (:require [quorate.impl.codec.abi :as abi]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.kv-op :as kv-op]
            [quorate.impl.codec.kv-watch :as watch]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.failures :as failures]
            [quorate.impl.futures :as futures]
            [quorate.impl.kv.barriers :as barriers]
            [quorate.impl.kv.ranges :as ranges]
            [quorate.impl.kv.watches :as kv-watches]
            [quorate.impl.node :as node]
            [quorate.impl.node.partitions :as partitions]
            [quorate.impl.threads.background :as background]
            [quorate.impl.threads.pending :as pending]
            [quorate.impl.threads.report :as report]
            [quorate.impl.threads.runner :as runner])
  (:import (java.util Base64)
           (java.util.concurrent CompletableFuture)
           (java.util.concurrent.atomic AtomicBoolean AtomicLong)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(defn selection
  "The selection of the key or prefix `k`."
  [coder k prefix?]
  {:key     (if prefix? (kv-op/prefix-bytes coder k) (kv-op/key-bytes coder k))
   :prefix? prefix?
   :others  (when prefix? (kv-op/others coder k))})

(defn- decoded
  "Empty for what is not base64, which the engine then rejects like any other damaged cursor."
  ^bytes [^String cursor]
  (if (re-matches #"(?:[\w-]{4}){0,512}(?:[\w-]{2,3})?" cursor)
    (.decode (Base64/getUrlDecoder) cursor)
    (byte-array 0)))

(defn- request ^bytes [{:keys [key prefix?]} start {:keys [changes bytes]}]
  (let [out (-> (wire/sink) (wire/u32! changes) (wire/u32! bytes) (wire/u8! (if prefix? 0 1)) (wire/blob! key))]
    (wire/built (cond (string? start) (-> out (wire/u8! 2) (wire/blob! (decoded start)))
                      (int? start)    (-> out (wire/u8! 1) (wire/u64! start))
                      :else           (wire/u8! out 0)))))

(defn open!
  "Starts a watch, until `kv-watches/unwatch!`, and returns its number; nil if this process does not know of `start`.
  `limit` has the `:changes` and `:bytes` of a batch. `((ready number))` is called on the events thread when there is
  one to take. Throws ex-info `:raft/invalid` for a damaged cursor, `:raft/cross-partition` for an ambiguous revision."
  [{:keys [kv-watches pending] :as rt} selected start limit ready]
  (let [body (request selected start limit)]
    (pending/shared pending
                    (fn []
                      (let [answer (node/control rt abi/op-watch-from body)]
                        (when (pos? (alength answer))
                          (let [number (.getLong (wire/buffer answer)), ready! (ready number)]
                            (swap! kv-watches assoc number (fn [_] (ready!)))
                            number)))))))

(def ^:private modes {:at-once 0, :caught-up 1, :caught-up-again 2})

(defn take!
  "The next batch of the watch `number`, or nil if that has ended:

      :events     encoded changes, in whole transactions
      :cursor     the position after them
      :revision   the same position as a number, if it has one
      :lost?      changes are missing; then `:cursor` is the present, and `:revision` precedes the oldest that are left
      :more?      the next batch will not be announced

  In the `mode` `:caught-up`, also nil until every partition has delivered what was known when the watch started;
  `:caught-up-again` first extends that to what is known now."
  [rt {:keys [others]} number mode]
  (let [in (wire/buffer (node/control rt abi/op-take-changes
                                      (-> (wire/sink) (wire/u64! number) (wire/u8! (modes mode)) wire/built)))]
    (when (.hasRemaining in)
      (let [flags    (long (.get in))
            revision (.getLong in)
            cursor   (.encodeToString (.withoutPadding (Base64/getUrlEncoder)) (wire/take-blob in))]
        {:lost?    (bit-test flags 0)
         :more?    (bit-test flags 1)
         :revision (when (bit-test flags 2) revision)
         :cursor   cursor
         :events   (loop [events []]
                     (if (.hasRemaining in)
                       (let [event (wire/take-blob in)]
                         (recur (cond-> events (watch/concerns? others event) (conj event))))
                       events))}))))

(defn confirm!
  "A future that completes once this process has heard of every acknowledged write to the `selected` keys."
  ^CompletableFuture [rt {:keys [key prefix?] :as selected} timeout-ms]
  (let [routes (partitions/routes rt)]
    (-> (futures/all (mapv (fn [[_ from]] (node/barrier! rt {:timeout-ms timeout-ms} (barriers/scoped rt from [key])))
                           (ranges/first-keys rt [key (if prefix? (kv-op/after-prefix key) key)])))
        ;; A split may have moved some of the keys to a partition that was not asked.
        (futures/then (fn [_] (when-not (identical? routes (partitions/routes rt))
                                (confirm! rt selected timeout-ms)))))))

(defn- open-now! [rt selected limit ready]
  (or (open! rt selected :now limit ready)
      (throw (errors/error :raft/unavailable "This process has not joined its cluster yet. Try again."))))

(defn present!
  "A future of a cursor after every acknowledged write to the `selected` keys."
  ^CompletableFuture [rt selected timeout-ms]
  (futures/then (confirm! rt selected timeout-ms)
                (fn [_]
                  (let [number (open-now! rt selected {:changes 1, :bytes 1} (constantly (fn [])))]
                    (try (:cursor (take! rt selected number :at-once))
                         (finally (kv-watches/unwatch! rt number)))))))

;; ------------------------------------------------------------------------------------------- watches of a program

(def ^:private watch-limit {:changes 16384, :bytes (* 16 1024 1024)})

(def ^:private tick-ms "How often an idle watch renews its cursor, which other keys' changes make obsolete." 1000)

(defn- deliver! [rt number coder f {:keys [events cursor lost?]} previous]
  (let [tell! (fn [event]
                (when (contains? @(:kv-watches rt) number)
                  (report/reported [rt :watch]
                    ;; No revision says which changes of several partitions are lost.
                    (let [event (kv-watches/decoded coder event)]
                      (f (cond-> event (= :compacted (:type event)) (assoc :oldest 0)))))))]
    (when lost?
      (tell! {:type :compacted}))
    (run! tell! events)
    (when (or lost? (not= cursor previous))
      (tell! {:type :cursor, :cursor cursor}))))

(defn- pump
  "A function that has the batches of the watch `number` delivered to `f`, one at a time, on the watches thread."
  [rt selected number coder f cursor lost?]
  (let [calls    (AtomicLong.)
        taking   (AtomicBoolean.)
        state    (volatile! {:cursor cursor, :lost? lost?})
        take-one (fn []
                   (try
                     (take! rt selected number :at-once)
                     (catch clojure.lang.ExceptionInfo e
                       ;; The next tick tries again.
                       (when-not (or (errors/closed? e) (:failing? @state))
                         (report/report! rt :watch e nil))
                       (vswap! state assoc :failing? true)
                       nil)))
        step     (fn []
                   ;; The engine hands out a batch only once, so it is lost if the heap has no room for it.
                   (let [missed? (or (:lost? @state) (.getAndSet taking true))
                         batch   (take-one)]
                     (if batch
                       (do (deliver! rt number coder f (update batch :lost? #(or % missed?)) (:cursor @state))
                           (vreset! state {:cursor (:cursor batch)}))
                       (vswap! state assoc :lost? missed?))
                     (.set taking false)
                     (:more? batch)))
        run      (fn []
                   (let [seen (.get calls)]
                     (when (or (failures/patiently step) (not (.compareAndSet calls seen 0)))
                       (recur))))
        start    #(runner/offer! (:watches rt) run)]
    (fn []
      (when (and (zero? (.getAndIncrement calls)) (not (failures/patiently start)))
        (.set calls 0)))))

(defn- tick! [rt number]
  (when-let [ready! (and (not (node/closed? rt)) (get @(:kv-watches rt) number))]
    (ready! nil)
    (background/later! rt tick-ms #(tick! rt number))))

(defn watch!
  "Starts the watch of `quorate.kv/watch!` with a `cursor`, and returns its number. Blocks for a read barrier if this
  process is behind the cursor."
  [rt coder selected cursor f]
  (let [ready  (fn [lost?] #(pump rt selected % coder f cursor lost?))
        resume #(open! rt selected cursor watch-limit (ready false))
        number (or (resume)
                   (do @(confirm! rt selected (node/timeout-of rt nil))
                       (resume))
                   (open-now! rt selected watch-limit (ready true)))]
    (tick! rt number)
    number))
