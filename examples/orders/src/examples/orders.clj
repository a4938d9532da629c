(ns examples.orders
  "A shop whose orders are packed by two other processes. One of them is killed while it works."
  (:require [clojure.edn :as edn]
            [clojure.java.io :as io]
            [quorate.data :as d]
            [quorate.kv :as kv]
            [quorate.queues :as q]
            [quorate.raft :as raft])
  (:import (java.lang.management ManagementFactory)
           (java.net InetAddress ServerSocket)
           (java.util List)
           (java.util.concurrent TimeUnit)))

(set! *warn-on-reflection* true)

(def ^:const orders-count "Orders of the story." 60)
(def ^:private ^:const killed-after "So many are packed when a packer is killed." 20)
(def ^:private ^:const patience-ms "How long the story may take." 120000)

(defn- open [servers server directory]
  ;; A killed packer's orders go back after these three seconds, instead of ten.
  (kv/open {:this-server server, :servers servers, :log-directory (str (io/file directory server))
            :session-ms 3000, :log-level :error}))

;; ------------------------------------------------------------------------------------------------------- packers

(defn pack!
  "Packs one order. The result and the acknowledgement commit together, so it takes effect exactly once."
  [store packed who job]
  (Thread/sleep 50)
  (d/dosync store
    (swap! packed update (:number @job) (fnil conj []) who)
    (q/done! job)))

(defn- packer
  "Packs orders until the shop closes its end of the standard input, or this process is killed."
  [servers who directory]
  (let [store  (open servers who directory)
        orders (q/queue store :orders {:timeout-ms 60000})
        packed (d/map store :packed {:timeout-ms 60000})]
    (with-open [_ (q/work! orders (partial pack! store packed who) {:threads 3})]
      (kv/put!! store [:at-work who] true {:timeout-ms 60000})
      (while (read-line)))
    (kv/close store)))

(defn- start-packer
  "Starts a packer as a process like this one."
  ^Process [servers who directory]
  (let [java    (str (io/file (System/getProperty "java.home") "bin" "java"))
        options (.getInputArguments (ManagementFactory/getRuntimeMXBean))
        command (concat [java] options
                        ["-cp" (System/getProperty "java.class.path")
                         "clojure.main" "-m" "examples.orders" (pr-str servers) who (str directory)])]
    (-> (ProcessBuilder. ^List (vec command))
        (.redirectErrorStream true)
        (.redirectOutput (io/file directory (str who ".log")))
        .start)))

;; ---------------------------------------------------------------------------------------------------------- shop

(defn- free-addresses [n]
  (let [sockets (vec (repeatedly n #(ServerSocket. 0 1 (InetAddress/getLoopbackAddress))))]
    (run! #(.close ^ServerSocket %) sockets)
    (map #(str "127.0.0.1:" (.getLocalPort ^ServerSocket %)) sockets)))

(defn- await-packers
  "The cluster survives the loss of a server only once all three have their votes."
  [store]
  (let [deadline (+ (System/currentTimeMillis) patience-ms)]
    (while (not (and (= 2 (kv/count-keys!! store [:at-work] {:timeout-ms 60000}))
                     (= [true true true] (map :voter (:members (raft/status store))))))
      (when (< deadline (System/currentTimeMillis))
        (throw (ex-info "The packers did not start in time; see their logs." {})))
      (Thread/sleep 50))))

(defn- await-packed [packed n]
  (when-not (d/wait-for packed #(<= (long n) (count %)) patience-ms nil)
    (throw (ex-info (str "Only " (count @packed) " orders were packed in time.") {}))))

(defn story
  "Takes orders, kills a packer in the middle, and returns who has packed each order: a map from its number to names.
  Files are in `directory`."
  [directory]
  (.mkdirs (io/file directory))
  (let [servers (zipmap ["shop" "ann" "ben"] (free-addresses 3))
        packers (into {} (for [who ["ann" "ben"]] [who (start-packer servers who directory)]))
        store   (open servers "shop" directory)]
    (try
      (let [orders (q/queue store :orders {:timeout-ms 60000})
            packed (d/map store :packed {:timeout-ms 60000})]
        (await-packers store)
        (dotimes [i orders-count]
          (q/put!! orders {:number i}))
        (println orders-count "orders were taken; Ann and Ben pack them.")
        (await-packed packed killed-after)
        (.destroyForcibly ^Process (packers "ann"))
        (println "Ann is killed, with" (:held @orders) "orders in their hands.")
        (await-packed packed orders-count)
        (println "Packed by Ann:" (count (filter #{["ann"]} (vals @packed)))
                 "- by Ben:" (count (filter #{["ben"]} (vals @packed))))
        (into {} @packed))
      (finally
        (doseq [^Process packer (vals packers)]
          (.close (.getOutputStream packer))
          (when-not (.waitFor packer 10 TimeUnit/SECONDS)
            (.destroyForcibly packer)))
        (kv/close store)))))

(defn -main
  "Without arguments tells the [[story]]; packers are started with theirs."
  [& [servers who directory]]
  (if who
    (packer (edn/read-string servers) who directory)
    (let [packed (story (str "target/orders/" (System/currentTimeMillis)))]
      (println (if (every? #(= 1 (count %)) (vals packed))
                 (str "Every one of the " (count packed) " orders was packed exactly once.")
                 (str "This is wrong: " packed)))))
  (shutdown-agents))
