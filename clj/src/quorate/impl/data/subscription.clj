(ns quorate.impl.data.subscription
  "Brings the data of the store into the picture, and keeps it up to date.

  To load a structure, its watch begins first; then its entries are read, on this node and page by page; then the node catches up with the
  cluster. The events that came meanwhile are newer than the pages, or as old. The same happens when the engine has dropped events of the
  watch; until then the structure keeps its former state."
  (:require [clojure.tools.logging :as log]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.kv-op :as kv-op]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.data.cache :as cache]
            [quorate.impl.data.encoded :as encoded]
            [quorate.impl.data.view :as view]
            [quorate.impl.node :as node]
            [quorate.impl.node.kv-watches :as kv-watches]
            [quorate.impl.node.partitions :as partitions]
            [quorate.impl.threads.pending :as pending]
            [quorate.impl.threads.runner :as runner]
            [quorate.impl.threads.task-queues :as task-queues])
  (:import (clojure.lang IEditableCollection Volatile)
           (java.nio ByteBuffer)
           (java.util.concurrent CompletableFuture ExecutionException TimeUnit TimeoutException)
           (java.util.function BiConsumer)
           (quorate.impl Answer)
           (quorate.impl.data Cell)
           (quorate.impl.data.cache Event Picture Source State)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const retry-ms "Pause after a failed attempt to load a structure again." 500)
(def ^:private ^:const page-entries "Entries that one read asks for (SCAN_ENTRIES_MAX in limits.rs)." 4096)

;; ------------------------------------------------------------------------------------------------------- loading

(defn- ask! ^Answer [^Picture p request timeout-ms decode]
  (node/request! (.-rt p) wire/read-kind :load request timeout-ms decode))

(defn- page!
  "The next entries after `last-key`, as the engine sends them, and the key after which there are more."
  [p view last-key timeout-ms]
  (let [opts    (cond-> {:limit page-entries} last-key (assoc :after last-key))
        request (kv-op/scan-request encoded/coder (:local wire/consistencies) (view/place view) opts)]
    (ask! p request timeout-ms (fn [payload] {:payload payload, :next (kv-op/next-after payload)}))))

(defn- pages!
  "The entries of the structure, page by page. The engine reads the next one while this one is decoded."
  [p view timeout-ms]
  (iteration (fn [answer]
               (let [{:keys [next] :as page} @answer]
                 (cond-> page next (assoc :ahead (page! p view next timeout-ms)))))
             :vf :payload
             :kf :ahead
             :initk (page! p view nil timeout-ms)))

(defn- with-page
  "`cells`, which may be transient, with those in `payload`."
  [^Picture p view put cells payload]
  (kv-op/reduce-scanned (fn [cells k revision value]
                          (let [entry (view/entry-name view k)]
                            (if (identical? view/no-entry entry)
                              cells
                              (put cells entry (Cell. (long revision) value (.-decode p))))))
                        cells payload))

(defn- all-cells! [p view timeout-ms]
  (let [none  (view/no-cells view)
        pages (pages! p view timeout-ms)]
    (if (instance? IEditableCollection none)
      (persistent! (reduce (partial with-page p view assoc!) (transient none) pages))
      (reduce (partial with-page p view assoc) none pages))))

(defn- cells!
  "The entries of a structure as this node has them."
  [^Picture p view timeout-ms]
  (if (view/prefix? view)
    (all-cells! p view timeout-ms)
    (let [request (kv-op/get-request encoded/coder (:local wire/consistencies) (view/place view))
          found   @(ask! p request timeout-ms (fn [payload] (kv-op/get-answer encoded/coder payload)))]
      (cond-> (view/no-cells view)
        found (assoc view/only (Cell. (long (:mod-revision found)) (:value found) (.-decode p)))))))

(defn barrier!
  "A CompletableFuture of the present revision of the partition of `source`, whose changes up to it have arrived then."
  ^Answer [^Picture p ^Source source timeout-ms]
  (node/barrier! (.-rt p) {:timeout-ms timeout-ms} (view/place (.-view source))))

(defn- load!
  "Reads `source` anew. Throws what the reads throw, such as ex-info `:raft/unavailable`."
  [^Picture p ^Source source timeout-ms]
  (let [begun    (cache/ready source)
        cells    (cells! p (.-view source) timeout-ms)
        revision @(barrier! p source timeout-ms)]
    (if (cache/loaded! p source begun cells revision)
      (.complete begun true)
      ;; Events were lost meanwhile.
      (recur p source timeout-ms))))

(defn- load-again!
  "Loads `source` until that succeeds or the node is closed."
  [^Picture p source]
  (let [{:keys [pool] :as rt} (.-rt p)]
    (when-not (node/closed? rt)
      (try
        (load! p source (node/timeout-of rt nil))
        (catch Exception e
          (log/debug e "Loading a structure failed; trying again.")
          (Thread/sleep (long retry-ms))
          ;; Another task, so that a pool that stops need not wait.
          (task-queues/offer! (task-queues/lane pool) (fn [] (load-again! p source))))))))

