(ns quorate.impl.data.feed
  "Blocking consumption of a structure's changes."
  (:require [quorate.impl.codec.errors :as errors]
            [quorate.impl.data.blocking :as blocking]
            [quorate.impl.data.cache :as cache]
            [quorate.impl.data.handle :as handle]
            [quorate.impl.data.observer :as observer]
            [quorate.impl.data.view :as view]
            [quorate.impl.fluree.channels :as channels]
            [quorate.impl.node :as node]
            [quorate.impl.node.pumps :as pumps]
            [quorate.impl.reloadable :refer [deftype-once]])
  (:import (clojure.lang IReduceInit Seqable)
           (java.io Closeable)
           (java.util.concurrent Semaphore TimeUnit)
           (java.util.concurrent.atomic AtomicBoolean)
           (quorate.impl.data.cache Cache State)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const poll-ms "How often a blocked consumer checks whether its feed has been closed." 100)

(defn- next-change!
  "Blocks for the next change and returns `[[old new]]`, or nil once the feed or the store is closed."
  [^Cache cache source o ^AtomicBoolean closed]
  (loop []
    (when-not (or (.get closed) (node/closed? (.-rt cache)))
      (if-let [[old new] (observer/take! o poll-ms)]
        [[(view/replaced-value (.-value ^State old)) (cache/value new)]]
        (do (handle/check-intact cache source)
            (recur))))))

(deftype-once Feed [cache pin observer ^AtomicBoolean closed]
  IReduceInit
  (reduce [_ f init]
    (blocking/reduce-source #(next-change! cache (:source pin) observer closed) f init (fn [])))

  Iterable
  (iterator [_]
    (blocking/iterator #(next-change! cache (:source pin) observer closed)))

  Seqable
  (seq [_]
    (blocking/unchunked-seq #(next-change! cache (:source pin) observer closed)))

  Closeable
  (close [_]
    (.set closed true)
    (handle/unpin! pin)))

(defn feed
  "A feed of future changes to the handle `h`. Not thread-safe."
  ^Feed [h timeout-ms]
  ;; The flag owns the pin, because seqs and iterators refer to it but not to the feed.
  (let [closed (AtomicBoolean.)
        {:keys [cache observer] :as pin} (handle/pin! h closed (fn [_]) timeout-ms)]
    (observer/for-feed! observer (.-rt ^Cache cache))
    (Feed. cache pin observer closed)))

(defn feed? [x]
  (instance? Feed x))

(defn pipe!
  "Pipes `feed` into the core.async channel `ch` with backpressure, and returns `ch`. Closing either closes the other."
  [^Feed feed ch]
  (let [put! (channels/function :>!!)]
    (pumps/start! (.-rt ^Cache (.-cache feed)) "quorate-feed" ch
                  (fn [_]
                    (with-open [feed feed]
                      (reduce (fn [_ change] (when-not (put! ch change) (reduced nil))) nil feed)))
                  {:stop! #(.interrupt ^Thread %)})))

(defn- next-state!
  "Blocks for the observer's next state, or returns nil at the deadline. Throws ex-info `:raft/shutdown`."
  [^Cache cache source o ^long deadline-ns]
  (loop []
    (let [left-ms (quot (- deadline-ns (System/nanoTime)) 1000000)]
      (cond
        (node/closed? (.-rt cache)) (throw (node/closed-error (.-rt cache)))
        (pos? left-ms)              (or (second (observer/take! o (min left-ms (long poll-ms))))
                                        (do (handle/check-intact cache source)
                                            (recur)))))))

(defn- changed?
  "Waits for a permit of `changed` until the deadline. A reference that belongs to a store, such as a leader, has a
  function in its metadata that tells when to give up."
  [ref ^Semaphore changed ^long deadline-ns]
  (let [left-ns (- deadline-ns (System/nanoTime))
        closed? (:quorate.data/closed? (meta ref))]
    (cond
      (and closed? (closed?)) (throw (errors/error :raft/shutdown "The store was closed."))
      (pos? left-ns)          (or (.tryAcquire changed (min left-ns (* 1000000 poll-ms)) TimeUnit/NANOSECONDS)
                                  (recur ref changed deadline-ns)))))

(defn wait-for-ref
  "[[wait-for]] for any watchable reference. Rereads it after each change, so it may miss a short-lived value."
  [ref pred timeout-ms default]
  (let [deadline-ns (+ (System/nanoTime) (.toNanos TimeUnit/MILLISECONDS (long timeout-ms)))
        changed     (Semaphore. 0)]
    (add-watch ref changed (fn [_ _ _ _] (.release changed)))
    (try
      (loop []
        (let [value @ref]
          (cond
            (pred value)
            value

            (changed? ref changed deadline-ns)
            (recur)

            :else
            default)))
      (finally
        (remove-watch ref changed)))))

(defn wait-for
  "Blocks until the value of the handle `h` satisfies `pred` and returns it, or `default` after `timeout-ms`. Throws
  ex-info `:raft/shutdown`."
  [h load-ms pred timeout-ms default]
  (let [deadline-ns (+ (System/nanoTime) (.toNanos TimeUnit/MILLISECONDS (long timeout-ms)))
        {:keys [cache source], o :observer, :as pin} (handle/pin! h (Thread/currentThread) (fn [_]) load-ms)]
    (try
      (loop [state (observer/seen o)]
        (if state
          (let [value (cache/value state)]
            (if (pred value)
              value
              (recur (next-state! cache source o deadline-ns))))
          default))
      (finally
        (handle/release! pin)))))
