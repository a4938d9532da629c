(ns quorate.impl.data.subscription
  "Loads structures into the local cache and keeps them up to date.

  A load registers a watch, scans the local replica page by page, and then passes a read barrier. Events received in
  the meantime are merged in by revision. If the engine drops watch events, or the heap has no room for one, the
  structure is reloaded, and serves its previous state to `deref` until that finishes."
  (:require [quorate.impl.codec.abi :as abi]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.kv-read :as read]
            [quorate.impl.codec.kv-watch :as watch]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.data.cache :as cache]
            [quorate.impl.data.encoded :as encoded]
            [quorate.impl.data.view :as view]
            [quorate.impl.failures :as failures]
            [quorate.impl.futures :as futures]
            [quorate.impl.kv.barriers :as barriers]
            [quorate.impl.kv.watches :as kv-watches]
            [quorate.impl.node :as node]
            [quorate.impl.threads.background :as background]
            [quorate.impl.threads.task-queues :as task-queues])
  (:import (clojure.lang IEditableCollection Volatile)
           (java.nio ByteBuffer)
           (java.util.concurrent ExecutionException TimeUnit TimeoutException)
           (quorate.impl Answer)
           (quorate.impl.data Cell)
           (quorate.impl.data.cache Event Cache Source State)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const retry-ms "Delay before retrying a failed reload." 500)

;; ------------------------------------------------------------------------------------------------------- loading

(defn- read! ^Answer [^Cache cache request timeout-ms decode]
  (node/request! (.-rt cache) abi/kind-read :load request timeout-ms decode))

(defn- page!
  "Requests the page after `last-key`. Returns a future of its raw payload and the continuation key."
  [cache view last-key timeout-ms]
  (let [opts    (cond-> {:limit abi/scan-entries-max} last-key (assoc :after last-key))
        request (read/scan-request encoded/coder (:local wire/consistencies) (view/location view) opts)]
    (read! cache request timeout-ms (fn [payload] {:payload payload, :next (read/next-after payload)}))))

(defn- pages!
  "The structure's pages. Each is prefetched while the previous one is decoded."
  [cache view timeout-ms]
  (iteration (fn [answer]
               (let [{:keys [next] :as page} @answer]
                 (cond-> page next (assoc :ahead (page! cache view next timeout-ms)))))
             :vf :payload
             :kf :ahead
             :initk (page! cache view nil timeout-ms)))

(defn- with-page
  "Adds the entries in `payload` to `cells`, which may be transient."
  [decode view put cells payload]
  (read/reduce-scanned (fn [cells k revision value]
                          (let [entry (view/entry-name view k)]
                            (if (identical? view/no-entry entry)
                              cells
                              (put cells entry (Cell. (long revision) k entry value decode)))))
                        cells payload))

(defn- all-cells! [cache view decode timeout-ms]
  (let [none  (view/no-cells view)
        pages (pages! cache view timeout-ms)]
    (if (instance? IEditableCollection none)
      (persistent! (reduce (partial with-page decode view assoc!) (transient none) pages))
      (reduce (partial with-page decode view assoc) none pages))))

(defn- cells!
  "Reads a structure's entries from the local replica."
  [cache view decode timeout-ms]
  (if (view/prefix? view)
    (all-cells! cache view decode timeout-ms)
    (let [request (read/get-request encoded/coder (:local wire/consistencies) (view/location view))
          found   @(read! cache request timeout-ms (fn [payload] (read/get-answer encoded/coder payload)))]
      (cond-> (view/no-cells view)
        found (assoc view/only
                     (Cell. (long (:mod-revision found)) (view/location view) view/only (:value found) decode))))))

(defn scope
  "The key of a read barrier for `sources`, which are in one partition. It ignores transactions on other keys."
  ^bytes [^Cache cache sources]
  (let [location (fn [^Source source] (view/location (.-view source)))]
    (barriers/scoped (.-rt cache) (location (first sources)) (map location sources))))

