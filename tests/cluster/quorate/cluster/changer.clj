(ns quorate.cluster.changer
  "A process that changes a shared atom again and again, for `quorate.cluster.data-test`. Arguments: the servers as an
  EDN map, its own name, its folder, and a name for this start, under which the atom's value, a map, has the number of
  its changes.

  Prints `opened TOTAL` with the sum of all numbers, `changed` after each change, and `heard FROM TO` for each call of
  its watch. At the first line of its input it stops changing and prints `stopped`, at the second it prints the
  cluster's value, and at the third it closes its store."
  (:require [clojure.edn :as edn]
            [quorate.data :as d]
            [quorate.kv :as kv]))

(set! *warn-on-reflection* true)

(defn- say! [& words]
  (locking #'say!
    (apply println words)))

(defn- total [counts]
  (reduce + (vals counts)))

(defn -main [servers server folder start]
  (let [store    (kv/open {:this-server server, :servers (edn/read-string servers), :log-directory folder
                           :log-level :error})
        counts   (d/atom store :counts {} {:timeout-ms 60000})
        stopped? (promise)]
    (say! "opened" (total @counts))
    (add-watch counts :me (fn [_ _ old new] (say! "heard" (total old) (total new))))
    (let [changes (future
                    (while (not (realized? stopped?))
                      (swap! counts update start (fnil inc 0))
                      (say! "changed")
                      ;; Without a pause, the process with the shortest way to the leader would win nearly always.
                      (Thread/sleep 10)))]
      (read-line)
      (deliver stopped? true)
      @changes
      (say! "stopped"))
    (read-line)
    (let [value (deref counts 60000 nil)]
      (d/await counts)
      (say! "value" (pr-str value)))
    (read-line)
    (kv/close store)
    (shutdown-agents)))
