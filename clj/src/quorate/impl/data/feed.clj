(ns quorate.impl.data.feed
  "Blocking consumption of a structure's changes."
  (:require [quorate.impl.codec.errors :as errors]
            [quorate.impl.data.blocking :as blocking]
            [quorate.impl.data.cache :as cache]
            [quorate.impl.data.observer :as observer]
            [quorate.impl.fluree.channels :as channels]
            [quorate.impl.node :as node]
            [quorate.impl.reloadable :refer [deftype-once]]
            [quorate.impl.threads.background :as background])
  (:import (clojure.lang IReduceInit Seqable)
           (java.io Closeable)
           (java.util.concurrent Semaphore TimeUnit)
           (java.util.concurrent.atomic AtomicBoolean)
           (quorate.impl.data.cache Cache)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const poll-ms "How often a blocked consumer checks whether its feed has been closed." 100)

(defn- next-change!
  "Blocks for the next change and returns `[[old new]]`, or nil once the feed or the store is closed."
  [^Cache cache o ^AtomicBoolean closed]
  (loop []
    (when-not (or (.get closed) (node/closed? (.-rt cache)))
      (if-let [[old new] (observer/take! o poll-ms)]
        [[(cache/value old) (cache/value new)]]
        (recur)))))

(deftype-once Feed [cache source observer ^AtomicBoolean closed]
  IReduceInit
  (reduce [_ f init]
    (blocking/reduce-source #(next-change! cache observer closed) f init (fn [])))

  Iterable
  (iterator [_]
    (blocking/iterator #(next-change! cache observer closed)))

  Seqable
  (seq [_]
    (blocking/unchunked-seq #(next-change! cache observer closed)))

  Closeable
  (close [_]
    (.set closed true)
    (cache/ignore! cache source observer)))

(defn feed
  "A feed of future changes to `source`. Not thread-safe."
  ^Feed [cache source]
  (Feed. cache source (cache/observe! cache source (fn [_])) (AtomicBoolean.)))

(defn pipe!
  "Pipes `feed` into the core.async channel `ch` with backpressure. Closing either closes the other."
  [^Feed feed ch]
  (let [put!   (channels/function :>!!)
        close! (channels/function :close!)]
    (background/start-thread! (.-rt ^Cache (.-cache feed)) "quorate-feed"
                              (fn []
                                (try
                                  (reduce (fn [_ change] (when-not (put! ch change) (reduced nil))) nil feed)
                                  (finally
                                    (.close feed)
                                    (close! ch))))
                              #(.interrupt ^Thread %))))

(defn- next-state!
  "Blocks for the observer's next state, or returns nil at the deadline. Throws ex-info `:raft/shutdown`."
  [^Cache cache o ^long deadline-ns]
  (loop []
    (let [left-ms (quot (- deadline-ns (System/nanoTime)) 1000000)]
      (cond
        (node/closed? (.-rt cache)) (throw (errors/error :raft/shutdown "The store was closed."))
        (pos? left-ms)              (or (second (observer/take! o (min left-ms (long poll-ms))))
                                        (recur))))))

(defn wait-for-ref
  "[[wait-for]] for any watchable reference. Rereads it after each change, so it may miss a short-lived value."
  [ref pred timeout-ms default]
  (let [deadline-ns (+ (System/nanoTime) (* 1000000 (long timeout-ms)))
        changed     (Semaphore. 0)]
    (add-watch ref changed (fn [_ _ _ _] (.release changed)))
    (try
      (loop []
        (let [value @ref]
          (cond
            (pred value)
            value

            (.tryAcquire changed (- deadline-ns (System/nanoTime)) TimeUnit/NANOSECONDS)
            (recur)

            :else
            default)))
      (finally
        (remove-watch ref changed)))))

(defn wait-for
  "Blocks until the value of `source` satisfies `pred` and returns it, or `default` after `timeout-ms`. Throws ex-info
  `:raft/shutdown`."
  [cache source pred timeout-ms default]
  (let [deadline-ns (+ (System/nanoTime) (* 1000000 (long timeout-ms)))
        o           (cache/observe! cache source (fn [_]))]
    (try
      (loop [state (observer/seen o)]
        (if state
          (let [value (cache/value state)]
            (if (pred value)
              value
              (recur (next-state! cache o deadline-ns))))
          default))
      (finally
        (cache/ignore! cache source o)))))
