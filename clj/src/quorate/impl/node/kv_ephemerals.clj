(ns quorate.impl.node.kv-ephemerals
  "Reports the ephemeral keys that a running node has lost because its session expired.

  A node has one session per partition. While it has ephemeral keys there, it periodically reads the revision at which
  its current session began: keys written before that belonged to an expired one. The runtime's `:kv-ephemerals` maps
  each such partition to `:listed`, a sorted map from hex key to revision, and `:unlisted`, the first and last revision
  of the keys that did not fit."
  (:require [clojure.string :as str]
            [clojure.tools.logging :as log]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.kv-op :as kv-op]
            [quorate.impl.codec.split-keys :as split-keys]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.node :as node]
            [quorate.impl.node.partitions :as partitions]
            [quorate.impl.threads.background :as background]
            [quorate.impl.threads.report :as report])
  (:import (java.util.concurrent CompletableFuture)
           (java.util.function BiConsumer Function)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:const listed-max "Keys that are remembered per partition." 1024)
(def ^:private ^:const listed-bytes-max "Longer keys are not remembered." 1024)
(def ^:private ^:const check-ms 1000)

(def ^:private linearizable (:linearizable wire/consistencies))

(defn- read! ^CompletableFuture [rt request decode]
  (node/request! rt wire/read-kind :session request (node/timeout-of rt nil) decode))

(defn- then ^CompletableFuture [^CompletableFuture future f]
  (.thenCompose future (reify Function (apply [_ x] (or (f x) (CompletableFuture/completedFuture nil))))))

(defn- report-loss! [rt number lost more?]
  (let [lost    (mapv #(kv-op/key-of (if (str/starts-with? % "02") kv-op/raw kv-op/typed) (split-keys/stored %)) lost)
        message (str "This server's session" (when (pos? (long number)) (str " in partition " number))
                     (if (seq lost)
                       (str " expired, so its ephemeral keys were deleted: " (errors/brief lost))
                       " expired, which deleted any ephemeral keys that it still had (not all could be tracked)")
                     ". Write them again; to survive longer outages or pauses, raise :session-ms or :pause-ms.")]
    (report/report! rt :ephemeral-keys-lost (errors/error :kv/session-expired message) {:keys lost, :more? more?})))

(defn- without-expired [{[from to] :unlisted, :as state} ^long upto]
  (-> state
      (update :listed #(into (sorted-map) (filter (fn [[_ revision]] (< upto (long revision)))) %))
      (assoc :unlisted (when (and to (< upto (long to))) [(max (long from) (inc upto)) to]))))

(defn- expire!
  "Reports and forgets the keys written up to revision `upto`, omitting those that somebody has written since. Returns
  a future, or nil if there are none."
  [{:keys [kv-ephemerals] :as rt} number upto]
  (let [{:keys [listed unlisted]} (get @kv-ephemerals number)
        expired? #(<= (long %) (long upto))
        more?    (boolean (some-> unlisted first expired?))
        exists?  #(read! rt (kv-op/ttl-request kv-op/encoded linearizable (split-keys/stored %)) kv-op/ttl-answer)
        reads    (into (sorted-map) (for [[k revision] listed :when (expired? revision)] [k (exists? k)]))]
    (when (or more? (seq reads))
      (then (CompletableFuture/allOf (into-array CompletableFuture (vals reads)))
            (fn [_]
              (swap! kv-ephemerals update number without-expired upto)
              (let [lost (keys (remove (comp deref val) reads))]
                (when (or lost more?)
                  (report-loss! rt number lost more?))))))))

(defn- check!
  "Checks the session in partition `number`, which contains `stored-key`, for as long as it has keys."
  [{:keys [kv-ephemerals] :as rt} number stored-key]
  (let [idle?  (fn [{:keys [listed unlisted]}] (and (empty? listed) (nil? unlisted)))
        state  (swap! kv-ephemerals #(cond-> % (idle? (% number)) (dissoc number)))
        again! (fn [failure]
                 (when failure
                   (log/debug failure "Cannot check the session yet."))
                 (background/later! rt check-ms #(check! rt number stored-key)))]
    (when (and (contains? state number) (not (node/closed? rt)))
      (try
        (-> (read! rt (kv-op/session-request linearizable stored-key (node/ask-identity! rt)) kv-op/session-answer)
            (then #(expire! rt number %))
            (.whenComplete (reify BiConsumer (accept [_ _ failure] (again! failure)))))
        (catch clojure.lang.ExceptionInfo refusal
          (again! refusal))))))

(defn- with-key [{:keys [listed unlisted] :or {listed (sorted-map)}} k revision]
  (if (and k (or (< (count listed) listed-max) (contains? listed k)))
    {:listed (assoc listed k revision), :unlisted unlisted}
    {:listed listed, :unlisted [(nth unlisted 0 revision) revision]}))

(defn- track! [{:keys [kv-ephemerals] :as rt} ^bytes stored-key revision]
  ;; Locks and queues report their own losses.
  (when-not (split-keys/internal? stored-key)
    (let [number   (partitions/owner rt stored-key)
          k        (when (<= (alength stored-key) listed-bytes-max) (split-keys/hex stored-key))
          [before] (swap-vals! kv-ephemerals update number with-key k revision)]
      (when-not (contains? before number)
        (background/later! rt check-ms #(check! rt number stored-key))))))

(defn- untrack!
  "Forgets the keys `(select listed)` in the partition of `stored-key`."
  [{:keys [kv-ephemerals] :as rt} stored-key select]
  (let [number (partitions/owner rt stored-key)]
    (swap! kv-ephemerals
           (fn [state]
             (cond-> state
               (contains? state number) (update-in [number :listed] #(reduce dissoc % (select %))))))))

(defn written!
  "Records which keys are ephemeral after the executed `writes` of a command with `outcome`."
  [{:keys [kv-ephemerals] :as rt} coder writes {:keys [revision results]}]
  (reduce (fn [i [kind k _ {:keys [while-alive? keep-ttl?]}]]
            (when (contains? #{:put :add :delete} kind)
              (cond
                (and keep-ttl? (or (not while-alive?) (:existed? (nth results i nil))))
                nil

                while-alive?
                (track! rt (kv-op/key-bytes coder k) revision)

                (seq @kv-ephemerals)
                (let [stored-key (kv-op/key-bytes coder k)
                      hex        (split-keys/hex stored-key)]
                  (when (some #(contains? (:listed %) hex) (vals @kv-ephemerals))
                    (untrack! rt stored-key (constantly [hex]))))))
            (inc (long i)))
          0 writes)
  nil)

(defn range-deleted!
  "Records that the encoded key range `[from to]`, within one partition, is now empty."
  [rt [from to]]
  (untrack! rt from #(keys (subseq % >= (split-keys/hex from) < (split-keys/hex to)))))
