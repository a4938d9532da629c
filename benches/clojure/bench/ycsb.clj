(ns bench.ycsb
  "Runs YCSB on one system after another, each with new servers and one client. Started by `benches/ycsb/run.sh`."
  (:require [bench.clients.servers :as servers]
            [bench.harness :as harness]
            [bench.runs :as runs]
            [bench.ycsb.summary :as summary]))

(set! *warn-on-reflection* true)

(def ^:private workloads "E comes last because it adds records." ["A" "B" "C" "E"])
(def ^:private answer-seconds 7200)

(def ^:private defaults
  {"--systems" ["fjall" "sled" "etcd"], "--only" workloads, "--servers" 3, "--threads" 128
   "--records" 1000000, "--record-bytes" 100, "--seconds" 10, "--warm-up" 5, "--report" false})

(def ^:private quick {"--records" 2000, "--threads" 8, "--seconds" 1, "--warm-up" 1})

(defn- start! [system dir n]
  (let [[kind environment] (if (= "etcd" system)
                             ["jetcd" {"ETCD_QUOTA_BACKEND_BYTES" (str (* 8 1024 1024 1024))}]
                             ["quorate" {"STORAGE" system}])
        cluster (doto (servers/start! kind dir :size n :environment environment) servers/by-role)]
    (runs/check-storage! system dir)
    cluster))

(defn- phase! [client cluster request]
  (let [leader  #(:address (first (:leader (servers/by-role cluster))))
        address (leader)
        times   (harness/processor-times)]
    (assoc (harness/ask! client (assoc request :address address) answer-seconds)
           :stolen (harness/stolen times), :leader-changed? (not= address (leader)))))

(defn- measure! [system dir save! settings {:strs [--only --seconds --warm-up]}]
  (let [selected (filter (set --only) workloads)
        _        (run! #(save! % nil) (cons "load" selected))
        version  (when (= "etcd" system) {:etcd (servers/etcd-version)})
        command  (harness/java-command (conj servers/heap "-Xlog:disable" "-Xlog:all=warning:stderr")
                                       "bench.ycsb.client")
        client   (harness/spawn! system command)
        cluster  (start! system dir (:servers settings))
        request  (assoc settings :system system, :seconds --seconds, :warm-up --warm-up)
        measure  #(doto (merge (phase! client cluster (assoc request :phase %)) version) (->> (save! %)))]
    (println "Loading" system)
    (when-not (= (:records settings) (:ok (measure "load")))
      (throw (ex-info "The load is incomplete; see :first-error above." {})))
    (when (some (comp pos? :errors) (mapv measure selected))
      (throw (ex-info "Some operations failed or returned a wrong record; see :errors above." {})))))

(defn -main [& args]
  (let [options  (runs/options defaults quick args)
        settings (into {} (for [k [:servers :threads :records :record-bytes]] [k (options (str "--" (name k)))]))
        file     (partial runs/file "ycsb" options)
        report!  #(let [results (runs/saved (file "edn") settings)]
                    (spit (file "md") (summary/text results settings))
                    (spit (file "svg") (summary/svg results settings)))
        save!    (fn [system phase figures]
                   (runs/save! (file "edn") settings system phase figures)
                   (report!))
        passed?  (or (options "--report")
                     (runs/each-system! (options "--systems") #(measure! %1 %2 (partial save! %1) settings options)))]
    (report!)
    (println (str "\n" (slurp (file "md"))))
    (System/exit (if passed? 0 1))))
