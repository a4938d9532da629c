(ns quorate.released.queues-store
  "Writes the data directory for `quorate.released.queues-test`: `lein run -m quorate.released.queues-store DIR`."
  (:require [clojure.java.io :as io]
            [quorate.kv :as kv]
            [quorate.queues :as q]
            [quorate.raft :as raft]))

(set! *warn-on-reflection* true)

(def ^:private week-ms 604800000)

(defn- fill! [store k]
  (let [queue (q/queue store k)]
    (doseq [id [:dead-1 :dead-2]]
      (q/put!! queue (name id) {:id id})
      (q/dead!! (q/take!! queue) "no address"))
    (q/put!! queue "held" {:id :held})
    (q/take!! queue)
    (q/put!! queue "ready" {:id :ready})
    (doseq [id [:delayed-1 :delayed-2]]
      (q/put!! queue (name id) {:id id, :delay-ms week-ms}))
    (kv/put!! store [:generated-id k] (q/put!! queue "anonymous")))
  (let [log (q/log store k {:keep {:ms week-ms}})]
    (dotimes [n 20] (q/append!! log n))
    (with-open [reader (q/reader log :billing)]
      (into [] (take 15) reader)
      @(q/seen! reader))))

(defn -main
  "Fills one queue and log before a snapshot and another after it, then crashes while holding a job of each queue."
  [root]
  (let [store (kv/open {:this-server "a", :servers ["a"], :log-directory (io/file root "queues"), :log-bytes 1048576
                        :default-command-timeout 30000})]
    (fill! store :before-snapshot)
    @(raft/snapshot! store)
    (fill! store :after-snapshot)
    (.halt (Runtime/getRuntime) 0)))
