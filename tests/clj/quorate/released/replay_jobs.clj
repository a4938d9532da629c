(ns quorate.released.replay-jobs
  "The commands of cluster version 3, for the logs of `quorate.released.replay-store`."
  (:require [quorate.data :as d]
            [quorate.impl.queues.consuming.job :as job]
            [quorate.impl.queues.consuming.leases :as leases]
            [quorate.kv :as kv]
            [quorate.queues :as q]
            [quorate.released.replay-steps :refer [await! day-ms in-ms refused! take-job!]])
  (:import (java.io Closeable IOException)
           (java.net InetAddress ServerSocket Socket)))

(set! *warn-on-reflection* true)

;; --- queues

(defn- drain! [queue n]
  (dotimes [_ n] (q/done!! (take-job! queue))))

(defn- earlier-jobs!
  "Extends a queue that an earlier release filled."
  [store]
  (let [mail (q/queue store :mail {:concurrency 2})]
    (q/put!! mail :keyed {:key 1})
    (q/retry-dead!! mail)
    (q/retry!! (take-job! mail) {:delay-ms 1, :reason "busy"})
    (drain! mail 6)))

(defn- ordering! [store]
  (let [queue (q/queue store :ordered {:attempts 2, :retry-ms 50})]
    (doseq [n (range 6), k [:x :y]]
      (q/put!! queue [k n] (cond-> {:key k} (odd? n) (assoc :id [k n]))))
    (q/put!! queue :delayed {:key :x, :delay-ms 300})
    (q/put!! queue :timed {:key :y, :at (in-ms 300)})
    (q/offer!! queue :moved {:id [:x 3], :key :y, :replace? true})
    (q/reschedule!! queue [:x 5] {:delay-ms 200})
    (q/cancel!! queue [:y 1])
    (let [[x y] (vec (repeatedly 2 #(take-job! queue)))]
      (q/retry!! x)
      (q/dead!! y "unblocks its key"))
    (q/retry-dead!! queue)
    (q/release!! (take-job! queue) {:delay-ms 100})
    (q/release!! (take-job! queue) {:at (in-ms 100)})
    (drain! queue 13)
    (d/dosync store (dotimes [n 5] (q/put! queue n {:key :z})))
    (let [held (take-job! queue)]
      (q/purge!! queue)
      (q/put!! queue :behind {:key :z})
      (q/done!! held))
    (q/put!! queue :blocked {:key :z})
    (q/delete!! queue)))

(defn- successors! [store]
  (let [queue  (q/queue store :successors {:attempts 2})
        offer! #(q/offer!! queue %1 (merge {:id :index, :successor? true} %2))]
    (doseq [settle! [q/done!! q/release!! #(q/retry!! % {:delay-ms 1}) #(q/dead!! % "broken")
                     (fn [_] (q/cancel!! queue :index))]
            opts    [nil {:key :k, :delay-ms 1}]]
      (offer! 1 opts)
      (let [job (take-job! queue)]
        (offer! 2 opts)
        (offer! 3 opts)
        (settle! job)))
    (offer! 4 nil)
    ;; The first letter's id is in use, so it stays.
    (q/retry-dead!! queue)
    (q/purge!! queue)
    (q/retry-dead!! queue)))

(defn- limits! [store]
  (let [queue (q/queue store :limited {:concurrency 2, :retry-ms 40, :retry-max-ms 100, :retry-jitter 0.5
                                       :attempts    9, :limit {:count 4}})]
    (dotimes [n 4] (q/put!! queue n {:key n}))
    (refused! :queues/full #(q/put!! queue :excess {:key 0, :timeout-ms 3000}))
    (let [held (vec (repeatedly 2 #(take-job! queue)))]
      (q/take!! queue {:timeout-ms 100})
      (q/pause!! queue)
      (run! q/retry!! held))
    (q/take!! queue {:timeout-ms 100})
    (q/resume!! queue)
    (dotimes [_ 12] (q/retry!! (take-job! queue)))
    (q/configure!! queue {:concurrency nil})))

(defn- leases! [store]
  (let [queue  (q/queue store :leased {:retry-ms 1})
        lease! #(deref (leases/lease! (take-job! queue) % "an HTTP worker"))]
    (q/put!! queue 1 {:key :k})
    (lease! 200)
    (let [ticket (lease! day-ms)]
      (doseq [action [{:kind :lease, :ms day-ms} {:kind :release, :delay-ms 1}]]
        @(leases/settle! queue ticket action)))
    @(leases/settle! queue (lease! day-ms) {:kind :done})))

(defn- skipping! [store]
  (let [queue (q/queue store :undecodable {:attempts 1})]
    (q/put!! queue 1)
    (with-open [_ (q/work! queue #(job/decode % (fn [_] (throw (ex-info "Unknown field." {})))) {:undecodable-ms 2000})]
      (await! "the skipped job's dead letter" #(pos? (long (:dead @queue)))))))

(defn- schedules! [store]
  (let [queue (q/queue store :six-fields)]
    (doseq [cron ["15 30 2 ? MAR SUN" "0 0 22-2 * * FRI-MON" "0 0 3 29 feb ?"]]
      (q/schedule!! queue cron 1 {:cron cron, :zone "Europe/Berlin"}))
    (q/schedule!! queue :seconds 2 {:cron "*/2 * * * * *"})
    (drain! queue 2)
    (q/unschedule!! queue :seconds)
    (dotimes [_ 2] (q/run-schedule!! queue "0 0 3 29 feb ?"))
    (refused! :raft/invalid #(q/run-schedule!! queue :none)))
  (let [queue (q/queue store :exclusive)]
    (q/schedule!! queue :rate 3 {:every-ms 1000, :skip-if-unfinished? true})
    (let [job (take-job! queue)]
      (q/run-schedule!! queue :rate)
      ;; Ticks pass meanwhile.
      (q/take!! queue {:timeout-ms 2500})
      (q/done!! job))
    (drain! queue 1)
    (q/unschedule!! queue :rate)))

(defn job-control!
  "Queue commands 9 to 13, and settlements 6 to 8."
  [store]
  (doto store earlier-jobs! ordering! successors! limits! leases! skipping! schedules!))

(defn hold-jobs!
  "Takes a job that blocks another, has a successor and fills its queue's only slot, for a crash to return."
  [store]
  (let [queue (q/queue store :crashing {:concurrency 1})]
    (q/put!! queue 1 {:id :first, :key :k})
    (q/put!! queue 2 {:key :k})
    (take-job! queue)
    (q/put!! queue 3 {:id :first, :key :k, :successor? true})))

(defn finish-held-jobs! [store]
  (drain! (q/queue store :crashing) 3))

;; --- a distant client

(def ^:private session-ms 2000)
(def ^:private delay-ms "After a twentieth of the session, a renewal is late." 150)

(defn- copy! [^Socket from ^Socket to pause-ms]
  (let [buffer (byte-array 65536)]
    (with-open [from from, to to]
      (try (loop []
             (let [length (.read (.getInputStream from) buffer)]
               (when (pos? length)
                 (Thread/sleep (long pause-ms))
                 (.write (.getOutputStream to) buffer 0 length)
                 (recur))))
           ;; The other direction has closed both sockets.
           (catch IOException _ nil)))))

(defn- slow-link
  "Relays connections to `port` on loopback, and delays the responses."
  ^ServerSocket [port]
  (let [loopback (InetAddress/getByName "127.0.0.1")
        listener (ServerSocket. 0 0 loopback)]
    (future (while true
              (let [client (.accept listener), server (Socket. loopback (int port))]
                (future (copy! client server 0))
                (future (copy! server client delay-ms)))))
    listener))

(defn distant-client!
  "Writes to the client `port` over a slow link. So writes are pipelined, and renewals get unnumbered copies."
  [port]
  (with-open [link              (slow-link port)
              ^Closeable client (kv/connect {:servers    [(str "127.0.0.1:" (.getLocalPort link))]
                                             :session-ms session-ms, :default-command-timeout 120000})]
    (kv/put!! client :alive 1 {:while-alive? true})
    (run! deref (mapv (fn [_] (Thread/sleep 30) (kv/add! client :pipelined 1)) (range 100)))))

;; --- a full store

(defn refusals!
  "Writes to a `store` that has no room, where only deletes succeed."
  [store]
  (await! "a refused write" #(= :raft/no-space (try (kv/put!! store :refused 1)
                                                    (catch clojure.lang.ExceptionInfo e (:error (ex-data e))))))
  (kv/delete!! store :pipelined))
