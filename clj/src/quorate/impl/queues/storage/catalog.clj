(ns quorate.impl.queues.storage.catalog
  "Which queues and logs exist, and their stored options.

  A *target* identifies a queue or log; see [[target]]. Options are stored *flat*, as the engine reads them:
  `{:limit {:count 5}}` becomes `{:limit-count 5}`."
  (:require [clojure.tools.logging :as log]
            [quorate.impl.codec :as codec]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.kv-read :as read]
            [quorate.impl.codec.queue-keys :as queue-keys]
            [quorate.impl.futures :as futures]
            [quorate.impl.node :as node]
            [quorate.impl.queues.opening.handles :as handles]
            [quorate.impl.queues.storage.entries :as entries]
            [quorate.impl.queues.storage.ops :as ops])
  (:import (java.nio ByteBuffer)
           (java.util Arrays)
           (quorate.impl Answer)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private roots {:queue queue-keys/job, :log queue-keys/log-entry})

(defn id
  "The `:id` of a [[target]]."
  ^ByteBuffer [kind target-name]
  (ByteBuffer/wrap (entries/prefix-bytes ((roots kind) target-name))))

(defn target
  "Identifies the `kind` (:queue or :log) called `target-name`. `:id` is equal for names that encode alike."
  [rt kind target-name timeout-ms]
  (let [id (id kind target-name)]
    {:rt          rt
     :kind        kind
     :name        target-name
     :timeout-ms  timeout-ms
     :id          id
     :prefix      (.array id)
     :element     (entries/element-bytes target-name)
     :options-key (entries/key-bytes (queue-keys/options kind target-name))}))

;; ------------------------------------------------------------------------------------------------------ options

(def default-retry-ms 1000)
(def default-attempts "For a job without an ordering key; see `attempts.rs` in the engine." 25)

(def ^:private extended-paths
  "The engine ignores these options until the queue has been refreshed; see [[ops/refresh]]."
  {:retry-max-ms         [:retry-max-ms]
   :retry-jitter-percent [:retry-jitter]
   :concurrency          [:concurrency]
   :paused               [:paused?]})

(def ^:private paths
  (merge {:attempts    [:attempts]
          :retry-ms    [:retry-ms]
          :dead        [:dead]
          :limit-count [:limit :count]
          :limit-bytes [:limit :bytes]
          :limit-heft  [:limit :heft]
          :keep-ms     [:keep :ms]
          :keep-count  [:keep :count]
          :keep-bytes  [:keep :bytes]}
         extended-paths))

