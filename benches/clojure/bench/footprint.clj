(ns bench.footprint
  "Measures a server's memory with the launcher's default options, and the pauses that those options cause, against
  release 0.5.0."
  (:require [bench.harness :as harness]
            [bench.launcher :as launcher]
            [bench.process :as process]
            [bench.servers :as servers]
            [bench.waiting :as waiting]
            [clojure.java.io :as io]
            [quorate.load :as load]
            [quorate.load.options :as options])
  (:import (java.nio.channels SocketChannel)))

(set! *warn-on-reflection* true)

(def defaults
  {:systems ["quorate" launcher/baseline], :only ["memory" "waiting" "large"], :java-opts nil
   :rounds  3, :seconds 20, :keys 100000, :watchers 10000, :bytes (* 4 1024 1024)})

(def quick {:rounds 1, :seconds 1, :keys 1000, :watchers 100, :bytes 100000})

(def ^:private idle-ms "How long an empty server has run when its memory is read." 5000)

(def ^:private probe-interval-ms 5)

(def ^:private probe-warm-up "The first requests load classes on both sides." 50)

(defn- row! [{:keys [system round]} variant value unit]
  (harness/row! {:system system, :variant variant, :round round, :value value, :unit unit
                 :versus (if (= "quorate" system) [{:system launcher/baseline}] [])}))

(defn- start! [{:keys [system java-opts]} & {:keys [size jvm environment]}]
  (let [ours? (= "quorate" system)]
    (doto (servers/start! :quorate :size size, :environment environment
                          :build (if ours? (launcher/this-build) (launcher/baseline-build))
                          :jvm (cond->> jvm (and ours? java-opts) (cons java-opts)))
      (->> (run! servers/await-health)))))

(defn- load!
  "Runs `quorate.load` with `arguments` against `server`."
  [server & arguments]
  (let [parsed  (options/parse (map str (concat arguments [(str "localhost:" (:http server))])))
        summary (load/run-load (assoc parsed :screen {:terminal? false, :drawn (atom 0), :say (fn [_])}))]
    (when-not (zero? (long (load/exit-status summary)))
      (throw (ex-info (str "The load had " (:errors summary) " errors. " (:why summary)) {})))
    summary))

(defn- memory! [{:keys [seconds], total :keys, :as turn}]
  (let [cluster (start! turn :size 3)
        largest #(apply max (map (comp :memory_mib process/memory) cluster))]
    (Thread/sleep (long idle-ms))
    (row! turn "memory, empty" (largest) "MiB")
    (let [summary (load! (servers/leader cluster) "-c" 64 "-d" (* 2 seconds) "-k" total "--value-size" 128
                         "--mix" "0:1")]
      (row! turn "memory after HTTP puts" (largest) "MiB")
      (row! turn "HTTP puts" (:ops-per-s summary) "per second"))))

(defn- slowest-probe-ms
  "Calls `f` while it sends `server` small requests. Returns the time of the slowest."
  [server f]
  (let [url     (str "http://127.0.0.1:" (:http server) "/_alive")
        _       (dotimes [_ probe-warm-up] (slurp url))
        done    (promise)
        probing (future (loop [slowest 0.0]
                          (if (deref done probe-interval-ms false)
                            slowest
                            (recur (max slowest (double (harness/seconds #(slurp url))))))))]
    (try (f)
         (finally (deliver done true)))
    (* 1000 @probing)))

(defn- pauses!
  "Calls `f` with a new server, and records its longest pauses and its peak memory."
  [{:keys [watchers] :as turn} name f]
  (let [log      (io/file (harness/temporary-directory) "gc.log")
        [server] (start! turn :size 1, :jvm [(str "-Xlog:gc:file=" log)]
                         :environment {"HTTP_CONNECTIONS" (* 2 watchers)})
        slowest  (slowest-probe-ms server #(f server))
        pauses   (map (comp parse-double second) (re-seq #"(?m)Pause .* ([\d.]+)ms$" (slurp log)))]
    (row! turn (str "slowest request, " name) slowest "ms")
    (row! turn (str "longest collection, " name) (reduce max 0.0 pauses) "ms")
    (row! turn (str "peak memory, " name) (:most_mib (process/memory server)) "MiB")))

(defn- waiting! [{:keys [watchers] :as turn}]
  (pauses! turn "waiting clients"
           #(dotimes [_ 3]
              (let [clients (waiting/start-waiting % watchers)]
                (Thread/sleep 2000)
                (waiting/change! %)
                (waiting/await-answers clients)
                (run! (fn [^SocketChannel client] (.close client)) clients)))))

(defn- large! [{:keys [bytes seconds] :as turn}]
  (pauses! turn "large values"
           #(let [summary (load! % "-c" 16 "-d" seconds "-k" 64 "--value-size" bytes "--mix" "3:1")]
              (row! turn "requests, large values" (:ops-per-s summary) "per second"))))

(defn measure! [{:keys [systems only rounds] :as options}]
  (doseq [name           only
          [round system] (harness/turns rounds systems)
          :let           [measure-case! ({"memory" memory!, "waiting" waiting!, "large" large!} name)]]
    (harness/attempt! (str system ", " name) #(measure-case! (assoc options :system system, :round round)))))
