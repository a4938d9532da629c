(ns quorate.cluster.holder
  "A process that holds the lock `:work`, for `quorate.cluster.locks-test`. Arguments: the servers as an EDN map, its
  own name, its folder. Prints `held` with the token once it has the lock, and `lost` if it loses it. Closes its store
  at the end of its input."
  (:require [clojure.edn :as edn]
            [quorate.kv :as kv]
            [quorate.locks :as l]))

(set! *warn-on-reflection* true)

(defn -main [servers server folder]
  (let [store (kv/open {:this-server server, :servers (edn/read-string servers), :log-directory folder
                        :session-ms 10000})
        grant (l/acquire!! store
                           :work {:timeout-ms 60000, :note "another process", :on-lost (fn [_] (println "lost"))})]
    (println "held" (:token grant))
    (while (read-line))
    (kv/close store)
    (shutdown-agents)))
