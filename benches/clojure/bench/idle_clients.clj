(ns bench.idle-clients
  "Measures the CPU time that idle clients, each with a lock and a watch, cost three servers."
  (:require [bench.harness :as harness]
            [bench.process :as process]
            [bench.servers :as servers]))

(set! *warn-on-reflection* true)

(def defaults {:clients 1000})

(def quick {:clients 30})

(defn- sample [client cluster ms]
  (let [roles  (servers/by-role cluster)
        cpu    #(mapv process/cpu-us (concat [client] (:leader roles) (:follower roles)))
        before (cpu)
        _      (Thread/sleep (long ms))
        [own leader & followers] (map #(/ (- %1 %2) ms 10) (cpu) before)]
    {:value leader, :unit "% of a core on the leader"
     :more  {:follower_percent (apply max followers), :client_percent own
             :leader_changed   (not= roles (servers/by-role cluster))}}))

(defn measure! [{:keys [clients quick]}]
  (let [command (process/clojure ["-Xmx6g"] "bench.idle-clients.process")
        cluster (servers/start! :quorate)
        client  (process/start! "clients" command)
        ;; A multiple of the keepalive interval.
        ms      (if quick 3000 6000)]
    (doseq [[n samples] [[0 1] [clients (if quick 1 3)]]]
      (process/ask! client {:op :open, :servers (mapv :address cluster), :n n})
      (Thread/sleep (long ms))
      (dotimes [i samples]
        (harness/row! (assoc (harness/with-noise #(sample client cluster ms))
                             :system "quorate", :variant "idle", :n n, :round (inc i)))))
    (process/ask! client {:op :verify})))
