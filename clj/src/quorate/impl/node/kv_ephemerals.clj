(ns quorate.impl.node.kv-ephemerals
  "Reports the ephemeral keys that a running node has lost because its session expired.

  A node has one session per partition. While it has ephemeral keys there, it periodically reads the revision at which
  its current session began: keys written before that belonged to an expired one. The runtime's `:kv-ephemerals` maps
  each such partition to `:listed`, a sorted map from hex key to revision, `:oldest`, a lower bound on those
  revisions, and `:kept`, the size after the last pruning. Pruning drops the keys that other processes have deleted,
  which keeps the map proportional to the live ones. `:routes` is the table by which all listed keys belong there."
  (:require [clojure.string :as str]
            [clojure.tools.logging :as log]
            [quorate.impl.codec.abi :as abi]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.kv-op :as kv-op]
            [quorate.impl.codec.kv-read :as read]
            [quorate.impl.codec.kv-txn :as txn]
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

(def ^:private ^:const prune-min "Fewer keys are not worth pruning." 1024)
(def ^:private ^:const reads-max "Lookups in flight." 256)

(defn- check-ms
  "There may be thousands of clients."
  [rt]
  (if (:client? rt) 5000 1000))

(def ^:private linearizable (:linearizable wire/consistencies))

(defn- read! ^CompletableFuture [rt request decode]
  (node/request! rt abi/kind-read :session request (node/timeout-of rt nil) decode))

(defn- then ^CompletableFuture [^CompletableFuture future f]
  (.thenCompose future (reify Function (apply [_ x] (or (f x) (CompletableFuture/completedFuture nil))))))

(defn- report-loss! [rt number lost]
  (let [lost    (mapv #(kv-op/key-of (if (str/starts-with? % "02") kv-op/raw kv-op/typed) (split-keys/stored %)) lost)
        message (str "This process's session" (when (pos? (long number)) (str " in partition " number))
                     " expired, so its ephemeral keys were deleted: " (errors/brief lost)
                     ". Write them again; to survive longer outages or pauses, raise :session-ms or :pause-ms.")]
    (report/report! rt :ephemeral-keys-lost (errors/error :kv/session-expired message) {:keys lost})))

(defn- select!
  "A future of those `[key revision]` pairs whose key's expiry, nil if it is missing, satisfies `pred`."
  [rt pairs pred]
  (let [expiry! #(read! rt (read/ttl-request kv-op/encoded linearizable (split-keys/stored %)) read/ttl-answer)
        batch!  (fn [found batch]
                  (let [reads (mapv (comp expiry! key) batch)]
                    (then (CompletableFuture/allOf (into-array CompletableFuture reads))
                          (fn [_]
                            (CompletableFuture/completedFuture
                             (into found (keep-indexed #(when (pred @(reads %1)) %2)) batch))))))]
    (reduce (fn [earlier batch] (then earlier #(batch! % batch)))
            (CompletableFuture/completedFuture [])
            (partition-all reads-max pairs))))

(defn- forget!
  "Forgets and returns those `pairs` that this node has not written or deleted since."
  [{:keys [kv-ephemerals]} number pairs]
  (filterv (fn [[k revision]]
             (let [same? #(= revision (get-in % [number :listed k]))]
               (same? (first (swap-vals! kv-ephemerals #(cond-> % (same? %) (update-in [number :listed] dissoc k)))))))
           pairs))

(defn- expire!
  "Reports and forgets the keys written up to revision `upto`, omitting those that somebody has written since."
  [{:keys [kv-ephemerals] :as rt} number upto]
  (let [{:keys [listed oldest]} (get @kv-ephemerals number)
        expired (when (<= (long oldest) (long upto)) (filterv #(<= (long (val %)) (long upto)) listed))]
    (then (select! rt expired nil?)
          (fn [missing]
            (let [lost (forget! rt number missing)]
              (forget! rt number expired)
              (when (= [] expired)
                (swap! kv-ephemerals update number
                       #(cond-> % (identical? listed (:listed %)) (assoc :oldest (inc (long upto))))))
              (when (seq lost)
                (report-loss! rt number (keys lost)))
              nil)))))

(defn- reconcile!
  "Reports lost keys, and prunes whenever their number has doubled. The session is read after the lookups, so that a
  key that expired with it is never taken for deleted."
  [{:keys [kv-ephemerals] :as rt} number {:keys [listed kept routes] :or {kept 0}}]
  (let [stored  (split-keys/stored (key (first listed)))
        ;; After a split, the answer may be about another partition's session.
        valid?  #(identical? routes (partitions/routes rt))
        prune?  (< (max (long prune-min) (* 2 (long kept))) (count listed))
        stale   (select! rt (when prune? listed) (complement :ephemeral?))
        session (then stale (fn [_] (read! rt (read/session-request linearizable stored (node/ask-identity! rt))
                                           read/session-answer)))]
    (-> (then session #(when (valid?) (expire! rt number %)))
        (then (fn [_]
                (when (and prune? (valid?) (not (neg? (long @session))))
                  (swap! kv-ephemerals assoc-in [number :kept] (- (count listed) (count (forget! rt number @stale)))))
                nil)))))

(defn- with-key
  "Lists the hex key `k` under its partition."
  [state rt k revision]
  (let [routes (partitions/routes rt)]
    (update state (partitions/owner rt (split-keys/stored k))
            #(-> (or % {:listed (sorted-map), :oldest revision, :routes routes})
                 (update-in [:listed k] (fnil max revision) revision)
                 (update :oldest min revision)))))

(defn- regrouped
  "Moves the keys that splits have taken from partition `number`, and removes it if none is left."
  [state rt number]
  (let [routes (partitions/routes rt)
        state  (if (identical? routes (:routes (state number)))
                 state
                 (reduce-kv #(with-key %1 rt %2 %3) (dissoc state number) (:listed (state number))))]
    (cond-> state (empty? (:listed (state number))) (dissoc number))))

(declare check!)

(defn- change!
  "Updates and returns the state, and starts checking the partitions that are new in it."
  [{:keys [kv-ephemerals] :as rt} f]
  (let [[before after] (swap-vals! kv-ephemerals f)]
    (doseq [number (remove before (keys after))]
      (background/later! rt (check-ms rt) #(check! rt number)))
    after))

(defn- check!
  "Checks the session in partition `number` for as long as it has keys."
  [rt number]
  (let [tracked (get (change! rt #(regrouped % rt number)) number)]
    (when (and tracked (not (node/closed? rt)))
      (.whenComplete ^CompletableFuture (reconcile! rt number tracked)
                     (reify BiConsumer
                       (accept [_ _ failure]
                         (some-> failure (log/debug "Cannot check the session yet."))
                         (background/later! rt (check-ms rt) #(check! rt number))))))))

(defn- track! [rt stored-key outcome]
  ;; Locks and queues report their own losses.
  (when-not (split-keys/internal? stored-key)
    (let [revision (if-let [revisions (txn/revisions outcome)]
                     ;; If a split has moved the key since, a revision that is too high at least reports no false loss.
                     (or (revisions (partitions/owner rt stored-key)) (reduce max (vals revisions)))
                     (:revision outcome))]
      (change! rt #(with-key % rt (split-keys/hex stored-key) revision)))))

(defn- untrack!
  "Forgets the keys `(select listed)` in every partition."
  [{:keys [kv-ephemerals]} select]
  (swap! kv-ephemerals update-vals (fn [tracked] (update tracked :listed #(reduce dissoc % (select %))))))

(defn written!
  "Records which keys are ephemeral after the executed `writes` of a command with `outcome`."
  [{:keys [kv-ephemerals] :as rt} coder writes {:keys [results] :as outcome}]
  (reduce (fn [i [kind k _ {:keys [while-alive? keep-ttl?]}]]
            (when (contains? #{:put :add :delete} kind)
              (cond
                (and keep-ttl? (or (not while-alive?) (:existed? (nth results i nil))))
                nil

                while-alive?
                (track! rt (kv-op/key-bytes coder k) outcome)

                (seq @kv-ephemerals)
                (let [hex (split-keys/hex (kv-op/key-bytes coder k))]
                  (when (some #(contains? (:listed %) hex) (vals @kv-ephemerals))
                    (untrack! rt (constantly [hex]))))))
            (inc (long i)))
          0 writes)
  nil)

(defn range-deleted!
  "Records that the encoded key range `[from to]` is now empty."
  [rt [from to]]
  (untrack! rt #(keys (subseq % >= (split-keys/hex from) < (split-keys/hex to)))))
