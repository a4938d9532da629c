(ns quorate.released.rolling-test
  "A rolling upgrade from cluster version 1, which covers the commands that this release sends in a mixed cluster.
  The old members are current code that announces version 1; `make upgrade` uses the real release instead."
  (:require [clojure.test :refer [deftest]]
            [quorate.impl.config :as config]
            [quorate.released.member :as member]
            [quorate.released.rolling :as rolling]
            [quorate.test :as qt]))

(set! *warn-on-reflection* true)

(defn- version-1-cluster ^java.io.Closeable []
  ;; Only test builds of the native library accept :level.
  (with-redefs [config/for-engine (comp #(assoc % :level 1) config/for-engine)]
    (qt/cluster 3 member/config)))

(deftest queues-logs-and-locks-survive-a-rolling-upgrade
  (with-open [cluster (version-1-cluster)]
    (rolling/check! (into {} (for [server rolling/servers] [server (member/member (qt/node cluster server))]))
                    #(member/member (qt/restart! cluster %))
                    1 2)))
