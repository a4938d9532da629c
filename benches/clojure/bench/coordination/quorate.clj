(ns bench.coordination.quorate
  "The coordination workloads on three Quorate servers in this JVM."
  (:require [bench.coordination.load :as load]
            [bench.harness :as harness]
            [clojure.java.io :as io]
            [quorate.data :as d]
            [quorate.kv :as kv]
            [quorate.locks :as l]
            [quorate.queues :as q]
            [quorate.raft :as raft]))

(set! *warn-on-reflection* true)

(defn- open-stores
  "Returns the stores, the leader first."
  [dir]
  (let [servers (harness/free-addresses ["a" "b" "c"])
        stores  (mapv #(kv/open {:this-server %, :servers servers, :log-directory (io/file dir %), :log-level :warn
                                 :default-command-timeout 60000})
                      (keys servers))]
    (doseq [store stores]
      (harness/wait-for "three voters" #(= 3 (count (filter :voter (:members (raft/status store)))))))
    (vec (sort-by #(not= :leader (:role (raft/status %))) stores))))

(defn- workloads [stores]
  (let [on   #(nth stores (mod % 3))
        lock (fn [store lock-name] #(deref (l/release! (l/acquire!! store lock-name))))]
    (dotimes [i 48]
      (kv/put!! (on i) [:k i] load/payload))
    {:put       (fn [i] #(kv/put!! (on i) [:k i] load/payload))
     :get-local (fn [i] #(kv/get!! (on i) [:k i] {:consistency :local}))
     :own-lock  (fn [i] (lock (on i) [:own i]))
     :one-lock  (fn [i] (lock (on i) :one))
     :swap      (fn [i] (let [counter (d/atom (on i) :n 0)] #(swap! counter inc)))
     :queue     (fn [i] (let [jobs (q/queue (on i) :jobs)]
                          #(do (q/put!! jobs load/payload)
                               (q/done!! (q/take!! jobs)))))}))

(defn -main []
  (load/serve! (comp workloads open-stores)))
