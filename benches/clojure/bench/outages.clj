(ns bench.outages
  "Applies lasting faults to five servers of Quorate and of etcd, and measures the outage on the healthy ones. Both
  systems get each fault at the same time, so a busy machine affects both. docs/benchmarks.md has the method."
  (:require [bench.harness :as harness]
            [bench.outages.faults :as faults]
            [bench.outages.figures :as figures]
            [bench.outages.hosts :as hosts]
            [bench.outages.probes :as probes]
            [bench.process :as process]
            [bench.servers :as servers]
            [clojure.string :as str])
  (:import (clojure.lang ExceptionInfo)
           (java.nio.file Files Path)))

(set! *warn-on-reflection* true)

(def defaults
  "`:hold` is how long a fault lasts at least, in election timeouts."
  {:systems ["quorate" "etcd"], :only (mapv :name faults/all), :rounds 3, :hold 20})

(def quick {:only ["crash" "needed-follower" "stalled-disk"], :rounds 1, :hold 8})

(def ^:private election-ms 500)

(def ^:private heartbeat-ms 100)

(def ^:private size 5)

(defn- now
  "In election timeouts."
  []
  (/ (System/nanoTime) 1e6 election-ms))

(defn- start! [system number router?]
  {:system  system
   :title   (if (= :etcd system) (str "etcd " (servers/version :etcd)) "Quorate")
   :servers (atom (servers/start! system
                                  :size size
                                  :hosts (when router? (mapv #(hosts/create! number %) (range size)))
                                  :jvm ["-Xmx256m" "-XX:TieredStopAtLevel=1" "-XX:+UseSerialGC"]
                                  :environment (cond-> {"PATH" (System/getenv "PATH")}
                                                 (= :quorate system) (assoc "INSECURE" true))
                                  :arguments (case system
                                               :quorate ["--election-timeout-ms" election-ms
                                                         "--heartbeat-ms" heartbeat-ms]
                                               :etcd ["--election-timeout" election-ms
                                                      "--heartbeat-interval" heartbeat-ms])))})

(defn- probe-until!
  "Sends the requests of `probes` four times per election timeout, until `(done?)`."
  [what probes done?]
  (let [due (atom (now))]
    (harness/wait-for what (fn []
                             (when (<= @due (now))
                               (swap! due #(max (now) (+ % 0.25)))
                               (run! probes/send! probes))
                             (done?)))))

(defn- retransmitting?
  "Whether a connection of the server's host is still backing off after lost packets; see proc_net(5)."
  [server]
  (some (fn [line]
          (let [[_ _ _ state _ _ retransmissions] (str/split (str/trim line) #"\s+")]
            (and (= "01" state) (not= "00000000" retransmissions))))
        (Files/readAllLines (Path/of "/proc" (into-array [(str (process/pid server)) "net" "tcp"])))))

(defn- alive? [server]
  (.isAlive ^Process (:process server)))

(defn- leads? [server]
  (= :leader ((:role server) server)))

(defn- warm-up!
  "A new JVM loads classes during its first requests, which would count as an outage."
  [{:keys [system servers]}]
  (servers/by-role @servers)
  (let [probes (mapv #(probes/probe system % now) @servers)]
    (probe-until! (str "the warm-up of " (name system)) probes
                  (fn [] (every? #(<= 5 (count (:expiry (probes/successes %)))) probes)))))

(defn- recover!
  "Restarts the servers that have ended, and waits until no trace of the last fault could prolong the next."
  [{:keys [servers] :as cluster}]
  (when-not (every? alive? @servers)
    (reset! servers (mapv #(if (alive? %) % (servers/launch! %)) @servers))
    (warm-up! cluster))
  (harness/wait-for "connections to recover" #(not-any? retransmitting? (filter :launcher @servers))))

(defn- serving? [probe]
  (every? (fn [times] (some #(< (- (now) 2) %) times)) (vals (probes/successes probe))))

(defn- observe!
  "Keeps probing while a fault that began at `from` lasts, and returns the outages."
  [probes from hold]
  (let [until (+ (now) hold)]
    (probe-until! "the end of a trial" probes
                  (fn [] (every? #(figures/decided? % until (now)) (mapcat (comp vals probes/successes) probes))))
    (figures/outages (map probes/successes probes) from (now))))

(defn- while-probing
  "Returns `(f)`. The requests go on meanwhile, or its duration would count as an outage."
  [probes f]
  (let [result (future (f))]
    (probe-until! "a step of the trial" probes #(realized? result))
    @result))

(defn- skipped
  "Causes a fault. Returns nil, or the trial if the machine cannot apply it."
  [cause! leader followers]
  (try (cause! leader followers)
       nil
       (catch ExceptionInfo e {:skipped (str/replace (ex-message e) #"\s+" " ")})))

(defn- trial!
  "The outages under one fault, or why it was `:skipped`. Ends the fault."
  [{:keys [system servers]} {:keys [cause! healthy]} hold]
  (let [all (into {} (for [server @servers] [(:id server) (probes/probe system server now)]))]
    (probe-until! (str "writes, reads and expiry on every server of " (name system)) (vals all)
                  #(every? serving? (vals all)))
    (binding [faults/*repairs* (atom ())]
      (let [{[leader] :leader, followers :follower} (while-probing (vals all) #(servers/by-role @servers))
            followers (shuffle followers)
            served    (healthy leader followers)
            probes    (map (comp all :id) served)
            from      (now)]
        (try (or (while-probing probes #(skipped cause! leader followers))
                 (let [outages (observe! probes from hold)]
                   (run! process/check-alive! served)
                   (assoc outages :more {:leader_exited  (not (alive? leader))
                                         :leader_changed (boolean (some leads? (remove #{leader} served)))})))
             (finally (run! #(%) @faults/*repairs*)))))))

(defn- together
  "Like `mapv`, with a thread for each item."
  [f items]
  (mapv deref (mapv #(future (f %)) items)))

(defn- rows! [cluster fault round {:keys [skipped more] :as trial}]
  (let [row {:system (:title cluster), :round round}]
    (if skipped
      (harness/row! (assoc row :variant (:name fault), :more {:skipped skipped}))
      (doseq [operation figures/operations]
        (harness/row! (assoc row :variant (str (:name fault) ", " (name operation)), :value (operation trial)
                             :unit (str "election timeouts (" (long figures/limit) ": no recovery)")
                             :more more))))))

(defn measure! [{:keys [systems only rounds hold]}]
  (let [router?  (hosts/become-router!)
        clusters (vec (map-indexed #(start! (keyword %2) (inc %1) router?) systems))
        trials   (atom [])]
    (together warm-up! clusters)
    (try (doseq [round (range 1 (inc rounds)), fault faults/all :when (some #{(:name fault)} only)]
           (together recover! clusters)
           (doseq [[cluster trial] (together (fn [cluster] [cluster (harness/with-noise #(trial! cluster fault hold))])
                                             clusters)]
             (rows! cluster fault round trial)
             (swap! trials conj (assoc trial :fault (:title fault), :system (:title cluster)))))
         (finally (println (str "\nOutages in election timeouts of " election-ms " ms: median (maximum).\n\n"
                                (figures/table @trials)))))))
