(ns bench.timers
  "How late TTLs and delayed jobs are, as a client of three servers sees them: in an idle cluster, and while a backlog
  of jobs falls due."
  (:require [bench.harness :as harness]
            [bench.servers :as servers]
            [quorate.kv :as kv]
            [quorate.queues :as q])
  (:import (java.time Duration Instant)
           (java.util.concurrent LinkedBlockingQueue TimeUnit)))

(set! *warn-on-reflection* true)

(def defaults {:samples 150, :jobs 100000, :lead-seconds 60})

(def quick {:samples 10, :jobs 5000, :lead-seconds 5})

(defn- nanos-after [^Instant deadline]
  (.toNanos (Duration/between deadline (Instant/now))))

(defn- report! [variant nanos]
  (when (some neg? nanos)
    (throw (ex-info (str "A timer fired early: " variant) {:nanos (apply min nanos)})))
  (let [histogram (harness/histogram)]
    (run! #(.recordValue histogram (long %)) nanos)
    (harness/row! (assoc (harness/latencies histogram) :system "quorate", :variant variant))))

(defn- deletions
  "A function that waits for the next deletion below `[:timer]`, and returns its key and its time."
  [store]
  (let [seen (LinkedBlockingQueue.)]
    (kv/watch! store [:timer] {:prefix? true} #(when (= :delete (:type %)) (.add seen [(:key %) (Instant/now)])))
    #(or (.poll seen 60 TimeUnit/SECONDS) (throw (ex-info "A key did not expire within a minute." {})))))

(defn- take-job! [queue]
  (or (q/take!! queue {:timeout-ms 60000}) (throw (ex-info "A job did not arrive within a minute." {}))))

(defn- idle!
  "Deadlines count from before the write is sent."
  [store deleted queue samples]
  (let [sample (fn [f] (mapv #(f (+ 30 (mod (* 37 %) 100)) (Instant/now)) (range samples)))]
    (report! "one commit" (sample (fn [_ sent] (kv/put!! store :plain 1) (nanos-after sent))))
    (report! "lateness of a TTL, idle"
             (sample (fn [ms ^Instant sent]
                       (kv/put!! store [:timer 0] 1 {:ttl-ms ms})
                       (deleted)
                       (nanos-after (.plusMillis sent ms)))))
    (report! "lateness of a delayed job, idle"
             (sample (fn [ms ^Instant sent]
                       (q/put!! queue 1 {:delay-ms ms})
                       (let [job  (take-job! queue)
                             late (nanos-after (.plusMillis sent ms))]
                         (q/done!! job)
                         late))))))

(defn- backlog!
  "Other keys and jobs fall due together with the backlog, and every 50 ms in the second after it."
  [store deleted queue jobs lead-seconds]
  (let [flood     (q/queue store :backlog)
        due       (Instant/ofEpochMilli (+ (System/currentTimeMillis) (* 1000 (long lead-seconds))))
        deadlines (mapv #(.plusMillis due %) (range 0 1000 50))]
    (doseq [part (partition-all 2000 (range jobs))]
      (run! deref (mapv #(q/put! flood % {:at due, :timeout-ms 60000}) part)))
    (doseq [[i at] (map-indexed vector deadlines)]
      (kv/put!! store [:timer i] 1 {:expires-at at})
      (q/put!! queue i {:at at}))
    (when (pos? (long (nanos-after due)))
      (throw (ex-info "The jobs were due before all were enqueued. Raise --lead-seconds." {})))
    (let [taken   (future (mapv (fn [_] (let [job (take-job! queue)] (nanos-after (deadlines @job)))) deadlines))
          expired (mapv (fn [_] (let [[[_ i] at] (deleted)] (.toNanos (Duration/between (deadlines i) at)))) deadlines)]
      (report! (str "lateness of a key while " jobs " jobs fall due") expired)
      (report! (str "lateness of another queue's job while " jobs " jobs fall due") @taken))))

(defn measure! [{:keys [samples jobs lead-seconds]}]
  (with-open [store (kv/connect {:servers (mapv :address (servers/start! :quorate))})]
    (let [deleted (deletions store)
          queue   (q/queue store :timers)]
      (dotimes [i 200]
        (q/put!! queue i)
        (q/done!! (take-job! queue)))
      (idle! store deleted queue samples)
      (backlog! store deleted queue jobs lead-seconds))))
