(ns quorate.impl.node.queries
  "Runs the user's `:query` on a reducer's state, for this node's program and for clients. Neither the log nor the apply
  thread is involved: the barrier is the engine's, and the state is a value.

  A state that is changed in place is no value. A query's outcome therefore counts only if no entry began meanwhile, or
  if the state has no mutable part; otherwise the query runs again."
  (:require [quorate.impl.codec :as codec]
            [quorate.impl.codec.abi :as abi]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.reader :as reader]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.futures :as futures]
            [quorate.impl.machine :as machine]
            [quorate.impl.machine.results :as results]
            [quorate.impl.node :as node]
            [quorate.impl.node.loading :as loading]
            [quorate.impl.node.query-results :as query-results]
            [quorate.impl.per-node :refer [defstate]]
            [quorate.impl.threads.background :as background]
            [quorate.impl.threads.runner :as runner])
  (:import (clojure.lang ExceptionInfo)
           (java.nio ByteBuffer)
           (java.util.concurrent.atomic AtomicLong)
           (java.util.concurrent.locks LockSupport)
           (quorate.impl Answer Mutability StateCopy StateView)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const waiting-bytes-max "The memory of the queries that wait for their thread." (* 64 1024 1024))
(def ^:private ^:const overhead-bytes "What a waiting query costs besides its text." 1024)
(def ^:private ^:const retry-ns "The pause before a query that overlapped an entry runs again." 100000)
(def ^:private ^:const retrying-ns-max "For how long it does, unless that is over half of its time." 1000000000)
(def ^:private ran "Begins the error for a result that cannot reach its client." "The query ran, but ")

(defstate ^:private queries
  "The `:thread`, a delay, is a relay, so that a slow query holds up the others only for a moment. `:confirmed` is the
  index of the last snapshot whose version is known. `:problems` counts those since the server was last seen in
  service."
  [{:keys [config handle name]}]
  (let [batch (query-results/batch handle)]
    {:thread     (delay (runner/relay (str "quorate-queries-" name) Integer/MAX_VALUE
                                      (fn [_] (query-results/flush! batch))))
     :batch      batch
     :waiting    (AtomicLong.)
     :confirmed  (AtomicLong. -1)
     :problems   (AtomicLong.)
     :mutability (Mutability.)
     :types      (update (codec/machine-types config) :tags reader/without-classes)}))

(defn stop!
  "Ends the query thread of `rt`, if it has one, and waits up to `ms` for that."
  [rt ms]
  (let [{:keys [thread]} (queries rt)]
    (when (realized? thread)
      (runner/stop! @thread ms))))

;; ------------------------------------------------------------------------------------------------------- running

(defn- deadline-after ^long [^long ms]
  (+ (System/nanoTime) (* 1000000 (min ms abi/timeout-ms-max))))

(defn- ns-until ^long [^long deadline]
  (- deadline (System/nanoTime)))

(defn- shutdown [rt]
  (node/closed-error rt (errors/error :raft/shutdown "The node is closed.")))

(defn problem!
  "Makes queries look at the status until that shows the server in service."
  [rt]
  (.incrementAndGet ^AtomicLong (:problems (queries rt))))

(defn- check-in-service
  "A server that has merely stopped applying still allows local reads of its last state, but no queries."
  [rt]
  (let [^AtomicLong problems (:problems (queries rt))
        seen                 (.get problems)]
    (when (pos? seen)
      (if-let [cause (:out-of-service (node/status rt))]
        (throw (errors/error :raft/unavailable cause))
        (.compareAndSet problems seen 0)))))

(defn- view-of
  "The current state. Throws like a local read, and while the server is out of service."
  ^StateView [{:keys [config] :as rt} deadline]
  (check-in-service rt)
  (let [view                  (loading/view rt)
        ^AtomicLong confirmed (:confirmed (queries rt))]
    ;; During an upgrade, a snapshot's version may still be on its way. A barrier waits for it.
    (if (and (.-loaded view)
             (< (.-version view) (long (:machine-version config 0)))
             (not= (.-index view) (.get confirmed)))
      (do @(node/immediate-barrier! rt {:timeout-ms (max 1 (quot (ns-until deadline) 1000000))} nil)
          (.set confirmed (.-index view))
          (recur rt deadline))
      view)))

(defn- attempt
  "`(finish result)`, or the ex-info for what either threw."
  [f ^StateView view query finish]
  (try
    (finish (f (.-state view) query {:index (.-index view), :machine-version (.-version view)}))
    (catch Throwable t
      (errors/error :raft/state-machine (str "The query failed: " (machine/said t)) {:index (.-index view)} t))))

(defn- overlapping [^Class mutable]
  (errors/error :raft/unavailable
                (str "The query kept overlapping with entries, which may change the state's " (.getTypeName mutable)
                     " in place. Make the state immutable, or submit this query as an entry.")
                {:class (.getTypeName mutable)}))

(defn- outcome
  "The [[attempt]] at `query` on a state that did not change under it. `finish` must detach the result from that state.
  Throws ex-info if this server cannot answer."
  [{:keys [config] :as rt} query finish ^long deadline]
  (let [^Mutability mutability (:mutability (queries rt))
        give-up                (+ (System/nanoTime) (min retrying-ns-max (quot (ns-until deadline) 2)))
        changing               (fn [^StateView view] (when-not (.isIntact view) (.find mutability (.-state view))))]
    (loop []
      (let [view    (view-of rt deadline)
            before  (changing view)
            result  (when-not before (attempt (:query config) view query finish))
            mutable (or before (changing view))]
        (cond
          (nil? mutable)            result
          (neg? (ns-until give-up)) (throw (overlapping mutable))
          :else                     (do (LockSupport/parkNanos retry-ns)
                                        (recur)))))))

