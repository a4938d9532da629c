(ns bench.clients
  "Compares Quorate's client with jetcd on etcd and Curator on ZooKeeper, and measures the cost of idle clients. Each
  system has three server processes and a client process. Started by `benches/clients/run.sh`."
  (:require [bench.clients.servers :as servers]
            [bench.clients.summary :as summary]
            [bench.harness :as harness]
            [bench.runs :as runs]
            [clojure.java.io :as io])
  (:import (java.time Duration)
           (java.util.logging Level Logger)))

(set! *warn-on-reflection* true)

(def ^:private part "clients")
(def ^:private answer-seconds 600)

(def ^:private systems "Their workloads." {"quorate" #{:put :get}, "jetcd" #{:put :get}, "curator" #{:put}})
(def ^:private cases {"put-64" [:put 64], "put-1" [:put 1], "get-64" [:get 64]})

(def ^:private defaults
  {"--systems" (keys systems), "--only" (conj (vec (keys cases)) "idle")
   "--rounds" 5, "--seconds" 1, "--warm-up" 40, "--clients" 1000})

(def ^:private quick {"--rounds" 1, "--warm-up" 1, "--clients" 30})

(defn- cpu-us [{:keys [^Process process]}]
  (/ (.toNanos ^Duration (.get (.totalCpuDuration (.info process)))) 1e3))

(defn- observe
  "Calls `f` with the servers by role. Returns its `:result`, and the `:cpu-us` of client, leader and followers."
  [{:keys [client cluster]} f]
  (let [roles     (servers/by-role cluster)
        processes (concat [client] (:leader roles) (:follower roles))
        times     (harness/processor-times)
        before    (mapv cpu-us processes)
        result    (f roles)
        spent     (mapv - (mapv cpu-us processes) before)]
    {:result result
     :cpu-us spent
     :more   {:stolen (harness/stolen times), :leader_changed (not= roles (servers/by-role cluster))}}))

(defn- start! [dir system main jvm-options]
  ;; The JVM would write its own warnings to stdout, among the answers.
  (let [command (harness/java-command (conj jvm-options "-Xlog:disable" "-Xlog:all=warning:stderr")
                                      (str "bench.clients." main))]
    {:system  system
     :cluster (doto (servers/start! system dir) servers/by-role)
     :client  (harness/spawn! system command)}))

(defn- measure! [{:keys [system client] :as running} [workload n] via ms]
  (let [ask #(harness/ask! client {:address (:address (first (via %))), :workload workload, :n n, :ms ms}
                           (+ answer-seconds (quot ms 1000)))
        {{:keys [rate total]} :result, [own & others] :cpu-us, more :more} (observe running ask)]
    {:system system, :variant (name workload), :n n, :ops_per_s (harness/rounded rate)
     :more (assoc more :via (name via)
                  :client_cpu_us (harness/rounded (/ own total))
                  :server_cpu_us (harness/rounded (/ (reduce + others) total)))}))

(defn- able [running workload]
  (filter #(workload (systems (:system %))) running))

(defn- turns
  "The measurements of a round. A different system goes first in each."
  [running selected round]
  (for [[workload :as each] selected
        via    [:leader :follower]
        :let   [rivals (able running workload)]
        system (take (count rivals) (drop round (cycle rivals)))]
    [system each via]))

(defn- warm-up!
  "Prints the rates, which show whether the JIT compilers have finished. Gets share most of their code with puts."
  [running workloads seconds]
  (doseq [[i workload] (map-indexed vector workloads)
          system (able running workload)
          :let   [ms    (if (zero? i) (* 1000 seconds) (* 400 seconds))
                  vias  (take (max 2 (quot ms 4000)) (cycle [:leader :follower]))
                  rates (mapv #(:ops_per_s (measure! system [workload 64] % (quot ms (count vias)))) vias)]]
    (println "Warm-up of" (:system system) (name workload) "(leader follower):" (partition-all 2 (map long rates)))))

(defn- compare! [dir selected {:strs [--systems --rounds --seconds --warm-up]}]
  (let [running (mapv #(start! dir % % servers/heap) --systems)]
    (warm-up! running (distinct (map first selected)) --warm-up)
    (vec (for [round (range 1 (inc --rounds))
               :let  [_ (println "Round" round)]
               [system each via] (turns running selected round)]
           (doto (assoc (measure! system each via (* 1000 --seconds)) :round round)
             (->> (harness/row! part)))))))

(defn- idle-row! [running n ms]
  (let [{:keys [cpu-us more]}       (observe running (fn [_] (Thread/sleep (long ms))))
        [client leader & followers] (map #(harness/rounded (/ % ms 10)) cpu-us)]
    (doto {:system "quorate", :variant "idle", :n n
           :more (assoc more :leader_percent leader, :follower_percent (apply max followers), :client_percent client)}
      (->> (harness/row! part)))))

(defn- idle! [dir {:strs [--clients --quick]}]
  (let [{:keys [client cluster] :as running} (start! dir "quorate" "idle" ["-Xmx6g"])
        ;; A multiple of the keepalive interval.
        ms     (if --quick 3000 6000)
        sample (fn [n times]
                 (let [began (System/nanoTime)]
                   (harness/ask! client {:op :open, :servers (mapv :address cluster), :n n} answer-seconds)
                   (println n "idle clients are ready after" (quot (- (System/nanoTime) began) 1000000) "ms"))
                 (Thread/sleep (long ms))
                 (vec (repeatedly times #(idle-row! running n ms))))
        rows   (into (sample 0 1) (sample --clients (if --quick 1 3)))]
    (harness/ask! client {:op :verify} answer-seconds)
    rows))

(defn -main [& args]
  (.setLevel (Logger/getLogger "") Level/WARNING)
  (let [{:strs [--only --systems] :as options} (runs/options defaults quick args)
        selected (seq (keep cases --only))
        version  (when (and selected (some #{"jetcd"} --systems)) (str "etcd " (servers/etcd-version) "\n"))
        dir      (harness/temporary-directory)
        file     (io/file (.getParentFile (harness/rows-file part)) (str part ".md"))
        save!    #(spit file (str (summary/text %1 %2) version))]
    (.addShutdownHook (Runtime/getRuntime) (Thread. #(do (runs/kill-children!) (harness/delete-tree! dir))))
    (harness/begin! part)
    (.delete file)
    (let [load (when selected (compare! (io/file dir "load") selected options))]
      (save! load nil)
      (runs/kill-children!)
      (when (some #{"idle"} --only)
        (save! load (idle! (io/file dir "idle") options))))
    (println (str "\n" (slurp file)))
    (shutdown-agents)))
