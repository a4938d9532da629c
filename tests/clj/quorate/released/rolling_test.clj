(ns quorate.released.rolling-test
  "Rolling upgrades from earlier cluster versions, which cover what this release sends in a mixed cluster. The old
  members are current code that announces an earlier version; `make upgrade` uses the real releases instead."
  (:require [clojure.test :refer [deftest]]
            [quorate.clusters :as clusters]
            [quorate.impl.config :as config]
            [quorate.raft :as raft]
            [quorate.released.ledger :as ledger]
            [quorate.released.member :as member]
            [quorate.released.rolling :as rolling]
            [quorate.released.rolling-ledger :as rolling-ledger]
            [quorate.test :as qt]))

(set! *warn-on-reflection* true)

(defn- current-version
  "The cluster version of a new cluster."
  []
  (with-open [^java.io.Closeable cluster (clusters/start 1 member/config)]
    (clusters/eventually (fn [] (first (filter pos? [(:level (raft/status (qt/node cluster "a")))]))))))

(defn- announcing
  "Calls `f`, whose new nodes announce the cluster `version`."
  [version f]
  ;; Only test builds of the native library accept :level.
  (with-redefs [config/for-engine (comp #(assoc % :level version) config/for-engine)]
    (f)))

(defn- upgrade-from [version]
  (with-open [^java.io.Closeable cluster (announcing version #(clusters/start 3 member/config))]
    (rolling/check! (into {} (for [server rolling/servers] [server (member/member (qt/node cluster server))]))
                    #(member/member (qt/restart! cluster %))
                    version (current-version))))

(deftest queues-logs-and-locks-survive-an-upgrade-from-version-1
  (upgrade-from 1))

(deftest queues-logs-and-locks-survive-an-upgrade-from-version-2
  (upgrade-from 2))

(deftest a-reducer-survives-an-upgrade-from-version-3
  (rolling-ledger/check! (fn [release options]
                           (let [start                  #(ledger/start options)
                                 {:keys [node execute]} (if (= :old release) (announcing 3 start) (start))]
                             {:execute execute, :stop! #(raft/close node)}))
                         3 (current-version)))
