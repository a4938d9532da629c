(ns quorate.model.queues
  "The model of queues: every accepted job ends exactly once, committed or dead-lettered, and is charged only for
  attempts that failed.

  A queue is modeled as `{:options m, :jobs {id job}}`. A job's `:fate` is `:due`, `:parked` (delayed for a day),
  `:cancelled`, or `:unknown` (its put failed). Its `:limits` are the values that `:attempts` has had since the put."
  (:require [quorate.data :as d]
            [quorate.model.faults :as faults]
            [quorate.model.world :as w]
            [quorate.queues :as q]
            [quorate.raft :as raft]))

(set! *warn-on-reflection* true)

(def ^:private names "Workers of `:timed` have a visibility timeout." [:mail :timed])
(def ^:private initial-options {:attempts 3, :retry-ms 5})
(def ^:private day-ms 86400000)

(defn- model [world queue] (get-in @(:model world) [:queues queue]))

(defn- update-model! [world queue f & args]
  (apply swap! (:model world) update-in [:queues queue] f args))

(defn- handle [world {:keys [server queue]}]
  (q/queue (w/store world server) queue))

;; ------------------------------------------------------------------------------------------------------- options

(defn- with-options [queue options]
  (let [merged (merge (:options queue) options)]
    {:options merged, :jobs (update-vals (:jobs queue) #(update % :limits conj (:attempts merged)))}))

(defn- create! [world {:keys [server queue]}]
  (when-not (model world queue)
    (q/queue (w/store world server) queue initial-options)
    (update-model! world queue with-options initial-options)))

(defn- open! [world {:keys [server queue options configure?] :as step}]
  (create! world step)
  (if configure?
    (q/configure!! (handle world step) options)
    (q/queue (w/store world server) queue options))
  (update-model! world queue with-options options))

(defn- inspect! [world {:keys [queue] :as step}]
  (let [opened (doto (handle world step) deref)
        {:keys [options]} (model world queue)]
    (w/expect! world :queue-existence (some? options) (q/exists? opened))
    (when options
      (w/expect! world :queue-options options (select-keys (q/options opened) (keys options))))))

;; ----------------------------------------------------------------------------------------------------- producers

(defn- new-job! [world {:keys [queue script]} fate]
  (let [id (w/next-id! world)]
    (update-model! world queue assoc-in [:jobs id]
                   {:fate fate, :script script, :limits #{(:attempts (:options (model world queue)))}})
    (w/record! world {:job id, :attempt 0, :failed? (atom true), :sessions (w/sessions world)})
    {:id id, :script script}))

(defn- put! [world {:keys [delay-ms] :as step}]
  (create! world step)
  (let [job (new-job! world step (if (= day-ms delay-ms) :parked :due))]
    (q/put!! (handle world step) job (cond-> {:id (:id job)} delay-ms (assoc :delay-ms delay-ms)))))

(defn- put-and-partition!
  "Isolates a server while its put is in flight."
  [world {:keys [server queue] :as step}]
  (faults/recover! world)
  (create! world step)
  (let [job    (new-job! world step :unknown)
        result (q/put! (handle world step) job {:timeout-ms 200})]
    (faults/partition! world {:server server})
    (when (w/attempt world #(deref result))
      (update-model! world queue assoc-in [:jobs (:id job) :fate] :due))))

(defn- ids-with [world queue fate]
  (sort (for [[id job] (:jobs (model world queue)) :when (= fate (:fate job))] id)))

(defn- edit! [world {:keys [queue action] :as step}]
  (when-let [id (first (ids-with world queue :parked))]
    (let [opened (handle world step)
          job    {:id id, :script (get-in (model world queue) [:jobs id :script])}
          [expected actual fate]
          (case action
            :cancel     [true @(q/cancel! opened id) :cancelled]
            :reschedule [true @(q/reschedule! opened id {:delay-ms 1}) :due]
            :duplicate  [:duplicate (:status @(q/offer! opened job {:id id})) :parked]
            :replace    [:replaced (:status @(q/offer! opened job {:id id, :replace? true})) :due])]
      (w/expect! world :edit-by-id expected actual)
      (update-model! world queue assoc-in [:jobs id :fate] fate))))

;; ----------------------------------------------------------------------------------------------------- consumers

(defn delivered!
  "Records a delivery. Returns an atom, to be set before doing anything that may cost an attempt."
  [world job]
  (let [failed? (atom false)]
    (w/record! world {:job (:id @job), :attempt (:attempt job), :failed? failed?, :sessions (w/sessions world)})
    failed?))

(defn- commit!
  "Acknowledges `job`. A `:chain` job also enqueues a successor under its own deduplication id."
  [world process opened job]
  (let [{:keys [id script]} @job]
    (d/dosync (:store process)
      (w/book! world process {:kind :job, :id id})
      (q/done! job)
      (when (= :chain script)
        (q/put! opened {:id (- id), :script :succeed} {:id id})))))

(defn- run-job! [world process opened tags job]
  (let [failed? (delivered! world job)
        first?  (= 1 (:attempt job))]
    (try
      (case (:script @job)
        :poison (w/fail!)
        :throw  (when first? (w/fail!))
        :hang   (when first? (w/hang! world tags))
        nil)
      (commit! world process opened job)
      (catch Throwable e
        (reset! failed? (not (instance? InterruptedException e)))
        (w/check-failure! world e)
        (throw e)))))

(defn- work! [world {:keys [server queue threads] :as step}]
  (let [process (w/process world server)
        opened  (handle world step)
        tags    {:role :worker, :server (:server process), :queue queue}
        workers (q/work! opened #(run-job! world process opened tags %)
                         (cond-> {:threads threads, :grace-ms 20} (= :timed queue) (assoc :within-ms 500)))]
    (w/spawn! world tags (fn [stop] @stop (w/close! workers)))))

(defn- take!
  "Takes a job and holds it until a later step, by which time it may belong to someone else."
  [world {:keys [server queue ending] :as step}]
  (let [process (w/process world server)
        opened  (handle world step)]
    (when-let [job (q/take!! opened {:timeout-ms 5})]
      (let [failed? (delivered! world job)]
        (w/spawn! world {:role :taker, :server (:server process), :queue queue}
                  (fn [stop]
                    (with-open [job job]
                      @stop
                      (reset! failed? (not= :release ending))
                      (case ending
                        :commit  (commit! world process opened job)
                        :retry   (q/retry!! job)
                        :release @(q/release! job)
                        :close   nil))))))))

;; --------------------------------------------------------------------------------------------------------- audit

(defn- listed [queue]
  (:jobs (q/jobs queue {:limit 1000})))

(defn- drain! [world {:keys [queue] :as step}]
  (let [opened (handle world step)
        parked (set (ids-with world queue :parked))]
    ;; In all queues, because a job that runs in isolation holds up the others.
    (w/stop-all! world {:role :taker})
    (when (= :timed queue)
      (w/await-none! world :handler-outlives-timeout #(w/hung world {:queue queue})))
    (work! world (assoc step :threads 2))
    (w/await-none! world :job-stranded
                   (fn []
                     (w/wake! world {:role :worker})
                     ;; The count is atomic, whereas a listing can miss a job that changes state.
                     (raft/sync (w/store world (:server step)))
                     (when (> (:count @opened) (count parked))
                       (cons @opened (remove (comp parked :id) (listed opened))))))
    (w/stop-all! world {:queue queue})
    (w/expect! world :delayed-jobs parked (set (map :id (listed opened))))))

(defn check-attempts!
  "While no session ends, only a failure may increase a job's attempt count."
  [world id]
  (doseq [[before after] (partition 2 1 (w/matching {:job id} @(:history world)))
          :when (and (:sessions before) (= (:sessions before) (:sessions after)))]
    (w/check! world (<= (:attempt after) (+ (:attempt before) (if @(:failed? before) 1 0)))
              :attempt-charged-without-failure {:job id, :attempts (mapv :attempt [before after])})))

(defn- audit! [world {:keys [queue] :as step}]
  (drain! world step)
  (let [commits (frequencies (map :id (w/booked world {:kind :job})))
        letters (group-by (comp :id :job) (map :value (listed (q/dead-letters (handle world step)))))
        endings #(+ (commits % 0) (count (letters %)))]
    (doseq [[id {:keys [fate script limits] :as job}] (:jobs (model world queue))
            :let [details (assoc job :job id, :commits (commits id 0), :letters (letters id))]]
      (case fate
        :due     (w/check! world (pos? (endings id)) :job-lost details)
        :unknown nil
        (w/check! world (zero? (endings id)) :job-ran-but-was-not-due details))
      (w/check! world (<= (endings id) 1) :job-ended-twice details)
      (when (= :chain script)
        (w/check! world (= (commits id 0) (endings (- id))) :successor-lost details))
      (doseq [{:keys [attempts]} (letters id)]
        (w/check! world (<= (apply min limits) attempts (apply max limits)) :attempt-limit-ignored details)
        (w/record! world {:job id, :attempt (inc attempts), :sessions (w/sessions world)}))
      ;; On a slow machine, a visibility timeout can charge any job.
      (when-not (= :timed queue)
        (check-attempts! world id)))))

(defn- delete!
  "Deletes a queue, either after auditing it or from under its consumers."
  [world {:keys [queue audit?] :as step}]
  (faults/recover! world)
  (when audit?
    (audit! world step))
  (let [opened (handle world step)]
    (w/expect! world :queue-existence (some? (model world queue)) (q/delete!! opened))
    (w/expect! world :jobs-survive-deletion [] (concat (listed opened) (listed (q/dead-letters opened)))))
  (swap! (:model world) update :queues dissoc queue))

(defn finish! [world]
  (run! #(delete! world {:queue %, :audit? true}) names)
  (doseq [[id commits] (group-by :id (w/booked world {:kind :job}))]
    (w/check! world (= 1 (count commits)) :two-owners-committed {:job id, :commits commits})))

(def steps
  (map #(assoc-in % [:args :queue] names)
       [{:op   :open-queue, :weight 4, :run open!
         :args {:options    [{:attempts 2} {:attempts 4, :retry-ms 1} {:retry-ms 20} {:limit {:count 1000}}]
                :configure? [false true]}}
        {:op :inspect-queue, :weight 4, :run inspect!}
        {:op   :put, :weight 30, :run put!
         :args {:script [:succeed :succeed :throw :hang :hang :poison :chain], :delay-ms [nil nil nil nil 30 day-ms]}}
        {:op :put-and-partition, :weight 1, :run put-and-partition!, :args {:script [:succeed]}}
        {:op :edit-job, :weight 4, :run edit!, :args {:action [:cancel :reschedule :duplicate :replace]}}
        {:op :work, :weight 5, :run work!, :args {:threads [1 3]}}
        {:op :close-workers, :weight 6, :run #(w/stop-oldest! %1 {:role :worker, :queue (:queue %2)})}
        {:op :take, :weight 10, :run take!, :args {:ending [:commit :commit :commit :retry :release :close]}}
        {:op :finish-job, :weight 4, :run #(w/stop-oldest! %1 {:role :taker, :queue (:queue %2)})}
        {:op :delete-queue, :weight 1, :run delete!, :args {:audit? [true false]}}]))
