(ns quorate.released.rolling-test
  "Rolling upgrades from cluster versions 1 and 2, which cover the commands that this release sends in a mixed cluster.
  The old members are current code that announces an earlier version; `make upgrade` uses the real releases instead."
  (:require [clojure.test :refer [deftest]]
            [quorate.clusters :as clusters]
            [quorate.impl.config :as config]
            [quorate.released.member :as member]
            [quorate.released.rolling :as rolling]
            [quorate.test :as qt]))

(set! *warn-on-reflection* true)

(def ^:private current-version 3)

(defn- cluster-at ^java.io.Closeable [version]
  ;; Only test builds of the native library accept :level.
  (with-redefs [config/for-engine (comp #(assoc % :level version) config/for-engine)]
    (clusters/start 3 member/config)))

(defn- upgrade-from [version]
  (with-open [cluster (cluster-at version)]
    (rolling/check! (into {} (for [server rolling/servers] [server (member/member (qt/node cluster server))]))
                    #(member/member (qt/restart! cluster %))
                    version current-version)))

(deftest queues-logs-and-locks-survive-an-upgrade-from-version-1
  (upgrade-from 1))

(deftest queues-logs-and-locks-survive-an-upgrade-from-version-2
  (upgrade-from 2))