(defn shared-barrier!
  "A read barrier for `sources`, which are in one partition. Returns a CompletableFuture of its current revision,
  completed once all events up to that revision have arrived."
  ^Answer [^Cache cache sources timeout-ms]
  (node/barrier! (.-rt cache) {:timeout-ms timeout-ms} (scope cache sources)))

(defn barrier!
  "A [[shared-barrier!]] for `source` alone."
  ^Answer [cache source timeout-ms]
  (shared-barrier! cache [source] timeout-ms))

(defn not-loaded []
  (errors/error :raft/unavailable
                (str "The data could not be loaded, or reloaded after a gap in its changes, in time; nothing was done. "
                     "Try again, or raise :timeout-ms if the structure is large.")))

(defn- revision-request
  "A local read that returns no value and needs no right, in the partition of the encoded key `k`."
  [rt k]
  (if-let [me (or @(:identity rt) (node/ask-identity! rt))]
    (read/session-request (:local wire/consistencies) k me)
    ;; The node has yet to find its cluster.
    (read/total-request encoded/coder (:local wire/consistencies) k)))

(defn local-barrier!
  "A future that completes once the events of everything readable in the local replica, or a client's gateway, have
  arrived. Its value is their revision. Reads can be ahead of events while a batch is being applied. It does not
  wait for the callbacks thread, and may complete on the events thread."
  ^Answer [^Cache cache ^Source source timeout-ms]
  (let [rt       (.-rt cache)
        k        (view/location (.-view source))
        readable (node/immediate-read! rt abi/kind-read (revision-request rt k) timeout-ms)
        opts     {:timeout-ms timeout-ms, :consistency :local}
        out      (Answer.)]
    (letfn [(poll! [waited-ms]
              (futures/on-complete!
               (futures/attempt #(futures/all [readable (node/immediate-barrier! rt opts (scope cache [source]))]))
               (fn [[readable applied] failure]
                 (cond
                   failure                                (.completeExceptionally out failure)
                   (<= (long readable) (long applied))    (.complete out applied)
                   (< (long timeout-ms) (long waited-ms)) (.completeExceptionally out (not-loaded))
                   :else                                  (background/later! rt 1 #(poll! (inc (long waited-ms))))))))]
      (poll! 0))
    out))

(defn load!
  "Loads `source`, without a quorum if `local?`. Propagates read errors such as `:raft/unavailable`."
  [^Cache cache ^Source source timeout-ms local?]
  (let [begun    (cache/ready source)
        cells    (cells! cache (.-view source) (.-decode source) timeout-ms)
        revision @((if local? local-barrier! barrier!) cache source timeout-ms)]
    (if (or (cache/loaded! cache source begun cells revision) (cache/evicted? source))
      (.complete begun true)
      ;; Events were dropped during the load.
      (recur cache source timeout-ms local?))))

(declare reload!)

(defn- schedule-reload! [^Cache cache source]
  (failures/patiently #(task-queues/offer! (task-queues/lane (:pool (.-rt cache))) (fn [] (reload! cache source)))))

(defn- reload!
  "Reloads `source`, retrying until it succeeds, the source is evicted or the node is closed."
  [^Cache cache source]
  (let [rt (.-rt cache)]
    (when-not (or (node/closed? rt) (cache/evicted? source))
      (try
        (load! cache source (node/timeout-of rt nil) false)
        (catch Throwable t
          (failures/log! "quorate.impl.data.subscription" :debug t "Loading a structure failed; trying again.")
          (Thread/sleep (long retry-ms))
          ;; Retry as a new task, so that the pool can shut down promptly.
          (schedule-reload! cache source))))))

(defn end-loading!
  "Releases threads waiting for a load that will never finish, because the node is closed or `source` evicted."
  [source]
  (.complete (cache/ready source) true))

(defn- invalidate!
  "Schedules a reload of `source` after the engine has dropped events."
  [^Cache cache ^Source source]
  (locking cache
    (let [loading? (some? (.deref ^Volatile (.-loading source)))
          former   (cache/ready source)]
      (cache/begin-loading! cache source)
      (if loading?
        ;; The load in progress will notice and start over.
        (futures/relay! (cache/ready source) former)
        (schedule-reload! cache source))))
  (when (or (node/closed? (.-rt cache)) (cache/evicted? source))
    (end-loading! source)))

(defn catch-up!
  "Reloads `source`, blocking, if it may be missing changes up to `revision`."
  [^Cache cache source revision]
  (when (< (.-changed ^State (cache/state source)) (long revision))
    (invalidate! cache source)
    (.join (cache/ready source))))

;; -------------------------------------------------------------------------------------------------------- events

(defn- origin
  "The partition that an event came from, which follows its fields unless it is the root group."
  ^long [^ByteBuffer in]
  (if (.hasRemaining in) (long (.getShort in)) 0))

(defn- arrived! [^Cache cache ^Source source ^ByteBuffer in revision put?]
  (let [k     (wire/take-blob in)
        entry (view/entry-name (.-view source) k)]
    (when-not (= view/no-entry entry)
      (let [cell (when put?
                   (.getLong in)
                   (Cell. (long revision) k entry (wire/take-blob in) (.-decode source)))]
        (cache/arrived! cache (origin in) (Event. source entry cell revision (cache/ready source)))))))

(defn- gap!
  "Handles dropped events. A gap that is still `open?` ends with another event, and no load can finish before that."
  [cache ^Source source open?]
  (locking cache
    (vreset! (.-dropping source) open?)
    (invalidate! cache source)))

(defn- event!
  "Handles a watch event, laid out as in [[kv-watch/event]]."
  [cache source published ^bytes event]
  (let [in       (wire/buffer event)
        kind     (long (.get in))
        revision (.getLong in)]
    (case kind
      1 (arrived! cache source in revision true)
      2 (arrived! cache source in revision false)
      3 (gap! cache source false)
      4 (do (cache/complete! cache (origin in)) (published))
      5 (gap! cache source true)
      nil)))

(defn- register! [rt request f]
  (kv-watches/register! rt request (constantly f)))

(defn watch!
  "Watches the encoded key or prefix `k` and returns the watch's id. `f` gets each raw event on the events thread. If
  it throws for a put or a delete, it gets a gap instead."
  [rt k prefix? progress? f]
  (register! rt (watch/watch-request encoded/coder 0 prefix? progress? k) f))

(defn watch-keys!
  "Like [[watch!]] on `prefix`, for an `f` that ignores values. They are not sent."
  [rt prefix f]
  (register! rt (watch/watch-request encoded/coder 0 true false false prefix) f))

(defn unwatch!
  "Ends `watch`, which may be nil or belong to a closed node."
  [rt watch]
  (try
    (some->> watch (kv-watches/unwatch! rt))
    (catch clojure.lang.ExceptionInfo e
      (when-not (errors/closed? e)
        (throw e)))))

;; ------------------------------------------------------------------------------------------------------- opening

(defn follow!
  "Registers the watch for `source` and returns its id. Calls `published` on the events thread after each batch."
  [^Cache cache ^Source source published]
  (let [view (.-view source)]
    (watch! (.-rt cache) (view/location view) (view/prefix? view) true #(event! cache source published %))))

(defn fail-loading!
  "Passes the `failure` of the first load to the threads that wait for `source`, but not the loader's interrupt."
  [source failure]
  (.completeExceptionally (cache/ready source) (if (instance? InterruptedException failure) (not-loaded) failure)))

(defn await!
  "Waits while another thread loads `source`. Throws its failure, or ex-info `:raft/unavailable`."
  [source timeout-ms]
  (try
    (.get (cache/ready source) (long timeout-ms) TimeUnit/MILLISECONDS)
    (catch ExecutionException e
      (throw (ex-cause e)))
    (catch TimeoutException _
      (throw (not-loaded)))))
