(ns quorate.released.rolling
  "Checks that queues, logs and locks survive a rolling upgrade, using them from every member at each stage.

  `make upgrade` runs it, with a process for each member."
  (:require [clojure.test :refer [is testing]]
            [quorate.clusters :as clusters]))

(set! *warn-on-reflection* true)

(def servers ["a" "b" "c"])
(def ^:private rotations (take 3 (partition 3 1 (cycle servers))))
(def ^:private week-ms 604800000)

(defn- answer [{:keys [members]} server command]
  ((@members server) command))

(defn- call [run server & command]
  (let [{:keys [result error message]} (answer run server command)]
    (when error
      (throw (ex-info (str (pr-str command) " failed on " server ": " message) {:error error})))
    result))

(defn- await-voters! [run]
  ;; A member answers only once its process has started, which must not count against the wait below.
  (run! #(call run % :voters) servers)
  (doseq [server servers]
    (is (clusters/eventually 120 #(= 3 (call run server :voters))) (str "the number of voters on " server))))

(defn- logs
  "How `server` opens two logs that keep a week of entries. Once upgraded, it opens the second by name only."
  [{:keys [upgraded]} server]
  (let [options {:keep {:ms week-ms}}]
    [[:events options] [:audit (when-not (@upgraded server) options)]]))

;; ---------------------------------------------------------------------------------------------------- beforehand

(defn- store-backlog!
  "Leaves a job in each state. The member that is upgraded last holds one."
  [run]
  (doseq [id [:retried :dead :held :ready]]
    (call run "a" :put :backlog id {:id id}))
  (call run "a" :put :backlog :delayed {:id :delayed, :delay-ms week-ms})
  (call run "a" :take :backlog)
  (call run "a" :retry :backlog {:delay-ms week-ms})
  (call run "b" :take :backlog)
  (call run "b" :dead :backlog "no address")
  (is (= :held (:id (call run "c" :take :backlog)))))

(defn- store-schedules!
  "Returns the listing of the cron schedule."
  [run]
  (call run "a" :invoke 'schedule! :ticks :fixed :tick {:every-ms 1000})
  (call run "b" :invoke 'schedule! :yearly :leap-day :report {:cron "0 3 29 2 *", :zone "Europe/Berlin"})
  (call run "c" :ticks :yearly))

;; ------------------------------------------------------------------------------------------------- at each stage

(defn- use-queues! [{:keys [tags] :as run} [x y z] tag]
  (testing "a job passes through all members, and frees its id"
    (call run x :put :mail tag {:id :reused})
    (call run y :put :mail :duplicate {:id :reused})
    (is (= {:value tag, :id :reused, :attempt 1} (call run y :take :mail)))
    ;; Even the shortest backoff takes up to a second, so only one member waits for it.
    (call run y :retry :mail (when-not (= "b" y) {:delay-ms 0}))
    (is (= {:value tag, :id :reused, :attempt 2} (call run z :take :mail)))
    (call run z :forward :mail :rejected)
    (is (= [0 0 0] (call run x :counts :mail))))
  (testing "one member reads another's dead letter"
    (call run x :take :rejected)
    (call run x :dead :rejected "no address")
    (is (= {:job tag, :reason "no address", :attempts 1, :queue :rejected}
           (dissoc (:value (call run y :take [:rejected :dead])) :id)))
    (call run y :done [:rejected :dead]))
  (testing "dead letters and delayed jobs accumulate, and ids from earlier stages still deduplicate"
    (call run x :put :kept tag nil)
    (doseq [server [y z]]
      (call run server :take :kept)
      (call run server :retry :kept {:delay-ms 0}))
    (doseq [id @tags]
      (call run x :put :kept id {:id id, :delay-ms week-ms}))
    (is (= [(count @tags) 0 (count @tags)] (call run y :counts :kept)))))

(defn- use-logs! [{:keys [tags] :as run} [x y z] tag]
  (run! #(call run x :append % tag) (logs run x))
  (doseq [log (logs run y)]
    (is (= [tag] (call run y :read log :billing 1)) "a reader resumes where another member left off"))
  (doseq [log (logs run z)]
    (is (= (count @tags) (call run z :length log)))))

(defn- hand-over!
  "Checks that `holder` has `lock` to itself, and passes it to `waiter`, which has requested it."
  [run lock holder waiter other]
  (is (false? (call run other :free? lock)))
  (is (false? (call run waiter :granted? lock)))
  (is (true? (call run holder :fenced lock)))
  (is (true? (call run holder :release lock)))
  (is (< (call run holder :token lock) (call run waiter :token lock)))
  (is (= :locks/lost (:error (answer run holder [:fenced lock]))))
  (is (true? (call run waiter :release lock))))

(defn- contend! [run lock holder waiter]
  (call run holder :request lock)
  (let [token (call run holder :token lock)]
    (call run waiter :request lock)
    token))

(defn- use-timed-jobs! [run [x y z] tag]
  (testing "one member replaces, lists and cancels another's job"
    (call run x :put :timed tag {:id tag, :at #inst "2999"})
    (call run y :put :timed :replaced {:id tag, :at #inst "2999", :replace? true})
    (is (= [:replaced] (map :value (:jobs (call run z :invoke 'jobs :timed {:state :delayed})))))
    (is (true? (call run z :invoke 'cancel! :timed tag)))
    (is (true? (call run x :invoke 'delete! :timed)))
    (doseq [feature [:date-key :date-value :keep-ttl]]
      (is (true? (call run x :write feature))))))

(defn- use-everything! [{:keys [tags upgraded] :as run}]
  (doseq [[x y z :as order] rotations
          :let [tag (str x (count @upgraded))]]
    (testing (str "with " @upgraded " upgraded, starting on " x ":")
      (swap! tags conj tag)
      (use-queues! run order tag)
      (use-logs! run order tag)
      (use-timed-jobs! run order tag)
      (contend! run :nightly x y)
      (hand-over! run :nightly x y z))))

;; ---------------------------------------------------------------------------------------------- across a restart

(defn- replace!
  "Upgrades `x` while every member holds a job, and locks have both holders and waiters."
  [{:keys [members upgraded upgrade!] :as run} [x y z]]
  (doseq [server servers]
    (call run server :put :held server {:id server})
    (call run server :take :held))
  (contend! run :surviving y z)
  (call run x :put :soon x {:delay-ms 1000})
  (let [token (contend! run :abandoned x y)]
    (swap! members assoc x (upgrade! x))
    (swap! upgraded conj x)
    (await-voters! run)
    (testing (str "after upgrading " x)
      (is (< token (call run y :token :abandoned)))
      (is (true? (call run y :release :abandoned)))
      (hand-over! run :surviving y z x)
      (is (= x (:id (call run x :take :held))) "only the stopped member's job is redelivered")
      (is (= [3 3 0] (call run x :counts :held)))
      (is (= [true true true] (mapv #(call run % :done :held) servers)))
      (is (= x (:value (call run z :take :soon))))
      (call run z :done :soon))))

;; ---------------------------------------------------------------------------------------------------- afterwards

(defn- drain! [run n]
  (set (for [server (take n (cycle servers))]
         (let [{:keys [value]} (call run server :take :kept)]
           (call run server :done :kept)
           value))))

(defn- check-queues! [{:keys [tags] :as run}]
  (let [cancelled (take-nth 2 @tags), due (take-nth 2 (rest @tags))]
    (is (= (set @tags) (set (map :id (:jobs (call run "a" :invoke 'jobs :kept {:state :delayed}))))))
    (is (every? #(call run "b" :invoke 'cancel! :kept %) cancelled))
    (is (every? #(call run "c" :invoke 'reschedule! :kept % {:delay-ms 1}) due))
    (is (= (set due) (drain! run (count due))))
    (is (= (count @tags) (call run "a" :invoke 'retry-dead! :kept)))
    (is (= (set @tags) (drain! run (count @tags))))
    (is (= [0 0 0] (call run "b" :counts :kept)))))

(defn- check-backlog!
  "Works off the jobs of [[store-backlog!]] under a concurrency limit."
  [run]
  (call run "a" :invoke 'configure! :backlog {:concurrency 1})
  (is (every? #(call run "a" :invoke 'reschedule! :backlog % {:delay-ms 1}) [:retried :delayed]))
  (is (= 1 (call run "a" :invoke 'retry-dead! :backlog)))
  (let [{:keys [id]} (call run "b" :take :backlog)]
    (is (nil? (call run "c" :invoke 'take! :backlog {:timeout-ms 1})))
    (is (= :successor (:status (call run "a" :invoke 'offer! :backlog :successor {:id id, :successor? true}))))
    (call run "b" :postpone :backlog))
  (is (= [:dead :delayed :held :ready :retried :successor]
         (sort (for [server (take 6 (cycle servers))]
                 (let [{:keys [value]} (call run server :take :backlog)]
                   (call run server :done :backlog)
                   value)))))
  (is (= [0 0 0] (call run "a" :counts :backlog))))

(defn- check-schedules! [run listing]
  (is (= listing (call run "a" :ticks :yearly)))
  (let [id (call run "a" :invoke 'run-schedule! :yearly :leap-day)]
    (is (= {:value :report, :id id, :attempt 1} (call run "b" :take :yearly))))
  (call run "a" :invoke 'purge! :ticks)
  (is (= :tick (:value (call run "c" :take :ticks))) "a schedule ticks on"))

(defn- check-logs! [{:keys [tags] :as run}]
  (call run "a" :append [:control] 1)
  (call run "a" :read [:control] :billing 1)
  (is (clusters/eventually 120 #(zero? (call run "a" :length [:control]))) "retention has had its turn")
  (doseq [log (logs run "a")]
    (is (= @tags (call run "a" :read log :replay (count @tags))))))

(defn check!
  "Upgrades `members`, a map from server to a function that executes a command of `quorate.released.member`.
  `(upgrade! server)` replaces one and returns its successor. Reports through `clojure.test`."
  [members upgrade!]
  (let [run {:members (atom members), :upgrade! upgrade!, :upgraded (atom #{}), :tags (atom [])}]
    (await-voters! run)
    (use-everything! run)
    (store-backlog! run)
    (let [listing (store-schedules! run)]
      (doseq [order rotations]
        (replace! run order)
        (use-everything! run))
      (check-schedules! run listing))
    (check-backlog! run)
    (check-queues! run)
    (check-logs! run)
    (is (true? (call run "a" :invoke 'delete! :kept)))))
