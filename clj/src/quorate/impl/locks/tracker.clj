(ns quorate.impl.locks.tracker
  "Keeps a node's wait queues up to date. All locks share one watch and one timer, so that acquiring a lock takes one
  write and no read. Both end when the node stops using locks.

  A client tracks each lock separately unless it uses many: its token may cover only some locks, and a thousand clients
  should not all receive each other's events.

  Events are applied on the thread that polls the engine, where no user code can delay them."
  (:require [clojure.tools.logging :as log]
            [quorate.impl.codec.abi :as abi]
            [quorate.impl.codec.kv-watch :as watch]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.locks.entries :as entries]
            [quorate.impl.locks.lease :as lease]
            [quorate.impl.locks.wait-queue :as wait-queue]
            [quorate.impl.node :as node]
            [quorate.impl.node.kv-watches :as kv-watches]
            [quorate.impl.reloadable :refer [defrecord-once]]
            [quorate.impl.threads.background :as background]
            [quorate.impl.threads.pending :as pending]
            [quorate.impl.threads.runner :as runner])
  (:import (java.util Map UUID)
           (java.util.concurrent CompletableFuture ConcurrentHashMap)
           (java.util.concurrent.atomic AtomicLong)
           (java.util.function BiConsumer)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:const tick-ms "How often the functions given to [[poll!]] are called." 500)

(def ^:private ^:const linger-ticks "How long an unused tracker is kept." 4)
(def ^:private ^:const retry-ms "Delay before retrying a failed scan." 200)
(def ^:private ^:const page-ms "Timeout for reading one page." 10000)

(def ^:private ^:const separate-max "A client with more locks than this tracks all of them." 64)
(def ^:private all-locks "The scope of the shared tracker. Other scopes are lock ids." :tracker)

;; The monitor of `queues` also guards two volatiles: `scan` identifies the current scan, and `idle` counts the ticks
;; since the last use, or is nil once the tracker has ended.
(defrecord-once Tracker [rt scope queues polled monitored scan idle id-high id-low])

(defn- prefix [{:keys [scope]}]
  (if (= all-locks scope) entries/root (entries/prefix scope)))

(defn next-uuid
  "A unique id for a key. Counts up from a random UUID, because SecureRandom is slow and serializes its callers."
  [tracker]
  (UUID. (long (:id-high tracker)) (.incrementAndGet ^AtomicLong (:id-low tracker))))

(defn change!
  "Calls `f` with the wait queues, then notifies the affected claims. Notices from different threads may be reordered."
  [tracker f]
  (let [queues (:queues tracker)]
    (run! (fn [[notify what]] (runner/guarded "Failed to notify a lock's waiter." (notify what)))
          (locking queues
            (f queues)
            (wait-queue/take-notices! queues)))))

;; ------------------------------------------------------------------------------------------------------ loading

(declare load!)

