(ns quorate.cluster.consumer
  "A process that takes two jobs of the queue `:jobs` and reads the log `:events` as `:billing`, for
  `quorate.cluster.queues-test`. Arguments: the servers as an EDN map, its own name, its folder. It puts the jobs and
  entries itself, and prints `ready` when it has two of each."
  (:require [clojure.edn :as edn]
            [quorate.kv :as kv]
            [quorate.queues :as q]))

(set! *warn-on-reflection* true)

(defn -main [servers server folder]
  (let [store  (kv/open {:this-server server, :servers (edn/read-string servers), :log-directory folder
                         :session-ms 10000})
        queue  (q/queue store :jobs {:timeout-ms 60000})
        log    (q/log store :events {:timeout-ms 60000})
        reader (q/reader log :billing)]
    (dotimes [n 4]
      (q/put!! queue n)
      (q/append!! log n))
    (println "took" (mapv deref [(q/take!! queue) (q/take!! queue)]))
    (println "read" (into [] (take 2) reader))
    @(q/seen! reader)
    (println "ready")
    (while (read-line))
    (kv/close store)
    (shutdown-agents)))