(defn- linked!
  "Completes `former` like `later`."
  [^CompletableFuture former ^CompletableFuture later]
  (.whenComplete later (reify BiConsumer
                         (accept [_ _ failure]
                           (if failure
                             (.completeExceptionally former failure)
                             (.complete former true))))))

(defn- end-loading!
  "The node is closed, so no load of `source` will end: lets those go on who wait for one. Their next request fails."
  [source]
  (.complete (cache/ready source) true))

(defn- lost!
  "The engine has dropped events of `source`: it must be loaded again."
  [^Picture p ^Source source]
  (locking p
    (let [loading? (some? (.deref ^Volatile (.-loading source)))
          former   (cache/ready source)]
      (cache/begin-loading! source)
      (if loading?
        ;; The load in progress notices that it must begin anew.
        (linked! former (cache/ready source))
        (task-queues/offer! (task-queues/lane (:pool (.-rt p))) (fn [] (load-again! p source))))))
  (when (node/closed? (.-rt p))
    (end-loading! source)))

(defn catch-up!
  "Loads `source` again if it may lack changes up to `revision`, and waits for that."
  [^Picture p source revision]
  (when (< (.-changed ^State (cache/state source)) (long revision))
    (lost! p source)
    (.join (cache/ready source))))

;; -------------------------------------------------------------------------------------------------------- events

(defn- arrived! [^Picture p ^Source source ^ByteBuffer in revision put?]
  (let [entry (view/entry-name (.-view source) (wire/take-blob in))]
    (when-not (= view/no-entry entry)
      (let [cell (when put?
                   (.getLong in)
                   (Cell. (long revision) (wire/take-blob in) (.-decode p)))]
        (cache/arrived! p (Event. source entry cell revision))))))

(defn- event!
  "An event of the watch of `source`, on the events thread, which must not end here. The layout is that of [[kv-op/event]]."
  [p source ^bytes event]
  (runner/guarded "An event of a watch could not be read."
    (let [in       (wire/buffer event)
          kind     (long (.get in))
          revision (.getLong in)]
      (case kind
        1 (arrived! p source in revision true)
        2 (arrived! p source in revision false)
        3 (lost! p source)
        4 (cache/complete! p source)
        nil))))

(defn- watch!
  "Begins the watch of `source`; returns its number."
  [^Picture p ^Source source]
  (let [view (.-view source)
        {:keys [kv-watches pending] :as rt} (.-rt p)
        request (kv-op/watch-request encoded/coder 0 (view/prefix? view) true (view/place view))]
    (pending/shared pending
                    (fn []
                      (let [watch (.getLong (wire/buffer (node/control rt wire/op-watch request)))]
                        (swap! kv-watches assoc watch (fn [event] (event! p source event)))
                        watch)))))

;; ------------------------------------------------------------------------------------------------------- opening

(defn- follow!
  "Watches and loads a new source. If that fails, nothing is left of it."
  [^Picture p source timeout-ms]
  (let [watch (watch! p source)]
    (try
      (load! p source timeout-ms)
      (swap! (:at-close (.-rt p)) conj (fn [] (end-loading! source)))
      (catch Throwable t
        (kv-watches/unwatch! (.-rt p) watch)
        (throw t)))))

(defn- not-loaded []
  (errors/error :raft/unavailable "The data could not be loaded in time; nothing was done. Try again."))

(defn- await! [^CompletableFuture ready timeout-ms]
  (try
    (.get ready (long timeout-ms) TimeUnit/MILLISECONDS)
    (catch ExecutionException e
      (throw (ex-cause e)))
    (catch TimeoutException _
      (throw (not-loaded)))))

(defn open!
  "The source for the structure `[kind k form]`, see [[view/view]], with the state that the cluster had when this was called, or a newer one.
  `line` is a new line, see quorate.impl.data.pipeline. Throws ex-info `:raft/unavailable` without a quorum, `:raft/cross-partition`, and like [[view/view]]."
  [^Picture p kind k form line timeout-ms]
  (let [view (view/view kind k form)
        _    (when (view/prefix? view) (partitions/check-whole (.-rt p) (view/place view)))
        what [kind (vec (view/place view)) form]
        [source new?] (cache/source! p what view line)
        ready (cache/ready source)]
    (if new?
      (try
        (follow! p source timeout-ms)
        (catch Throwable t
          (cache/forget! p what)
          ;; Other threads may wait for the same source, and were not interrupted.
          (.completeExceptionally (cache/ready source) (if (instance? InterruptedException t) (not-loaded) t))
          (throw t)))
      (await! ready timeout-ms))
    source))
