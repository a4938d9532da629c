(ns bench.coordination.quorate
  "The coordination workloads on three Quorate servers in this JVM, with one client each."
  (:require [bench.coordination.load :as load]
            [bench.harness :as harness]
            [clojure.java.io :as io]
            [quorate.kv :as kv]
            [quorate.locks :as l]
            [quorate.raft :as raft]))

(set! *warn-on-reflection* true)

(defn- open-clients
  "Returns the clients, the leader's first. They use TCP, as Curator's must."
  [dir]
  (let [[servers gateways] (repeatedly #(harness/free-addresses ["a" "b" "c"]))
        members (into {} (for [server (keys servers)]
                           [server (kv/open {:this-server server, :servers servers, :log-directory (io/file dir server)
                                             :clients     {:listen (gateways server)}, :log-level :warn})]))]
    (doseq [member (vals members)]
      (harness/wait-for "three voters" #(= 3 (count (filter :voter (:members (raft/status member)))))))
    (mapv #(kv/connect {:servers [(gateways %)], :connect-timeout-ms 60000, :default-command-timeout 60000
                        :log-level :warn})
          (sort-by #(not= :leader (:role (raft/status (members %)))) (keys members)))))

(defn- workloads [stores]
  (let [on   #(nth stores (mod % 3))
        lock (fn [store lock-name] #(deref (l/release! (l/acquire!! store lock-name))))]
    (dotimes [i 48]
      (kv/put!! (on i) [:k i] load/payload))
    {:put      (fn [i] #(kv/put!! (on i) [:k i] load/payload))
     :own-lock (fn [i] (lock (on i) [:own i]))
     :one-lock (fn [i] (lock (on i) :one))}))

(defn -main []
  (load/serve! (comp workloads open-clients)))
