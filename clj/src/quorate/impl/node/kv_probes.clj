(ns quorate.impl.node.kv-probes
  "Reports watch outages, which would otherwise be indistinguishable from an absence of changes.

  Each watched partition is probed with a periodic read barrier. The runtime's `:kv-probes` maps partition to watch to
  whether the current outage has been reported, and `:kv-probed` maps each watch to its encoded key range."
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

(defn- probe-key
  "A key of partition `number` that one of `watches` covers, and that a client may therefore read."
  [{:keys [kv-probed] :as rt} number watches]
  (when (partitions/partitioned? rt)
    (some #(get (partitions/first-keys rt %) number) (keep @kv-probed (keys watches)))))

(defn- probe!
  "Probes partition `number` for as long as it has watches."
  [{:keys [kv-probes] :as rt} number]
  (let [probes (swap! kv-probes #(cond-> % (empty? (% number)) (dissoc number)))
        finish (fn [failure]
                 (record! rt number failure)
                 (background/later! rt (if (:client? rt) client-probe-ms probe-ms) #(probe! rt number)))]
    (when (and (contains? probes number) (not (node/closed? rt)))
      (try
        ;; A server keeps its clients only while it has a quorum of the root group.
        (if (and (:client? rt) (zero? (long number)) (:leader @(:leadership rt)))
          (finish nil)
          (.whenComplete (node/barrier! rt {} (probe-key rt number (probes number)))
                         (reify BiConsumer (accept [_ _ failure] (finish failure)))))
        (catch clojure.lang.ExceptionInfo refusal
          (finish refusal))))))

(defn- assign!
  "Lists `watch` under exactly the partitions that overlap `key-range`. Requires the monitor of `:kv-probed`."
  [{:keys [kv-probes] :as rt} watch key-range]
  (let [owners (partitions/first-keys rt key-range)]
    (swap! kv-probes (fn [probes] (reduce #(update %1 %2 dissoc watch) probes (remove owners (keys probes)))))
    (doseq [number (keys owners)
            :let [[before] (swap-vals! kv-probes update-in [number watch] boolean)]
            :when (not (contains? before number))]
      (background/later! rt probe-ms #(probe! rt number)))))

(defn- reassign! [{:keys [kv-probed] :as rt}]
  (locking kv-probed
    (doseq [[watch key-range] @kv-probed]
      (assign! rt watch key-range))))

(defn add!
  "Starts reporting outages for `watch` on the key or prefix `k`."
  [{:keys [kv-probed] :as rt} watch coder k prefix?]
  (let [from      (if prefix? (kv-op/prefix-bytes coder k) (kv-op/key-bytes coder k))
        key-range [from (if prefix? (kv-op/after-prefix from) from)]]
    (partitions/on-split! rt ::probes (fn [] (background/later! rt 0 #(reassign! rt))))
    (locking kv-probed
      (swap! kv-probed assoc watch key-range)
      (assign! rt watch key-range))))

(defn remove!
  "Stops reporting outages of `watch`."
  [{:keys [kv-probes kv-probed]} watch]
  (locking kv-probed
    (swap! kv-probed dissoc watch)
    (swap! kv-probes update-vals #(dissoc % watch))))