(defn- load-page! [{:keys [rt scan] :as tracker} this-scan after]
  (let [current? (fn [] (and (identical? this-scan @scan) (not (node/closed? rt))))
        failed!  (fn [failure]
                   (log/debug failure "Failed to read the locks' wait queues; retrying.")
                   (background/later! rt retry-ms (fn [] (when (current?) (load! tracker)))))
        loaded!  (fn [page]
                   (let [page (update page :entries #(into [] (keep entries/entry) %))]
                     (change! tracker #(when (current?) (wait-queue/page! % (nil? after) page)))
                     (when (and (:more? page) (current?))
                       (load-page! tracker this-scan (:next page)))))
        opts     (cond-> {:consistency :local, :timeout-ms page-ms} after (assoc :after after))]
    (try
      (.whenComplete ^CompletableFuture (entries/scan rt (prefix tracker) opts)
                     (reify BiConsumer
                       (accept [_ page failure] (if failure (failed! failure) (loaded! page)))))
      (catch clojure.lang.ExceptionInfo e
        (failed! e)))))

(defn- load! [tracker]
  (let [this-scan (Object.)]
    (change! tracker (fn [queues]
                       (vreset! (:scan tracker) this-scan)
                       (wait-queue/begin-load! queues)))
    (load-page! tracker this-scan nil)))

(defn- event! [tracker event]
  (case (:type event)
    :put       (when-let [entry (entries/entry event)]
                 (change! tracker #(wait-queue/put! % entry)))
    :delete    (when-let [id (entries/key-id (:key event))]
                 (change! tracker #(wait-queue/delete! % id)))
    :compacted (load! tracker)
    nil))

(defn- watch! [{:keys [rt] :as tracker}]
  (let [request (watch/watch-request entries/encoded 0 true false (prefix tracker))]
    (pending/shared (:pending rt)
                    (fn []
                      (let [watch (.getLong (wire/buffer (node/control rt abi/op-watch request)))]
                        (swap! (:kv-watches rt) assoc watch #(event! tracker (watch/event entries/encoded %)))
                        watch)))))

;; ---------------------------------------------------------------------------------------------------- lifecycle

(defn- end-if-idle!
  "Returns true if the tracker has ended. Queues of more than a page are kept, since reloading them would be slow."
  [{:keys [rt scope queues ^Map polled scan idle]}]
  (locking queues
    (let [keep? (or (not (.isEmpty polled)) (wait-queue/in-use? queues) (< entries/page-size (wait-queue/size queues)))]
      (when (<= linger-ticks (long (vreset! idle (if keep? 0 (inc (long @idle))))))
        (vreset! idle nil)
        (vreset! scan nil)
        (swap! (:wait-queues rt) dissoc scope)
        true))))

(defn- tick-later! [{:keys [rt scope ^Map polled ^Map monitored] :as tracker} watch]
  (background/later! rt tick-ms
                     (fn []
                       ;; Read first, so that every function is called at least once after the node has closed.
                       (let [closed? (node/closed? rt)
                             alive?  (lease/checker rt)]
                         (run! (fn [f] (runner/guarded "Failed to check a lock." (f))) (.values polled))
                         (run! (fn [f] (runner/guarded "Failed to check a lock." (f alive?))) (.values monitored))
                         (cond
                           closed?                (swap! (:wait-queues rt) dissoc scope)
                           (end-if-idle! tracker) (kv-watches/unwatch! rt watch)
                           :else                  (tick-later! tracker watch))))))

(defn- start! [rt scope]
  (let [seed    (UUID/randomUUID)
        tracker (->Tracker rt scope (wait-queue/queues) (ConcurrentHashMap.) (ConcurrentHashMap.) (volatile! nil)
                           (volatile! 0) (.getMostSignificantBits seed) (AtomicLong. (.getLeastSignificantBits seed)))
        watch   (watch! tracker)]
    (load! tracker)
    (swap! (:wait-queues rt) assoc scope tracker)
    (tick-later! tracker watch)
    tracker))

(defn poll!
  "Calls `f`, which must not block, at every tick and when the node closes, until [[unpoll!]] of `k`. The caller must
  check afterwards that the node is still open."
  [tracker k f]
  (.put ^Map (:polled tracker) k f))

(defn unpoll! [tracker k]
  (.remove ^Map (:polled tracker) k))

(defn monitor!
  "Like [[poll!]], for the holder of the key `id`. `f` receives a [[lease/checker]] that all holders share."
  [tracker id f]
  (.put ^Map (:monitored tracker) id f))

(defn unmonitor! [tracker id]
  (.remove ^Map (:monitored tracker) id))

(defn- running! [{:keys [wait-queues] :as rt} scope]
  (or (get @wait-queues scope)
      (locking wait-queues (or (get @wait-queues scope) (start! rt scope)))))

(defn- tracker-for! [{:keys [wait-queues client?] :as rt} lock-id]
  (or (get @wait-queues all-locks)
      (get @wait-queues lock-id)
      (when (or (not client?) (<= separate-max (count @wait-queues)))
        (try
          (running! rt all-locks)
          (catch clojure.lang.ExceptionInfo e
            (when-not (= :raft/denied (:error (ex-data e)))
              (throw e)))))
      (running! rt lock-id)))

(defn- retain-with! [find! rt lock-id k]
  (when (node/closed? rt)
    (throw (node/closed-error rt)))
  (let [tracker (find! rt lock-id)
        queues  (:queues tracker)]
    (or (locking queues
          (when @(:idle tracker)
            (vreset! (:idle tracker) 0)
            (poll! tracker k (fn []))
            tracker))
        (recur find! rt lock-id k))))

(defn retain!
  "Returns a tracker of the lock `lock-id`, which lasts at least until [[unpoll!]] of `k`, and then as long as it has
  claims or watchers. Throws ex-info `:raft/shutdown`, `:raft/denied`, or `:raft/overloaded` for too many watches."
  [rt lock-id k]
  (retain-with! tracker-for! rt lock-id k))

(defn observe!
  "[[retain!]] for a caller that only reads. In a client's shared tracker, a lock that it may not read would look free."
  [rt lock-id k]
  (retain-with! (if (:client? rt) running! tracker-for!) rt lock-id k))
