(ns quorate.stale-caches
  "A cluster in which a call can be made to begin on a stale cache, without depending on timing."
  (:require [quorate.connect.support :as support :refer [awaited]]
            [quorate.impl.data.ref :as ref]
            [quorate.kv :as kv]
            [quorate.test :as qt]))

(set! *warn-on-reflection* true)

(def ^:dynamic *stores* "A follower and a client, by kind." nil)

(def ^:dynamic *writer* "The leader's store." nil)

(defn fixture
  "A fixture that binds these to a cluster of three. All of them have the additional `config`."
  [config]
  (fn [tests]
    ((qt/cluster-fixture 3 (merge support/config {:timeout-ms 3000} config))
     (fn []
       (let [leader (qt/until-leader qt/*cluster*)]
         (binding [*writer* (qt/node qt/*cluster* leader)
                   *stores* {:member (qt/node qt/*cluster* (first (remove #{leader} (qt/servers qt/*cluster*))))
                             :client (qt/client qt/*cluster* config)}]
           (tests)))))))

(defn outcome
  "The result of `f`, or the code or else the message of its exception."
  [f]
  (try (f) (catch Exception e (:error (ex-data e) (ex-message e)))))

(defn when-stale
  "The outcome of `(call looked!)`, which begins after `writes` were acknowledged. They reach the cache of `r` only once
  it has called `looked!`, which returns its argument."
  [r writes call]
  (let [looked (promise)
        result (locking (first (ref/inside r))
                 (kv/txn!! *writer* {:then writes})
                 (let [result (future (outcome #(call (fn [x] (deliver looked true) x))))]
                   (awaited looked)
                   result))]
    (awaited result)))
