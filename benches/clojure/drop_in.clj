(ns drop-in
  "Measures code written for fluree/raft on Quorate: three durable nodes in one JVM, a state machine with its own
  snapshot functions at fluree's default threshold, and the load on the leader. Runs with the native transport and with
  one of the user.

  A closed loop: a fixed number of entries is in flight, and each answer sends the next."
  (:require [bench.harness :as harness]
            [clojure.java.io :as io]
            [quorate.raft :as raft])
  (:import (java.io File)
           (java.util.concurrent Executors ExecutorService Semaphore)
           (java.util.concurrent.atomic AtomicLong)))

(set! *warn-on-reflection* true)

(def ^:private servers ["server1" "server2" "server3"])
(def ^:private warm-up-seconds 2)

;; The user's functions, with fluree/raft's conventions.

(defn- snapshot-file ^File [directory index]
  (io/file directory (str index ".snapshot")))

(defn- user-functions [^File directory]
  (.mkdirs directory)
  (let [state (atom {})]
    {:state-machine    (fn [{:keys [op k v]} _raft-state]
                         (case op
                           :set (do (swap! state assoc k v) true)))
     :snapshot-write   (fn [index done]
                         (let [value @state]
                           (future (spit (snapshot-file directory index) (pr-str value))
                                   (done))))
     :snapshot-reify   (fn [index] (reset! state (read-string (slurp (snapshot-file directory index)))))
     :snapshot-xfer    (fn [index _part] {:parts 1, :data (slurp (snapshot-file directory index))})
     :snapshot-install (fn [{:keys [snapshot-index snapshot-data]}]
                         (spit (snapshot-file directory snapshot-index) snapshot-data))}))

(defn- carrier
  "A `:send-rpc-fn` that passes each message to the other node on a thread of `pool`."
  [nodes ^ExecutorService pool]
  (fn [_raft-state server op data cb]
    (.execute pool (fn []
                     (when-let [node (get @nodes server)]
                       (raft/invoke-rpc node op data cb))))))

(defn- start! [directory nodes more server]
  (let [own (io/file directory server)]
    (swap! nodes assoc server
           (raft/start (merge {:this-server server, :log-directory (io/file own "raft"), :log-level :error}
                              (user-functions (io/file own "snapshots"))
                              more)))))

(defn- run-for!
  "The number of entries answered within `seconds`, with `in-flight` entries at a time."
  [node in-flight seconds]
  (let [permits  (Semaphore. in-flight)
        answered (AtomicLong.)
        failed   (AtomicLong.)
        end      (+ (System/nanoTime) (* 1000000000 (long seconds)))
        answer   (fn [result]
                   (.incrementAndGet (if (true? result) answered failed))
                   (.release permits))]
    (loop [i 0]
      (.acquire permits)
      (when (< (System/nanoTime) end)
        (raft/new-entry node {:op :set, :k (rem i 1000), :v {:name "a value of some size", :n i}} answer 20000)
        (recur (inc i))))
    (let [n (.get answered)]
      (.release permits)
      (.acquire permits in-flight)
      (when (pos? (.get failed))
        (throw (ex-info (str (.get failed) " entries failed.") {})))
      n)))

(defn- measured! [transport node seconds]
  (doseq [in-flight [1 64]]
    (run-for! node in-flight warm-up-seconds)
    (harness/row! {:system "quorate clojure", :variant (str transport " transport"), :n in-flight, :seconds seconds
                   :ops_per_s (/ (run-for! node in-flight seconds) seconds)})))

(defn- bench! [transport more seconds]
  (let [directory (harness/temporary-directory)
        nodes     (atom {})
        pool      (Executors/newFixedThreadPool 3)]
    (try
      (run! #(start! directory nodes (more nodes pool) %) servers)
      (measured! transport (harness/wait-for "a leader" #(first (filter raft/leader? (vals @nodes)))) seconds)
      (finally
        (run! raft/close (vals @nodes))
        (.shutdownNow pool)))))

(def defaults {:seconds 5})

(def quick {:seconds 1})

(defn measure! [{:keys [seconds]}]
  (bench! "native" (constantly {:servers (harness/free-addresses servers)}) seconds)
  (bench! "user" (fn [nodes pool] {:servers servers, :send-rpc-fn (carrier nodes pool)}) seconds))