(defn- name->hex [x]
  (apply str (map #(format "%02x" %) (entries/element-bytes x))))

(defn- hex->name [text]
  (entries/element-of (byte-array (map #(unchecked-byte (Long/parseLong % 16)) (re-seq #".." text)))))

(defn- ->stored [k x]
  (case k
    :dead                 (name->hex x)
    :retry-jitter-percent (Math/round (* 100.0 (double x)))
    x))

(defn- <-stored [k x]
  (case k
    :dead                 (hex->name x)
    :retry-jitter-percent (/ (double x) 100.0)
    x))

(defn- merged
  "Applies `changes` to the `flat` options. Keys that a later release stored are kept."
  [flat changes]
  (reduce-kv (fn [flat k path]
               (if-some [x (get-in changes path)]
                 (assoc flat k (->stored k x))
                 (cond-> flat (contains? changes (first path)) (dissoc k))))
             (or flat {}) paths))

(defn- nested [flat]
  (reduce-kv (fn [opts k x]
               (cond-> opts (paths k) (assoc-in (paths k) (<-stored k x))))
             {} flat))

(defn storable
  "Those of `opts` that are stored, or nil if there are none."
  [opts]
  (not-empty (select-keys opts (map first (vals paths)))))

(def ^:private defaults
  "A pause is left out: a process that starts must not undo what an operator has done."
  {:queue (zipmap [:attempts :retry-ms :retry-max-ms :retry-jitter :concurrency :dead :limit] (repeat nil))
   :log   {:keep nil, :limit nil}})

(defn with-resets
  "With `:replace-options?`, `opts` reset the options that they do not name. Default attempts that were read and are
  sent back stay the default: stored, they would also limit the jobs with an ordering key."
  [kind {:keys [replace-options? default-attempts? attempts] :as opts}]
  (cond-> (if replace-options? (merge (defaults kind) opts) opts)
    (and default-attempts? (= default-attempts attempts)) (assoc :attempts nil)))

(defn canonical-changes
  "A value that is equal for `opts` with the same effect on the stored options, or nil if they have none."
  [opts]
  (when-let [changes (storable opts)]
    [(set (keys changes)) (merged nil changes)]))

(defn includes?
  "True if applying `changes` would leave the `stored` options, which may be nil, as they are."
  [stored changes]
  (let [before (some->> stored (merged nil))]
    (= before (merged before changes))))

(defn options-bytes
  "The `options` field of a command that may create a queue or log."
  ^bytes [opts]
  (if (storable opts) (codec/encode (merged nil opts)) entries/no-bytes))

(defn options!
  "A future of the stored options, without defaults, or of nil if none have been stored."
  ^Answer [{:keys [rt options-key timeout-ms]} consistency]
  (futures/then (entries/get! rt consistency options-key timeout-ms) #(some-> % :value codec/decode nested)))

(defn- log-change! [{:keys [kind] :as target} before after]
  (when (and before (not= before after))
    (log/info (str "Changed the options of the " (name kind) " " (pr-str (:name target)) " from "
                   (pr-str (nested before)) " to " (pr-str (nested after)) "."))))

(defn- check-backoff! [{:keys [retry-ms retry-max-ms] :or {retry-ms default-retry-ms}} changes]
  (when (and retry-max-ms
             (some #(contains? changes %) [:retry-ms :retry-max-ms])
             (< (long retry-max-ms) (long retry-ms)))
    (throw (errors/error :raft/invalid
                         (str ":retry-max-ms (" retry-max-ms ") must be at least the queue's :retry-ms (" retry-ms
                              "); change both together.")
                         {:key :retry-max-ms}))))

(defn- refresh-writes [target before after]
  (when (some #(some? (or (get after %) (get before %))) (keys extended-paths))
    [(ops/refresh target)]))

(defn- swap-options!
  "One compare-and-set against `entry`. A future of the reduced options, or of the entry that was found instead."
  [{:keys [rt prefix options-key timeout-ms initial-options] :as target} changes writes entry]
  (let [before (some-> entry :value codec/decode)
        after  (merged (or before (merged nil initial-options)) changes)
        writes (concat writes (refresh-writes target before after))]
    (check-backoff! after changes)
    (futures/then (entries/submit! rt :configure
                                   [(if entry [:mod-revision options-key (:mod-revision entry)] [:absent options-key])]
                                   (into [[:declare prefix] [:put options-key (codec/encode after)]] writes)
                                   timeout-ms)
                  (fn [{:keys [succeeded? current]}]
                    (if succeeded?
                      (do (log-change! target before after)
                          (reduced (nested after)))
                      current)))))

(defn configure!
  "Creates the target if necessary and merges `changes` into its options: each top-level key is replaced, or reset by
  nil. `writes` follow in the same command. Returns a future of the stored options. If there are none yet, the
  changes apply to the target's `:initial-options`."
  ^Answer [{:keys [rt options-key timeout-ms] :as target} changes writes]
  (handles/options-changed! target)
  (let [start (System/nanoTime)
        step  (fn [entry]
                (futures/then (swap-options! target changes writes entry)
                              #(if (or (reduced? %) (< (quot (- (System/nanoTime) start) 1000000) (long timeout-ms)))
                                 %
                                 (throw (errors/error :data/contended
                                                      "Other processes kept changing these options; try again.")))))]
    (futures/then (entries/get! rt :local options-key timeout-ms) #(futures/iterate! step %))))

(defn- stored? [target consistency changes]
  (let [target (cond-> target (= :local consistency) (assoc :timeout-ms entries/local-timeout-ms))]
    (includes? @(options! target consistency) changes)))

(defn- confirmed?
  "True if `changes` are stored. Once an open has run into an outage, the local replica is trusted until there is a
  leader again, so that a program that opens many queues waits only once."
  [{{:keys [queues] :as rt} :rt, :as target} changes]
  (or (and (::outage? (meta queues)) (nil? (:leader (node/status rt))) (stored? target :local changes))
      (try
        (let [found? (stored? target :linearizable changes)]
          (alter-meta! queues dissoc ::outage?)
          found?)
        (catch clojure.lang.ExceptionInfo e
          (when-not (and (entries/outage? e) (not (:client? rt)) (stored? target :local changes))
            (throw e))
          (alter-meta! queues assoc ::outage? true)
          (log/warn "The cluster did not confirm the options of" (pr-str (:name target)) "-" (ex-message e))
          true))))

(defn open!!
  "Stores the `opts` that a handle was opened with, unless they are stored already. Blocks."
  [target opts writes]
  (when-let [changes (storable opts)]
    (when-not (confirmed? target changes)
      @(configure! target changes writes))))

;; ---------------------------------------------------------------------------------------------------- existence

(defn exists?
  "True if the target's prefix is declared. Linearizable; blocks."
  [{:keys [rt prefix timeout-ms]}]
  (some? @(entries/total! rt :linearizable prefix timeout-ms)))

(defn names-after
  "A reducible of the names of queues or logs, in key order; reducing it blocks. `opts`: `:timeout-ms`, `:consistency`,
  and `:after`, the [[entries/element-bytes]] of a name."
  [rt kind {:keys [after timeout-ms] :as opts}]
  (let [root (entries/prefix-bytes ((roots kind)))
        page (fn [from]
               @(entries/ask! rt (read/declared-request (node/consistency-of opts) root from 1024) timeout-ms
                              read/declared-answer))]
    (eduction (mapcat :entries)
              ;; A prefix lacks the zero byte that ends a vector.
              (map (fn [{^bytes k :key}] (entries/position-of (Arrays/copyOf k (inc (alength k))) root)))
              (filter #(= 1 (count %)))
              (map first)
              (iteration page :kf :next, :initk (some-> after (entries/replace-prefix entries/no-bytes root))))))

(defn names
  "The names of all queues or logs, in key order. Linearizable; blocks."
  [rt kind timeout-ms]
  (into [] (names-after rt kind {:timeout-ms timeout-ms})))

(defn remove-all!
  "Repeats `write`, whose result is `{:count :more?}`, until it is finished. Returns a future of the total count. Each
  command is fenced by `grant`, if given."
  (^Answer [target operation write] (remove-all! target operation write nil))
  (^Answer [{:keys [rt timeout-ms]} operation write grant]
   (futures/iterate! (fn [total]
                       (futures/then (entries/submit! rt operation [] [write] timeout-ms grant)
                                     (fn [{[{n :count, more? :more?}] :results}]
                                       (let [total (+ (long total) (long n))]
                                         (if more? total (reduced total))))))
                     0)))
