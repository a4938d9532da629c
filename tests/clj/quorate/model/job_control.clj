(ns quorate.model.job-control
  "The model of ordering keys, successors, postponing, skipping, pausing, the concurrency limit and schedules.

  A job never runs out of attempts, so it ends only in a transaction that the ledger records, or by being cancelled.
  The model has the `:ordered` jobs of each key and the `:offers` for each deduplication id, both oldest first, the ids
  that `:runs` of schedules returned, the number of the current `:pause`, the `:concurrency`, and `:held-max`, which
  exceeds that while jobs from before it was lowered are still held."
  (:require [quorate.data :as d]
            [quorate.impl.queues.consuming.job :as job]
            [quorate.model.faults :as faults]
            [quorate.model.queues :as queues]
            [quorate.model.world :as w]
            [quorate.queues :as q]
            [quorate.raft :as raft])
  (:import (java.time Instant)))

(set! *warn-on-reflection* true)

(def ^:private queue-name :controlled)
(def ^:private postpone-ms 100)

(def ^:private schedules
  {:exclusive {:cron "* * * * * *", :skip-if-unfinished? true}
   :manual    {:every-ms 1000, :start-at #inst "2999"}})

(defn- model [world] (:job-control @(:model world)))

(defn- update-model! [world f & args]
  (apply swap! (:model world) update :job-control f args))

(defn- handle
  "The queue, which is first created if necessary."
  [world {:keys [server]}]
  (let [queue (q/queue (w/store world server) queue-name)]
    (when-not (model world)
      (q/configure!! queue {:attempts 1000, :retry-ms 5, :retry-max-ms 20, :retry-jitter 0.5})
      (doseq [[id options] schedules]
        (q/schedule!! queue id {:schedule id} options))
      (update-model! world assoc :runs []))
    queue))

;; ----------------------------------------------------------------------------------------- pause and concurrency

(defn- held-count [queue]
  (count (:jobs (q/jobs queue {:state :held}))))

(defn- check-held! [world queue]
  (let [{:keys [concurrency held-max]} (model world)]
    (when concurrency
      (let [held (held-count queue)]
        (w/check! world (<= held held-max) :concurrency-exceeded {:held held, :allowed held-max})
        (update-model! world assoc :held-max (max held concurrency))))))

(defn- limit! [world {:keys [concurrency] :as step}]
  (let [queue (handle world step)]
    (check-held! world queue)
    (q/configure!! queue {:concurrency concurrency})
    (update-model! world assoc :concurrency concurrency, :held-max (some-> concurrency (max (held-count queue))))))

(defn- pause! [world step]
  (q/pause!! (handle world step))
  (update-model! world update :pause #(or % (w/next-id! world))))

(defn- resume! [world step]
  (let [queue (handle world step)]
    (update-model! world dissoc :pause)
    (q/resume!! queue)))

(defn- inspect! [world step]
  (let [queue (handle world step)
        {:keys [pause concurrency]} (model world)
        ticks (filter #(= :exclusive (:schedule (:value %))) (:jobs (q/jobs queue {:limit 1000})))]
    (w/expect! world :flow-options [(when pause true) concurrency] ((juxt :paused? :concurrency) (q/options queue)))
    (check-held! world queue)
    ;; A listing is not atomic, but two listed jobs that both still exist have existed at the same time.
    (w/check! world (<= (count (keep #(q/job queue %) (distinct (map :id ticks)))) 1)
              :exclusive-schedule-overlaps {:jobs (vec ticks)})))

;; ----------------------------------------------------------------------------------------------------- producers

(defn- new-job [world {:keys [script]}]
  {:id (w/next-id! world), :script script, :pause (:pause (model world))})

(defn- put-ordered! [world {:keys [key named? delay-ms] :as step}]
  (let [queue    (handle world step)
        previous (peek (get-in (model world) [:ordered key]))
        job      (assoc (new-job world step) :key key, :previous (:job-id previous))
        job-id   (q/put!! queue job (cond-> {:key key}
                                      named?   (assoc :id [:named (:id job)])
                                      delay-ms (assoc :delay-ms delay-ms)))]
    (update-model! world update-in [:ordered key] (fnil conj []) {:id (:id job), :job-id job-id})
    (check-held! world queue)))

(defn- cancel!
  "Cancels the last job but one of a key, whatever its state."
  [world {:keys [key] :as step}]
  (let [jobs  (get-in (model world) [:ordered key])
        index (- (count jobs) 2)]
    (when (and (<= 0 index) (q/cancel!! (handle world step) (:job-id (jobs index))))
      (update-model! world assoc-in [:ordered key index :cancelled?] true))))

(defn- offer!
  "Offers the next version of the job `slot`. Those of one slot also have an ordering key."
  [world {:keys [slot] :as step}]
  (let [queue  (handle world step)
        job    (assoc (new-job world step) :slot slot)
        status (:status (q/offer!! queue job {:id slot, :successor? true, :key (#{:keyed} slot)}))]
    (update-model! world update-in [:offers slot] (fnil conj []) {:id (:id job), :status status})
    status))

(defn- run-schedule! [world {:keys [schedule] :as step}]
  (let [id (q/run-schedule!! (handle world step) schedule)]
    (w/check! world (or id (= :exclusive schedule)) :run-skipped {:schedule schedule})
    (some->> id (update-model! world update :runs conj))
    id))

;; ----------------------------------------------------------------------------------------------------- consumers

(defn- delivered!
  "Checks and records a delivery. Returns its time and the atom `:failed?`; see [[queues/delivered!]]."
  [world job]
  (let [{:keys [id pause]} @job]
    (w/check! world (or (nil? pause) (not= pause (:pause (model world)))) :delivered-while-paused {:job @job})
    {:at (System/currentTimeMillis), :failed? (if id (queues/delivered! world job) (atom false))}))

(defn- check-turn! [world queue job]
  (when-let [previous (some->> (:previous @job) (q/job queue))]
    (w/check! world false :key-overtaken {:job @job, :previous previous})))

(defn- end! [world process job {:keys [at]}]
  (d/dosync (:store process)
    (w/book! world process (assoc @job :kind :controlled, :job-id (:id job), :delivered-at at))
    (if (= :dead (:script @job))
      (q/dead! job "Scripted failure")
      (q/done! job))))

(defn- postpone! [world job]
  (let [until (+ (System/currentTimeMillis) postpone-ms)]
    (q/release!! job {:at (Instant/ofEpochMilli until)})
    (when-let [id (:id @job)]
      (w/record! world {:postponed id, :until until}))))

(defn- run-job! [world process queue tags job]
  (let [{:keys [id script]} @job
        first?   (empty? (w/matching {:job id} @(:history world)))
        delivery (delivered! world job)]
    (try
      (check-turn! world queue job)
      (case (when first? script)
        :throw    (w/fail!)
        ;; A job that cannot be decoded is postponed too, and so uses no attempt either.
        :postpone (if (some-> id odd?) (job/decode job (fn [_] (w/fail!))) (postpone! world job))
        :hang     (do (w/hang! world tags) (end! world process job delivery))
        (end! world process job delivery))
      (catch Throwable e
        (reset! (:failed? delivery) (not (or (instance? InterruptedException e) (job/undecodable? job))))
        (w/check-failure! world e)
        (throw e)))))

(defn- work! [world {:keys [server] :as step}]
  (let [process (w/process world server)
        queue   (handle world step)
        tags    {:role :worker, :server (:server process), :queue queue-name}
        workers (q/work! queue #(run-job! world process queue tags %)
                         {:threads 3, :grace-ms 20, :undecodable-ms 3600000})]
    (w/spawn! world tags (fn [stop] @stop (w/close! workers)))))

(defn- check-while-held!
  "A replacement must wait for a held job, and an exclusive schedule must not add another."
  [world step job]
  (let [{:keys [slot schedule]} @job
        [violation expected actual]
        (cond slot                    [:held-job-replaced :successor (offer! world (assoc step :slot slot))]
              (= :exclusive schedule) [:exclusive-run-added nil (run-schedule! world (assoc step :schedule schedule))])]
    (when (and violation (q/held? job))
      (w/expect! world violation expected actual))))

(defn- take!
  "Takes a job and holds it until a later step, by which time it may belong to someone else."
  [world {:keys [server ending] :as step}]
  (let [process (w/process world server)
        queue   (handle world step)]
    (when-let [job (q/take!! queue {:timeout-ms 5})]
      (let [delivery (delivered! world job)]
        (check-turn! world queue job)
        (check-held! world queue)
        (check-while-held! world step job)
        (w/spawn! world {:role :taker, :server (:server process), :queue queue-name}
                  (fn [stop]
                    (with-open [job job]
                      @stop
                      (reset! (:failed? delivery) true)
                      (case ending
                        :end      (end! world process job delivery)
                        :postpone (do (postpone! world job) (reset! (:failed? delivery) false))
                        :close    nil))))))))

;; --------------------------------------------------------------------------------------------------------- audit

(defn- drain!
  "Starts the workers first, so that resuming has to wake them. The concurrency limit stays."
  [world step]
  (let [queue (handle world step)]
    (run! #(q/unschedule!! queue %) (keys schedules))
    (work! world step)
    (w/stop-all! world {:role :taker})
    (resume! world step)
    (w/await-none! world :job-stranded
                   (fn []
                     (w/wake! world {:role :worker})
                     (raft/sync (w/store world (:server step)))
                     (check-held! world queue)
                     (when (pos? (:count @queue))
                       (cons (q/stats queue) (:jobs (q/jobs queue))))))
    (w/stop-all! world {:queue queue-name})))

(defn- check-order! [world endings]
  (doseq [[key jobs] (:ordered (model world))
          :let [ended (filter (comp (set (map :id jobs)) :id) endings)]]
    (w/expect! world :key-order
               [key (map (juxt :id :job-id) (remove :cancelled? jobs))] [key (map (juxt :id :job-id) ended)])))

(defn- check-successors!
  "Versions end in order and at most once. Only one that a later offer found in the queue may be dropped."
  [world endings]
  (doseq [[slot offers] (:offers (model world))
          :let [ended   (filter (set (map :id offers)) (map :id endings))
                details {:slot slot, :offers offers, :ended (vec ended)}]]
    (w/check! world (apply < 0 ended) :successor-order details)
    (doseq [[{:keys [id]} following] (partition-all 2 1 offers)
            :when (= :added (:status following :added))]
      (w/check! world (some #{id} ended) :last-version-lost (assoc details :job id)))))

(defn- check-runs! [world endings]
  (let [ended (frequencies (map :job-id endings))]
    ;; The id has the time, so a run can reuse that of a job that ended within the same millisecond.
    (doseq [[id n] (frequencies (:runs (model world)))]
      (w/check! world (<= n (ended id 0)) :run-lost {:job id}))))

(defn- check-postponements! [world endings]
  (let [by-id (group-by :id endings)]
    (doseq [{:keys [postponed until]} (filter :postponed @(:history world))
            {:keys [delivered-at]}    (by-id postponed)]
      (w/check! world (<= until delivered-at) :postponed-job-ran-early {:job postponed, :ms (- until delivered-at)}))))

(defn- audit!
  "Drains, checks and deletes the queue."
  [world step]
  (faults/recover! world)
  (inspect! world step)
  (drain! world step)
  (let [endings (w/booked world {:kind :controlled})
        {:keys [ordered offers]} (model world)]
    (doto world (check-order! endings) (check-successors! endings) (check-runs! endings) (check-postponements! endings))
    (run! #(queues/check-attempts! world (:id %)) (apply concat (concat (vals ordered) (vals offers)))))
  (q/delete!! (handle world step))
  (swap! (:model world) dissoc :job-control))

(defn finish! [world]
  (audit! world {}))

(defn- stop-oldest [role]
  (fn [world _] (w/stop-oldest! world {:role role, :queue queue-name})))

(def ^:private scripts [:succeed :succeed :throw :postpone :postpone :hang :dead])

(def steps
  [{:op   :put-ordered, :weight 20, :run put-ordered!
    :args {:key ["x" "y" [:z 1]], :script scripts, :named? [false true], :delay-ms [nil nil nil 30]}}
   {:op :cancel-ordered, :weight 2, :run cancel!, :args {:key ["x" "y"]}}
   {:op :offer-successor, :weight 10, :run offer!, :args {:slot [:plain :keyed], :script scripts}}
   {:op :run-schedule, :weight 4, :run run-schedule!, :args {:schedule [:exclusive :exclusive :manual]}}
   {:op :pause, :weight 2, :run pause!}
   {:op :resume, :weight 4, :run resume!}
   {:op :limit-concurrency, :weight 3, :run limit!, :args {:concurrency [nil 1 2 3]}}
   {:op :inspect-controlled, :weight 4, :run inspect!}
   {:op :work-controlled, :weight 3, :run work!}
   {:op :close-controlled-workers, :weight 4, :run (stop-oldest :worker)}
   {:op :take-controlled, :weight 8, :run take!, :args {:ending [:end :end :postpone :close], :script scripts}}
   {:op :finish-controlled, :weight 5, :run (stop-oldest :taker)}
   {:op :audit-controlled, :weight 1, :run audit!}])
