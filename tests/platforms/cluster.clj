(ns cluster
  "Three servers in one JVM, for what depends on the C library: host names, sockets, threads, clocks, files."
  (:require [quorate.kv :as kv]
            [quorate.raft :as raft])
  (:import (java.net InetAddress ServerSocket)))

(def ^:private names ["a" "b" "c"])

(defn- free-addresses []
  (let [sockets (mapv (fn [_] (ServerSocket. 0 1 (InetAddress/getLoopbackAddress))) names)]
    (zipmap names (for [^ServerSocket socket sockets]
                    (with-open [socket socket]
                      (str "localhost:" (.getLocalPort socket)))))))

(defn- value-of
  "From less than a block of the log to several."
  [n]
  {:n n, :text (.repeat "é" (* 300 n))})

(defn -main
  "Writes, closes the leader, writes again, and reads everything on the former leader. The data goes into `folder`."
  [folder]
  (let [servers (free-addresses)
        ;; An emulator is slow.
        open    #(kv/open {:this-server %, :servers servers, :log-directory (str folder "/" %)
                           :timeout-ms 1500, :default-command-timeout 60000})
        stores  (zipmap names (map open names))
        write!  (fn [store numbers] (run! #(kv/put!! store (str "key/" %) (value-of %)) numbers))
        _       (write! (stores "a") (range 25))
        leader  (:leader (raft/status (stores "a")))
        others  (vals (dissoc stores leader))]
    @(raft/snapshot! (stores leader))
    (kv/close (stores leader))
    (write! (first others) (range 25 50))
    (let [back (open leader)]
      (dotimes [n 50]
        (assert (= (value-of n) (:value (kv/get!! back (str "key/" n))))))
      (run! kv/close (cons back others))))
  (shutdown-agents))
