(ns quorate.released.cluster-store
  "Writes the directories of a cluster that is killed under load, for `quorate.released.cluster-test`. It must load on
  every release.

  Each server is a process with two nodes, a store and a reducer. Both take a snapshot halfway. Server a leads both, and
  its logs end in entries that no other server has acknowledged."
  (:require [clojure.edn :as edn]
            [clojure.java.io :as io]
            [clojure.java.shell :as shell]
            [quorate.kv :as kv]
            [quorate.raft :as raft])
  (:import (java.lang ProcessBuilder$Redirect)
           (java.util List)
           (java.util.concurrent CompletableFuture)))

(set! *warn-on-reflection* true)

(def machine
  "Released data was computed by this reducer: never change it."
  {:initial-state {:seen []}
   :reducer       (fn [state n _] [(-> state (update :seen conj n) (assoc :last (float n))) n])})

(def ^:private names ["a" "b" "c"])
(def ^:private kinds ["store" "reducer"])
(def ^:private pause-ms "Between two writes of a server." 40)

(defn- addresses [first-port]
  (zipmap kinds (for [ports (partition 3 (iterate inc (inc first-port)))]
                  (zipmap names (map #(str "127.0.0.1:" %) ports)))))

;; --- a server

(defn- write-forever!
  "Does not wait for answers. Appends each acknowledged number to a file, which outlives the process."
  [root server {:strs [store reducer]}]
  (let [note! #(locking root (spit (io/file root (str %1 "-" server ".acknowledged")) (str %2 "\n") :append true))]
    (doseq [n (iterate #(+ % 3) (.indexOf ^List names server))]
      (.thenRun ^CompletableFuture (kv/put! store [:n n] (- n)) #(note! "store" n))
      (raft/new-entry reducer n #(when (= n %) (note! "reducer" n)))
      (Thread/sleep (long pause-ms)))))

(defn- serve
  "Answers one command per line, for both nodes."
  [root first-port server]
  (let [config (fn [kind] {:this-server   server, :servers ((addresses first-port) kind), :timeout-ms 4000
                           :log-directory (io/file root kind server), :log-bytes 1048576, :log-level :error
                           :default-command-timeout 120000})
        nodes  {"store" (kv/open (config "store")), "reducer" (raft/start (merge (config "reducer") machine))}
        each   #(update-vals nodes %)]
    (doseq [command (take-while some? (repeatedly read-line))]
      (prn (case command
             "status"   (each #(select-keys (raft/status %) [:leader :members :level :last-log-index :committed-index]))
             "lead"     (each #(or (raft/leader? %) (some? @(raft/transfer-leader! % server))))
             "write"    (some? (future (write-forever! root server nodes)))
             "snapshot" (each #(deref (raft/snapshot! %))))))))

;; --- the cluster

(defn- launch ^Process [root first-port server]
  (let [^List command [(str (System/getProperty "java.home") "/bin/java") "-cp" (System/getProperty "java.class.path")
                       (str "-Dquorate.library=" (System/getProperty "quorate.library"))
                       "clojure.main" "-m" "quorate.released.cluster-store" root (str first-port) "serve" server]]
    (.start (.redirectError (ProcessBuilder. command) ProcessBuilder$Redirect/INHERIT))))

(defn- ask [^Process process command]
  (doto (.outputWriter process) (.write (str command "\n")) .flush)
  (or (edn/read-string (.readLine (.inputReader process)))
      (throw (ex-info (str "A server exited at the command " command ". Its output is above.") {}))))

(defn- await! [what f]
  (or (some (fn [_] (Thread/sleep 500) (f)) (range 360))
      (throw (ex-info (str "Timed out waiting for " what ".") {}))))

(defn- acknowledgements [root kind servers]
  (for [server servers] (doto (io/file root (str kind "-" server ".acknowledged")) (spit "" :append true))))

(defn- acknowledged [root kind servers]
  (vec (sort (mapcat #(edn/read-string (str "[" (slurp %) "]")) (acknowledgements root kind servers)))))

(defn- run-until-tail!
  "Returns the number of uncommitted entries in each of the leader's logs."
  [root servers [leader & followers :as processes]]
  (let [statuses #(mapcat (fn [process] (vals (ask process "status"))) processes)
        writes!  #(await! "writes" (fn [] (every? (fn [kind] (< % (count (acknowledged root kind servers)))) kinds)))
        tails    #(update-vals (ask leader "status") (fn [{:keys [last-log-index committed-index]}]
                                                       (- last-log-index committed-index)))]
    (await! "the voters" (fn [] (every? #(<= (count servers) (count (filter :voter (:members %)))) (statuses))))
    (ask leader "lead")
    (await! "the transfer" #(every? (comp #{"a"} :leader) (statuses)))
    ;; A release saves its format number by a poll.
    (Thread/sleep 5000)
    (run! #(ask % "write") processes)
    (writes! 100)
    (run! #(ask % "snapshot") processes)
    (writes! (+ 100 (count (acknowledged root "store" servers))))
    ;; A leader that saw its followers' connections close might refuse writes instead of logging them.
    (apply shell/sh "kill" "-STOP" (map #(str (.pid ^Process %)) followers))
    (await! "an uncommitted tail" #(let [found (tails)] (when (every? pos? (vals found)) found)))))

(defn- record! [root first-port servers]
  (.mkdirs (io/file root))
  (let [processes (mapv #(launch root first-port %) servers)
        tails     (try (run-until-tail! root servers processes)
                       (finally (run! #(.waitFor (.destroyForcibly ^Process %)) processes)))]
    (spit (io/file root "cluster.edn")
          (into {:first-port first-port}
                (for [kind kinds]
                  [kind {:servers      ((addresses first-port) kind)
                         :uncommitted  (tails kind)
                         :acknowledged (acknowledged root kind servers)}])))
    (run! io/delete-file (mapcat #(acknowledgements root % servers) kinds))))

(defn -main
  "Starts the `servers`, which are a, b and possibly c, on the six ports after `first-port`. Writes store/SERVER,
  reducer/SERVER and cluster.edn to `root`."
  [root first-port & servers]
  (if (= "serve" (first servers))
    (serve root (parse-long first-port) (second servers))
    (record! root (parse-long first-port) servers))
  (shutdown-agents))