(defn- check-query-fn [{:keys [config name]}]
  (when-not (:query config)
    (throw (errors/error :raft/invalid
                         (str "The server " name " has no :query function. Start it with a :reducer and :query"
                              " (fn [state query ctx] result); in Java, call query(..) on its builder.")))))

(defn- enqueue!
  "For each of `jobs`, calls `(reply! (run))` on the query thread, or `(reply! exception)`. Skips one whose `deadline`
  has passed, since its caller has been told. Throws ex-info `:raft/overloaded`, `:raft/shutdown`."
  [rt jobs]
  (let [{:keys [thread batch ^AtomicLong waiting]} (queries rt)
        total   (long (transduce (map :cost) + jobs))
        perform (fn [{:keys [cost deadline run reply!]}]
                  (.addAndGet waiting (- (long cost)))
                  (when (and (pos? (ns-until deadline)) (not (node/closed? rt)))
                    (reply! (try (run) (catch Throwable t t)))))]
    (when (node/closed? rt)
      (throw (shutdown rt)))
    (when (< waiting-bytes-max (.addAndGet waiting total))
      (.addAndGet waiting (- total))
      (throw (errors/error :raft/overloaded
                           (str "Too many queries are waiting on " (:name rt) ". Send fewer at a time, or make them"
                                " cheaper."))))
    (runner/offer-items! @thread (count jobs)
                         (fn [items]
                           (runner/each-item [i items] (runner/guarded "A query got no answer." (perform (nth jobs i))))
                           (query-results/flush! batch)))))

;; ------------------------------------------------------------------------------------------ for the node's program

(defn- detached
  "`result` with its sequences realized and its mutable parts copied, as far as that is possible."
  [result]
  (let [copy (StateCopy/of result)]
    (if (identical? StateCopy/IMPOSSIBLE copy) result copy)))

(defn- complete! [^Answer answer outcome]
  (if (machine/failure? outcome)
    (.completeExceptionally answer outcome)
    (.complete answer outcome)))

(defn- too-late [{:keys [name] :as rt}]
  (if (node/closed? rt)
    (shutdown rt)
    (errors/error :raft/unavailable
                  (str "The query did not finish in time on " (pr-str name) ". Allow more time, or make it cheaper."))))

(defn- run-here! [{:keys [callbacks] :as rt} query ^long deadline]
  (let [answer (node/answer rt)
        reply! (fn [outcome] (runner/offer-each! callbacks #(complete! answer %) [outcome]))]
    (enqueue! rt [{:cost overhead-bytes, :deadline deadline, :run #(outcome rt query detached deadline)
                   :reply! reply!}])
    (runner/cancel-with! answer (background/later! rt (max 0 (quot (ns-until deadline) 1000000))
                                                   #(complete! answer (too-late rt))))
    answer))

(defn- on-member! [rt query opts]
  (check-query-fn rt)
  (let [deadline (deadline-after (node/timeout-of rt opts))]
    (if (= :local (:consistency opts))
      (run-here! rt query deadline)
      (futures/then (node/barrier! rt opts) (fn [_] (run-here! rt query deadline))))))

(defn- on-gateway! [{:keys [types] :as rt} query opts]
  (let [body (-> (wire/sink) (wire/u8! (node/consistency-of opts)) (wire/raw! (codec/encode types query)) wire/built)]
    (node/request! rt abi/kind-read :query body (node/timeout-of rt opts)
                   (fn [payload]
                     (let [result (results/decode types payload ran)]
                       (if (machine/failure? result) (throw result) result))))))

(defn query!
  "See [[quorate.raft/query]]."
  ^Answer [{:keys [client? config] :as rt} query opts]
  (when (= :kv (:machine config))
    (throw (errors/error :raft/invalid "This node runs the key-value store: use quorate.kv.")))
  (if client?
    (on-gateway! rt query opts)
    (on-member! rt query opts)))

;; --------------------------------------------------------------------------------------------------- for clients

(defn- decoded [types ^bytes query]
  (try
    (codec/decode types query)
    (catch Throwable t
      (throw (errors/error :raft/invalid (str "The server cannot decode the query. " (machine/said t)) nil t)))))

(defn- next-job
  "The job for the next query in an ASK record."
  [rt {:keys [types batch]} ^ByteBuffer in]
  (let [ticket   (.getLong in)
        deadline (deadline-after (Integer/toUnsignedLong (.getInt in)))
        query    (byte-array (.getInt in))
        encode   #(results/encode types nil % ran)]
    (.get in query)
    {:cost     (+ (alength query) overhead-bytes)
     :deadline deadline
     :run      #(outcome rt (decoded types query) encode deadline)
     :reply!   #(query-results/add! batch ticket (if (bytes? %) % (encode %)))}))

(defn asked!
  "Answers the clients' queries in `question`, on the query thread. Never blocks."
  [rt ^bytes question]
  (let [state (queries rt)
        in    (wire/buffer question)
        jobs  (loop [jobs []]
                (if (.hasRemaining in) (recur (conj jobs (next-job rt state in))) jobs))]
    (try
      (check-query-fn rt)
      (enqueue! rt jobs)
      (catch ExceptionInfo refusal
        ;; A closing server drops the connection instead, so that the client repeats its queries elsewhere.
        (when-not (errors/closed? refusal)
          (run! #((:reply! %) refusal) jobs)
          (query-results/flush! (:batch state)))))))
