(ns quorate.cluster.upgrade-jobs
  "Checks that a worker of the last release, connected since before the upgrade, finishes the jobs that it stored and
  obeys ordering keys, pauses and limits.

  `run` has `:old`, which executes a command of `quorate.cluster.upgrade-worker`, a `:store` of the present release,
  and `:check`, which takes a verdict, a description and what was found."
  (:require [quorate.cluster.clients :as clients]
            [quorate.clusters :as clusters]
            [quorate.queues :as q]))

(set! *warn-on-reflection* true)

(def ^:private week-ms 604800000)

(defn- old [run & command]
  (let [result ((:old run) (vec command))]
    (when-let [text (:thrown result)]
      (throw (ex-info (str "The old client failed at " (pr-str command) ": " text) {})))
    result))

(defn- expect [{:keys [check]} what expected found]
  (check (= expected found) what (str (pr-str found) (when (not= expected found) (str ", not " (pr-str expected))))))

(defn- expect-soon [run what expected f]
  (clusters/in-time? clients/wait-seconds #(= expected (f)))
  (expect run what expected (f)))

(defn- starts [run queue]
  (filter #(= :start (:event %)) (old run :events queue)))

(defn- started [run queue]
  (map :name (starts run queue)))

(defn- counts [run queue]
  ((juxt :count :held :dead) (old run :deref queue)))

;; ---------------------------------------------------------------------------------------------------- beforehand

(defn prepare!
  "Stores schedules and a job in each state, and starts the workers that wait through the upgrade. Returns the
  schedules' listing."
  [run]
  (doseq [name [:held :retried :dead :ready]]
    (old run 'put!! :stored {:name name} {:id name}))
  (old run 'put!! :stored {:name :delayed} {:id :delayed, :delay-ms week-ms})
  (old run 'put!! :stored {:name :timed} {:id :timed, :at #inst "2999"})
  (expect run "the old client takes jobs" [:held :retried :dead] (vec (repeatedly 3 #(old run :take :stored))))
  (old run :settle :stored :retried 'retry!! {:delay-ms week-ms})
  (old run :settle :stored :dead 'dead!! "Scripted failure")
  (old run 'schedule!! :stored :leap-day {:name :leap-day} {:cron "0 3 29 2 *", :zone "Europe/Berlin"})
  (old run 'schedule!! :ticks :fixed {:name :fixed} {:every-ms 1000})
  (run! #(old run :work %) [:ticks :ordered :paused :limited :successors])
  (old run 'schedules :stored))

;; ---------------------------------------------------------------------------------------------------- afterwards

(defn- check-stored [{:keys [store] :as run} schedules]
  (let [queue (q/queue store :stored)
        now   (System/currentTimeMillis)]
    (expect run "the stored jobs keep their states"
            {:held [:held 1], :retried [:delayed 1], :ready [:ready 0], :delayed [:delayed 0], :timed [:delayed 0]}
            (into {} (map (juxt :id (juxt :state :attempts))) (:jobs (q/jobs queue))))
    (expect run "the stored schedule keeps its next tick" schedules
            (map #(update % :next str) (q/schedules queue)))
    (q/configure!! queue {:concurrency 1})
    (expect run "a job held since before the upgrade uses a slot" nil (old run :take :stored))
    (old run :work :stored)
    (expect run "that job is acknowledged" true (old run :settle :stored :held 'done!!))
    (run! #(q/reschedule!! queue % {:delay-ms 1}) [:retried :delayed :timed])
    (q/retry-dead!! queue)
    (q/run-schedule!! queue :leap-day)
    (expect-soon run "the stored jobs are worked off" [0 0 0] #(counts run :stored))
    (expect run "each ran once" [:dead :delayed :leap-day :ready :retried :timed] (sort (started run :stored)))
    (expect-soon run "the stored schedule ticks on" true
                 #(< now (second (:id (last (starts run :ticks))))))))

(defn- check-ordering [{:keys [store] :as run}]
  (let [queue (q/queue store :ordered)
        ids   (into {} (for [n (range 6), k [:x :y]]
                         [[k n] (q/put!! queue {:name [k n], :gate :ordered, :retry? (= 2 n)}
                                         (cond-> {:key k} (odd? n) (assoc :id (str k n))))]))]
    (old run :open :ordered :ordered)
    (expect-soon run "the old worker finishes jobs with keys" [0 0 0] #(counts run :ordered))
    (let [events (old run :events :ordered)]
      (doseq [k [:x :y]]
        (expect run (str "it runs those of " k " one at a time, in order") [0 0 1 1 2 2 2 2 3 3 4 4 5 5]
                (for [{[key n] :name} events :when (= k key)] n)))
      (expect run "it sees their ids" [] (remove #(= (ids (:name %)) (:id %)) events)))))

(defn- check-pause [{:keys [store] :as run}]
  (let [queue (doto (q/queue store :paused) q/pause!! (q/put!! {:name :waiting}))]
    (old run 'configure!! :paused {:attempts 7})
    (expect run "the old configure! does not resume" {:attempts 7, :paused? true}
            (select-keys (q/options queue) [:attempts :paused?]))
    (expect run "the old worker obeys a pause" [nil []] [(old run :take :paused) (started run :paused)])
    (q/resume!! queue)
    (expect-soon run "it wakes when the queue is resumed" [:waiting] #(started run :paused))))

(defn- check-concurrency [{:keys [store] :as run}]
  (let [queue    (q/queue store :limited {:concurrency 2})
        running? (fn [what n]
                   (expect-soon run what (range n) #(sort (started run :limited))))]
    (dotimes [n 5]
      (q/put!! queue {:name n, :gate n}))
    (running? "the old worker fills the slots" 2)
    (old run 'configure!! :limited {:attempts 7})
    (expect run "it obeys the limit, also after its configure!" [nil [5 2 0]]
            [(old run :take :limited) (counts run :limited)])
    (old run :open :limited 0)
    (running? "it takes a job when a slot is freed" 3)
    (q/configure!! queue {:concurrency nil})
    (running? "it wakes when the limit is lifted" 5)
    (run! #(old run :open :limited %) (range 1 5))))

(defn- check-successors [{:keys [store] :as run}]
  (let [queue  (q/queue store :successors)
        offer! #(:status (q/offer!! queue {:name %, :gate :successors} {:id :index, :successor? true}))]
    (offer! 1)
    (expect-soon run "the old worker holds a job" [1] #(started run :successors))
    (expect run "replacements wait for it" [:successor :successor] (mapv offer! [2 3]))
    (old run :open :successors :successors)
    (expect-soon run "it runs the last of them" [[1 :index] [3 :index]]
                 #(map (juxt :name :id) (starts run :successors)))))

(defn- check-schedules [{:keys [store] :as run}]
  (q/schedule!! (q/queue store :ticks) :six {:name :six} {:cron "*/2 * * * * *", :skip-if-unfinished? true})
  (expect-soon run "the old worker runs a six-field schedule" [[:six 0] [:six 0]]
               #(take 2 (for [{[id tick] :id, :keys [name]} (starts run :ticks) :when (= :six name)]
                          [id (mod tick 2000)])))
  (expect run "the old schedules lists it" [[:fixed {:name :fixed} nil] [:six {:name :six} "*/2 * * * * *"]]
          (sort-by first (map (juxt :id :value :cron) (old run 'schedules :ticks)))))

(defn- check-management [{:keys [store] :as run}]
  (let [queue     (q/queue store :managed)
        put!      #(q/put!! queue {:name %1} (merge {:key :k} %2))
        _         (run! #(put! % {:id %}) [:a :b :c])
        generated (mapv #(put! % nil) [:d :e :f])
        listed    #(map (juxt :id :state (comp :name :value)) (:jobs (old run 'jobs :managed)))
        blocked   #(for [[id name] (partition 2 %&)] [id :blocked name])]
    (expect run "the old @queue counts blocked jobs" [6 0 0] (counts run :managed))
    (expect run "the old jobs lists a key's jobs"
            (cons [:a :ready :a] (apply blocked :b :b :c :c (interleave generated [:d :e :f]))) (listed))
    (expect run "the old cancel! removes blocked and first jobs" [true true true]
            (mapv #(old run 'cancel!! :managed %) [:c (generated 0) :a]))
    (expect run "the old job finds one that was blocked" {:id :b, :state :ready, :value {:name :b}}
            (select-keys (old run 'job :managed :b) [:id :state :value]))
    (old run :settle :managed (old run :take :managed) 'dead!! "Scripted failure")
    (expect run "a dead letter unblocks its key" (cons [(generated 1) :ready :e] (blocked (generated 2) :f))
            (listed))
    (expect run "the old cancel! finds a generated id that was blocked" true (old run 'cancel!! :managed (generated 1)))
    (expect run "the old retry-dead! moves the letter" 1 (old run 'retry-dead!! :managed))
    (old run :work :managed)
    (expect-soon run "the remaining jobs are worked off" [0 0 0] #(counts run :managed))
    (expect run "each ran once" [:b :f] (sort (started run :managed)))))

(defn check-upgraded
  "`schedules` is the result of [[prepare!]]."
  [run schedules]
  (doto run
    (check-stored schedules)
    check-ordering
    check-pause
    check-concurrency
    check-successors
    check-schedules
    check-management))
