(ns quorate.impl.node.kv-probes
  "Reports watch outages, which would otherwise be indistinguishable from an absence of changes.

  Each watched partition is probed with a periodic read barrier. The runtime's `:kv-probes` maps partition to watch to
  whether the current outage has been reported."
  (:require [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.kv-op :as kv-op]
            [quorate.impl.node :as node]
            [quorate.impl.node.partitions :as partitions]
            [quorate.impl.threads.background :as background]
            [quorate.impl.threads.report :as report])
  (:import (java.util.function BiConsumer)))

(set! *warn-on-reflection* true)

(def ^:private probe-ms 1000)

(def ^:private client-probe-ms "Longer, because there can be thousands of clients." 5000)

(defn- outage-error [rt number failure]
  (errors/error :raft/unavailable
                (str (if (:client? rt) "This client cannot reach" "This server cannot reach, or lags behind,")
                     " a majority"
                     (when (pos? (long number)) (str " of partition " number))
                     ", so its watches receive no changes. "
                     "They resume automatically" (when-not (:client? rt) ", or you can watch on another server") ". "
                     (:reason (ex-data failure) (ex-message failure)))
                nil failure))

(defn- record!
  "Records the result of a probe; reports a `failure` once per watch and outage."
  [{:keys [kv-probes] :as rt} number failure]
  ;; These errors do not indicate an outage.
  (when-not (or @(:failure rt) (#{:raft/overloaded :raft/shutdown :raft/denied :raft/refused}
                                (:error (ex-data failure))))
    (let [[before] (swap-vals! kv-probes update number update-vals (constantly (some? failure)))]
      (when-let [watches (and failure (keys (remove val (before number))))]
        (report/report! rt :watch-outage (outage-error rt number failure) {:watches (set watches)})))))

(defn- probe!
  "Probes partition `number`, which contains `stored-key`, for as long as it has watches."
  [{:keys [kv-probes] :as rt} number stored-key]
  (let [probes (swap! kv-probes #(cond-> % (empty? (% number)) (dissoc number)))
        finish (fn [failure]
                 (record! rt number failure)
                 (background/later! rt (if (:client? rt) client-probe-ms probe-ms) #(probe! rt number stored-key)))]
    (when (and (contains? probes number) (not (node/closed? rt)))
      (try
        ;; A server keeps its clients only while it has a quorum of the root group.
        (if (and (:client? rt) (zero? (long number)) (:leader @(:leadership rt)))
          (finish nil)
          (.whenComplete (node/barrier! rt {} (when (partitions/partitioned? rt) stored-key))
                         (reify BiConsumer (accept [_ _ failure] (finish failure)))))
        (catch clojure.lang.ExceptionInfo refusal
          (finish refusal))))))

(defn add!
  "Starts reporting outages for `watch` on the key or prefix `k`."
  [{:keys [kv-probes] :as rt} watch coder k prefix?]
  (doseq [stored-key (if prefix?
                       (let [prefix (kv-op/prefix-bytes coder k)]
                         (map first (partitions/split-range rt [prefix (kv-op/after-prefix prefix)])))
                       [(kv-op/key-bytes coder k)])
          :let [number   (partitions/owner rt stored-key)
                [before] (swap-vals! kv-probes assoc-in [number watch] false)]
          :when (not (contains? before number))]
    (background/later! rt probe-ms #(probe! rt number stored-key))))

(defn remove!
  "Stops reporting outages of `watch`."
  [{:keys [kv-probes]} watch]
  (swap! kv-probes update-vals #(dissoc % watch)))
