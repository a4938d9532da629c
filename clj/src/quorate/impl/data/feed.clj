(ns quorate.impl.data.feed
  "The changes of a structure for a program that asks for them, one after the other, and waits in between."
  (:require [quorate.impl.codec.errors :as errors]
            [quorate.impl.data.cache :as cache]
            [quorate.impl.data.observer :as observer]
            [quorate.impl.node :as node]
            [quorate.impl.reloadable :refer [deftype-once]]
            [quorate.impl.threads.runner :as runner])
  (:import (clojure.lang IReduceInit Seqable)
           (java.io Closeable)
           (java.util Iterator NoSuchElementException)
           (java.util.concurrent Semaphore TimeUnit)
           (java.util.concurrent.atomic AtomicBoolean)
           (quorate.impl.data.cache Picture)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const look-ms "How long a waiting thread may not notice that its feed was closed." 100)

(defn- next-change!
  "The next change, `[old new]`; waits for it. Nil when the feed or the store is closed."
  [^Picture p o ^AtomicBoolean closed]
  (loop []
    (when-not (or (.get closed) (node/closed? (.-rt p)))
      (if-let [[old new] (observer/take! o look-ms)]
        [(cache/value old) (cache/value new)]
        (recur)))))

(defn- each-change [p o closed]
  (let [ahead (volatile! nil)]
    (reify Iterator
      (hasNext [_]
        (some? (or @ahead (vreset! ahead (next-change! p o closed)))))
      (next [this]
        (if (.hasNext this)
          (let [change @ahead]
            (vreset! ahead nil)
            change)
          (throw (NoSuchElementException.)))))))

(deftype-once Feed [p source observer ^AtomicBoolean closed]
  IReduceInit
  (reduce [_ f init]
    (loop [result init]
      (if-let [change (next-change! p observer closed)]
        (let [result (f result change)]
          (if (reduced? result)
            @result
            (recur result)))
        result)))
  Iterable
  (iterator [_] (each-change p observer closed))
  Seqable
  ;; One by one: the seq of an Iterable would wait for 32 changes.
  (seq [this]
    (let [changes (.iterator this)]
      (seq ((fn step []
              (lazy-seq
               (when (.hasNext changes)
                 (cons (.next changes) (step)))))))))
  Closeable
  (close [_]
    (.set closed true)
    (cache/ignore! p source observer)))

(defn feed
  "The changes of `source` from now on. Only one thread at a time may use them."
  ^Feed [p source]
  (Feed. p source (cache/observe! p source (fn [_])) (AtomicBoolean.)))

(defn pour!
  "Puts each change on the core.async channel `ch`, when the one before has been taken. Closing the channel ends the feed, and the end of the
  feed closes the channel."
  [^Feed feed ch]
  (let [put!   (requiring-resolve 'clojure.core.async/>!!)
        close! (requiring-resolve 'clojure.core.async/close!)]
    (.start (runner/daemon "quorate-feed"
                           (fn []
                             (with-open [feed feed]
                               (reduce (fn [_ change] (when-not (put! ch change) (reduced nil))) nil feed)
                               (close! ch)))))))

(defn- next-state!
  "The next state that the observer `o` sees; nil if there is none before the deadline. Throws ex-info `:raft/shutdown`."
  [^Picture p o ^long deadline-ns]
  (loop []
    (let [left-ms (quot (- deadline-ns (System/nanoTime)) 1000000)]
      (cond
        (node/closed? (.-rt p)) (throw (errors/error :raft/shutdown "The store was closed."))
        (pos? left-ms)          (or (second (observer/take! o (min left-ms (long look-ms))))
                                    (recur))))))

(defn wait-for-present
  "[[wait-for]] for any reference with watches. It looks at the present value after each change, so it may miss one that did not last."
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
  "The first value of `source` from now on that satisfies `pred`; `default` if there is none within `timeout-ms`. Throws ex-info
  `:raft/shutdown`."
  [p source pred timeout-ms default]
  (let [deadline-ns (+ (System/nanoTime) (* 1000000 (long timeout-ms)))
        o           (cache/observe! p source (fn [_]))]
    (try
      (loop [state (observer/seen o)]
        (if state
          (let [value (cache/value state)]
            (if (pred value)
              value
              (recur (next-state! p o deadline-ns))))
          default))
      (finally
        (cache/ignore! p source o)))))
