(ns bench.clients
  "Compares Quorate's client with jetcd on etcd and Curator on ZooKeeper, and measures the cost of idle clients. Each
  system has three server processes and a client process."
  (:require [bench.harness :as harness]
            [bench.process :as process]
            [bench.servers :as servers]))

(set! *warn-on-reflection* true)

(def ^:private systems
  {"quorate" {:servers :quorate, :workloads #{:put :get}}
   "jetcd"   {:servers :etcd, :workloads #{:put :get}}
   "curator" {:servers :zookeeper, :workloads #{:put}}})

(def ^:private cases {"put-64" [:put 64], "put-1" [:put 1], "get-64" [:get 64]})

(def defaults
  {:systems (keys systems), :only (conj (vec (keys cases)) "idle"), :rounds 5, :seconds 1, :warm-up 40, :clients 1000})

(def quick {:rounds 1, :warm-up 1, :clients 30})

(defn- start! [system main jvm-options]
  (let [command (process/clojure jvm-options (str "bench.clients." main))]
    {:system system, :cluster (servers/start! (:servers (systems system))), :client (process/start! system command)}))

(defn- observe
  "The row `(f roles)`, given the servers by role, with the `:cpu-us` of client, leader and followers."
  [{:keys [client cluster]} f]
  (let [roles  (servers/by-role cluster)
        cpu    #(mapv process/cpu-us (concat [client] (:leader roles) (:follower roles)))
        before (cpu)]
    (-> (harness/with-noise #(f roles))
        (assoc :cpu-us (mapv - (cpu) before))
        (assoc-in [:more :leader_changed] (not= roles (servers/by-role cluster))))))

(defn- load! [{:keys [system client] :as running} [workload n] via ms]
  (let [ask #(process/ask! client {:address (:address (first (via %))), :workload workload, :n n, :ms ms})
        {:keys [ops_per_s total more], [own & others] :cpu-us} (observe running ask)]
    {:system system, :ops_per_s ops_per_s
     :more (assoc more :client_cpu_us (/ own total), :server_cpu_us (/ (reduce + others) total))}))

(defn- able [running workload]
  (filter #(workload (:workloads (systems (:system %)))) running))

(defn- warm-up!
  "Prints the rates, which show whether the JIT compilers have finished. Gets share most of their code with puts."
  [running workloads seconds]
  (doseq [[i workload] (map-indexed vector workloads)
          system (able running workload)
          :let   [ms    (if (zero? i) (* 1000 seconds) (* 400 seconds))
                  vias  (take (max 2 (quot ms 4000)) (cycle [:leader :follower]))
                  rates (mapv #(:ops_per_s (load! system [workload 64] % (quot ms (count vias)))) vias)]]
    (println "Warm-up of" (:system system) (name workload) "(leader follower):" (partition-all 2 (map long rates)))))

(defn- round!
  "Measures one case on each of `rivals`, through the leader and through a follower."
  [rivals [workload n :as each] round ms]
  (let [[leader follower] (mapv (fn [via] (mapv #(load! % each via ms) rivals)) [:leader :follower])
        ;; A random server is the leader one time in three.
        random (map (fn [{:keys [system], one :ops_per_s} {other :ops_per_s}]
                      {:system system, :ops_per_s (/ (+ one other other) 3)})
                    leader follower)]
    (doseq [[via rows] [["leader" leader] ["follower" follower] ["random server" random]]
            :let [peers (map :ops_per_s (remove (comp #{"quorate"} :system) rows))]
            row  (concat rows (when (seq peers) [{:system "faster peer", :ops_per_s (apply max peers)}]))]
      (harness/row! (cond-> (assoc row :variant (str (name workload) " via " via), :n n, :round round)
                      (= "quorate" (:system row)) (assoc :versus [{:system "faster peer"}]))))))

(defn- compare! [selected {:keys [systems rounds seconds warm-up]}]
  (let [running (mapv #(start! % % process/heap) systems)]
    (warm-up! running (distinct (map first selected)) warm-up)
    (doseq [round (range 1 (inc rounds)), [workload :as each] selected
            :let [rivals (able running workload)]]
      (round! (take (count rivals) (drop round (cycle rivals))) each round (* 1000 seconds)))))

(defn- idle! [{:keys [clients quick]}]
  (let [{:keys [client cluster] :as running} (start! "quorate" "idle" ["-Xmx6g"])
        ;; A multiple of the keepalive interval.
        ms (if quick 3000 6000)]
    (doseq [[n samples] [[0 1] [clients (if quick 1 3)]]]
      (process/ask! client {:op :open, :servers (mapv :address cluster), :n n})
      (Thread/sleep (long ms))
      (dotimes [i samples]
        (let [{:keys [cpu-us more]}    (observe running (fn [_] (Thread/sleep (long ms))))
              [own leader & followers] (map #(/ % ms 10) cpu-us)]
          (harness/row! {:system "quorate", :variant "idle", :n n, :round (inc i)
                         :value leader, :unit "% of a core on the leader"
                         :more (assoc more :follower_percent (apply max followers), :client_percent own)}))))
    (process/ask! client {:op :verify})))

(defn measure! [{:keys [only] :as options}]
  (when-let [selected (seq (keep cases only))]
    (harness/attempt! "load" #(compare! selected options)))
  (when (some #{"idle"} only)
    (idle! options)))
