(ns quorate.impl.data.lagging
  "With `:catch-up :before-read`, a lock or job does not wait for a structure that cannot catch up. Reads of that
  structure wait instead, for a barrier that began after the handover. Each has its own, so that a transaction that is
  stuck on one structure does not hold up the others.

  A lagging source has the future that the `:next` barrier completes, if one is needed, and the `:last` such future,
  which readers wait for. It is `:failing?` until a barrier passes. Changes require the cache's monitor."
  (:require [quorate.impl.codec.errors :as errors]
            [quorate.impl.data.cache :as cache]
            [quorate.impl.data.subscription :as subscription]
            [quorate.impl.futures :as futures]
            [quorate.impl.node :as node]
            [quorate.impl.node.partitions :as partitions]
            [quorate.impl.threads.background :as background])
  (:import (clojure.lang Volatile)
           (java.util.concurrent CompletableFuture TimeUnit TimeoutException)
           (quorate.impl Answer)
           (quorate.impl.data.cache Cache)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const retry-ms "The pause after a barrier has failed." 200)

(defn- lags [^Cache cache]
  (.deref ^Volatile (.-lagging cache)))

(defn- change! [^Cache cache f & args]
  (vreset! (.-lagging cache) (apply f (lags cache) args)))

(defn sources
  "The sources whose cached state must not be read yet."
  [cache]
  (keys (lags cache)))

(declare probe!)

(defn- finish!
  "Releases the readers that wait for `covered`, and continues if a later handover needs another barrier."
  [cache source ^CompletableFuture covered]
  (let [again? (locking cache
                 (if (:next (get (lags cache) source))
                   (change! cache assoc-in [source :failing?] false)
                   (do (change! cache dissoc source) false)))]
    (.complete covered nil)
    (when again?
      (probe! cache source nil))))

(defn- probe!
  "Sends a barrier for `source`. `earlier` is the future of a failed one, or nil."
  [^Cache cache source earlier]
  (let [rt      (.-rt cache)
        routes  (partitions/routes rt)
        later   (locking cache
                  (let [later (:next (get (lags cache) source))]
                    (change! cache assoc-in [source :next] nil)
                    later))
        covered (or later earlier)]
    (when (and later earlier)
      (futures/relay! later earlier))
    (if (or (node/closed? rt) (cache/evicted? source))
      (finish! cache source covered)
      (-> (futures/attempt #(node/immediate-barrier! rt nil (subscription/scope cache [source])))
          (futures/then-compose (fn [_] (cache/ready source)))
          (futures/on-complete! (fn [_ failure]
                                  (if (or failure (not (identical? routes (partitions/routes rt))))
                                    (background/later! rt retry-ms #(probe! cache source covered))
                                    (finish! cache source covered))))))))

(defn defer!
  "Makes reads of `sources` wait until they reflect everything that was committed before this call."
  [cache sources]
  (doseq [source sources]
    (let [probing? (locking cache
                     (let [lag   (get (lags cache) source)
                           later (or (:next lag) (Answer.))]
                       (change! cache assoc source {:next later, :last later, :failing? true})
                       (some? lag)))]
      (when-not probing?
        (probe! cache source nil)))))

(defn failing?
  "True if `source` was deferred, and no barrier for it has passed since."
  [cache source]
  (:failing? (get (lags cache) source)))

(defn await!
  "Waits while `source` lags, and returns true if it did. Throws ex-info `:raft/unavailable`."
  [cache source timeout-ms]
  (when-let [{:keys [^CompletableFuture last]} (get (lags cache) source)]
    (try
      (.get last (long timeout-ms) TimeUnit/MILLISECONDS)
      true
      (catch TimeoutException _
        (let [number (cache/owner cache source)]
          (throw (errors/error :raft/unavailable
                               (str "This structure may lack writes that preceded a lock, job or log entry, and cannot "
                                    "catch up with partition " number ". See :problem in the status.")
                               {:partition number})))))))
