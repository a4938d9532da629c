(ns quorate.queues
  "Durable job queues, and append-only logs with independent readers (publish/subscribe).

      (require '[quorate.kv :as kv] '[quorate.queues :as q])

      (def mail (q/queue store :mail))
      (q/put! mail {:to \"ada\"})
      (with-open [job (q/take!! mail)]
        (send-mail! @job)
        (q/done!! job))                    ; if this is not reached, the job is requeued

      (def events (q/log store :events))
      (q/append! events {:ordered 7})
      (with-open [r (q/reader events :billing)]
        (run! bill! r))                    ; blocks for new entries

  **A job** is held by one process for as long as that process is alive; there is no visibility timeout to tune.
  Delivery is at least once, so external side effects should be idempotent. Changes to the store happen exactly once if
  they share a `quorate.data` transaction with `done!`:

      (d/dosync store (swap! totals add-up @job) (q/done! job))

  Writes that concern a single job or entry can be used in transactions, where they return nil and see the
  transaction's earlier writes. Those with options also take `:timeout-ms`, and `:while grant`, which fences the write
  with a grant from `quorate.locks` and fails with `:locks/lost`. A Lock that the thread holds fences them too.

  **A reader** has its own durable offset in a log, from which any process can resume.

  `store` is a `quorate.kv` store, and a name can be any key. Functions ending in `!` return a CompletableFuture; those
  ending in `!!` block, as do reads. Failures are ex-infos with `:error`: `:queues/full`, `:queues/lost`,
  `:queues/trimmed`, and those of `quorate.kv`."
  (:require [quorate.impl.codec.errors :as errors]
            [quorate.impl.config.options :as options]
            [quorate.impl.data.transaction :as transaction]
            [quorate.impl.kv.fence :as fence]
            [quorate.impl.logs.log :as log]
            [quorate.impl.logs.reader :as reader]
            [quorate.impl.node :as node]
            [quorate.impl.queues.consuming.dispatcher :as dispatcher]
            [quorate.impl.queues.consuming.job :as job]
            [quorate.impl.queues.managing.dead-letters :as dead-letters]
            [quorate.impl.queues.managing.inspection :as inspection]
            [quorate.impl.queues.managing.listing :as listing]
            [quorate.impl.queues.opening :as opening]
            [quorate.impl.queues.opening.settings :as settings]
            [quorate.impl.queues.queue :as queue]
            [quorate.impl.queues.schedules :as schedules]
            [quorate.impl.queues.storage.catalog :as catalog]
            [quorate.impl.queues.storage.layout :as layout]
            [quorate.impl.queues.workers :as workers]
            [quorate.impl.threads.scopes :refer [begun!]]))

(set! *warn-on-reflection* true)

(defn- expect [what ok? x]
  (if (ok? x)
    x
    (throw (errors/error :raft/invalid
                         (str "Expected " what " from quorate.queues, not " (pr-str (class x)) ".")))))

(defn- a-queue [x] (expect "a queue" queue/queue? x))
(defn- a-job [x] (expect "a job" job/job? x))
(defn- a-log [x] (expect "a log" log/log? x))

(defn- timeout [{{:keys [rt timeout-ms]} :inside} opts]
  (if (:timeout-ms opts)
    (node/timeout-of rt opts)
    timeout-ms))

(defn- inside
  ([queue] (:inside (a-queue queue)))
  ([queue opts] (assoc (inside queue) :timeout-ms (timeout queue opts))))

(defn- sources
  "The inside of a queue, or a vector of those of several, which are checked against the `:weights`."
  [queues {:keys [weights]}]
  (let [several? (instance? java.util.List queues)
        insides  (mapv inside (if several? queues [queues]))
        refuse!  #(throw (errors/error :raft/invalid %2 {:key %1}))]
    (cond
      (empty? insides)
      (refuse! :queues "Expected at least one queue, not an empty vector.")

      (not-every? #(identical? (:rt (first insides)) (:rt %)) insides)
      (refuse! :queues "The queues must belong to the same store.")

      (not (apply distinct? (map :id insides)))
      (refuse! :queues "Name each queue once; use :weights to favour one.")

      (and weights (not= (count weights) (count insides)))
      (refuse! :weights (str ":weights needs one weight for each queue: " (count insides) ", not " (count weights) "."))

      :else (if several? insides (first insides)))))

(defmacro ^:private blocking [what call]
  `(do (transaction/check-outside ~what)
       (deref ~call)))

(defn- fenced
  "`opts` for a write to the queue, log or job `x`, with the locks of this thread."
  [{:keys [inside]} opts]
  (fence/with-holds (:rt (:queue inside inside)) opts))

(defn- settle! [job action opts]
  (begun! (job/settle! job action (fenced job opts))))

(def ^:private write-options #{:timeout-ms :while})
(def ^:private put-options (conj write-options :delay-ms :at :id :replace? :successor? :key))
(def ^:private work-options
  #{:threads :within-ms :grace-ms :interrupt? :weights :undecodable-ms :skip-unknown-tags? :keep-alive?
    :thread-factory :detach-on-close? :on-drained})
(def ^:private queue-options
  #{:attempts :default-attempts? :retry-ms :retry-max-ms :retry-jitter :concurrency :dead :replace-options?})
(def ^:private queue-amounts {:limit #{:count :bytes}})

;; -------------------------------------------------------------------------------------------------------- queues

(defn queue
  "Returns a handle for the queue `name`; it needs no closing. Options are stored with the queue: those given are merged
  over the stored ones, and opening by name alone adopts them and creates nothing. `opts`:

      :limit {:count n :bytes n}   maximum unfinished jobs; at the limit, [[put!]] waits (backpressure)
      :attempts n                  attempts before a job is dead-lettered. By default a job gets 25, one with a :key any
                                   number, and five crashes make a dead letter of either
      :default-attempts? b         true in [[options]] while that default applies, which sending them back then keeps
      :retry-ms n                  the initial retry backoff (1000), doubled after each failure
      :retry-max-ms n              the longest backoff (one hour)
      :retry-jitter x              shortens each backoff at random by up to this fraction, from 0 to 1 (0.2)
      :concurrency n               the most jobs that are held at once in the whole cluster, from 1 to 1000
      :dead name                   the dead-letter queue ([name :dead])
      :timeout-ms n                this handle's command timeout (the node's :default-command-timeout); not stored
      :replace-options? b          if true, resets the stored options that `opts` omits. Unset, it warns once of a
                                   stored :limit that this process does not name

  Opening it again with the same arguments returns the identical handle, and needs no quorum unless the local replica
  shows that the options have been changed or deleted since.

  `@queue` returns statistics from the local replica: the `:count` and `:bytes` of unfinished jobs, the number `:held`
  by consumers, the revision of the `:oldest` ready job, the number of `:dead` letters, and the `:limit`. See also
  [[stats]]."
  ([store name] (queue store name nil))
  ([store name opts]
   (let [rt   (node/store-runtime store)
         opts (settings/check! `queue (conj queue-options :timeout-ms) queue-amounts opts)]
     (opening/queue rt name (node/timeout-of rt opts)
                    (catalog/with-resets :queue (cond-> opts (nil? (:dead opts)) (dissoc :dead)))))))

(defn put!
  "Enqueues `x`, any `quorate.kv` value. Returns a CompletableFuture of the job's id, which is `:id` if given and
  otherwise the store revision. `opts`:

      :delay-ms n     delays delivery; time without a leader does not count
      :at t           delays delivery until a wall-clock time: an Instant, Date, ZonedDateTime or OffsetDateTime
      :id k           a deduplication key: the put is idempotent while a job with this id exists. Like :key, it is
                      ignored if nil, and refused if it is the empty string
      :replace? b     replaces the job with this :id instead, unless a consumer holds it
      :successor? b   like :replace?, but if the job is held, `x` is kept as its one successor and enqueued when that
                      job is acknowledged or dead-lettered
      :key k          an ordering key: jobs with the same key run one at a time, in the order they were enqueued
      :while grant    fences the put with a lock
      :timeout-ms n   overrides the queue's timeout

  If the queue is full, waits for capacity and fails with ex-info `:queues/full` at the timeout; an attempt already in
  flight is allowed to finish. Waiting puts may be reordered, even with the same :key; wait for each one if order
  matters."
  ([queue x] (put! queue x nil))
  ([queue x opts]
   (let [opts (options/check! `put! put-options opts)]
     (queue/enqueue! (inside queue opts) x (fenced queue opts) :id))))

(defn put!!
  "Blocking [[put!]]: returns the id or throws."
  ([queue x] (blocking "q/put!!" (put! queue x)))
  ([queue x opts] (blocking "q/put!!" (put! queue x opts))))

(defn offer!
  "Like [[put!]], but the result is `{:id id :status s}`, where s is :added, :duplicate, :replaced or :successor."
  ([queue x] (offer! queue x nil))
  ([queue x opts]
   (let [opts (options/check! `offer! put-options opts)]
     (queue/enqueue! (inside queue opts) x (fenced queue opts) identity))))

(defn offer!!
  "Blocking [[offer!]]: returns `{:id :status}` or throws."
  ([queue x] (blocking "q/offer!!" (offer! queue x)))
  ([queue x opts] (blocking "q/offer!!" (offer! queue x opts))))

(defn take!
  "Takes the first ready job and returns a CompletableFuture of it. `@job` is its value, `(:id job)` its id, and
  `(:attempt job)` counts from 1. This process holds it until [[done!]], [[retry!]], [[dead!]] or [[release!]]. If the
  job is closed first, the attempt has failed, and the job is retried after the queue's backoff; after a crash, at once.
  To stop waiting, cancel the future or interrupt a thread blocked on it. A timed deref does not stop it; the job of a
  future that is dropped unread is released after a garbage collection. `opts`:

      :timeout-ms n   yields nil if no job arrives in time; by default, waits forever
      :within-ms n    an optional visibility timeout: requeues the job unless it is finished in time
      :weights [n]    for a vector of queues; see below

  `queue` can be a vector of queues of one store. The job then comes from the first that has one or, with `:weights`,
  from one chosen in proportion to its weight; see [[queue-name]].

  A ready job is found however short the timeout. If the cluster is unreachable, a take with a timeout fails with
  `:raft/command-timeout` after the queue's command timeout."
  ([queue] (take! queue nil))
  ([queue opts]
   (transaction/check-outside "q/take!")
   (let [opts   (options/check! `take! #{:timeout-ms :within-ms :weights} opts)
         source (sources queue opts)]
     (if (vector? source)
       (workers/take-any! source opts)
       (dispatcher/take! source opts)))))

(defn take!!
  "Blocking [[take!]]: returns the job or nil, or throws."
  (^java.io.Closeable [queue] (take!! queue nil))
  (^java.io.Closeable [queue opts]
   @(take! queue opts)))

(defn queue-name
  "The name of the queue that `job` was taken from."
  [job]
  (:name (:queue (:inside (a-job job)))))

(defn done!
  "Acknowledges (acks) and removes `job`. Returns a CompletableFuture of true. Fails with ex-info `:queues/lost` if
  this process no longer holds the job; it may then have been redelivered, and an enclosing transaction writes
  nothing. After a timeout, call it again, or close the job to keep trying in the background. `opts`: `:while` and
  `:timeout-ms`.

  It first waits for the writes that this thread has begun for the job, and throws if one has failed unnoticed. Those
  are a handler's writes or, if this thread waited for its [[take!]] and held no other job, those until its next take."
  ([job] (done! job nil))
  ([job opts]
   (let [opts (options/check! `done! write-options opts)]
     (job/check-writes! (a-job job))
     (settle! job job/done opts))))

(defn done!!
  "Blocking [[done!]]: returns true or throws."
  ([job] (blocking "q/done!!" (done! job)))
  ([job opts] (blocking "q/done!!" (done! job opts))))

(defn retry!
  "Requeues (nacks) `job` for another attempt after `:delay-ms`, or by default the queue's backoff. After its last
  attempt, the job is dead-lettered instead. `:reason`, as for [[dead!]], becomes its last error. Otherwise like
  [[done!]]."
  ([job] (retry! job nil))
  ([job opts]
   (let [opts (options/check! `retry! (conj write-options :delay-ms :reason) {:reason ["any value" any?]} opts)
         why  (:reason opts "A retry was requested after the last attempt.")]
     (settle! (a-job job) (job/retry job (:delay-ms opts) why) opts))))

(defn retry!!
  "Blocking [[retry!]]: returns true or throws."
  ([job] (blocking "q/retry!!" (retry! job)))
  ([job opts] (blocking "q/retry!!" (retry! job opts))))

(defn dead!
  "Moves `job` to the dead-letter queue as `{:job value :reason reason :attempts n :id id :queue name}`. `reason` can
  be any value, or an exception, which is stored as its class name and message. Otherwise like [[done!]]."
  ([job reason] (dead! job reason nil))
  ([job reason opts]
   (settle! (a-job job) (job/dead job reason) (options/check! `dead! write-options opts))))

(defn dead!!
  "Blocking [[dead!]]: returns true or throws."
  ([job reason] (blocking "q/dead!!" (dead! job reason)))
  ([job reason opts] (blocking "q/dead!!" (dead! job reason opts))))

(defn release!
  "Requeues `job` at its original position without counting the attempt. `:delay-ms` or `:at` postpones it; see
  [[put!]]. Otherwise like [[done!]]."
  ([job] (release! job nil))
  ([job opts]
   (let [opts (options/check! `release! (conj write-options :delay-ms :at) opts)
         due  (queue/postponement opts)]
     (settle! (a-job job) (merge job/release due) opts))))

(defn release!!
  "Blocking [[release!]]: returns true or throws."
  ([job] (blocking "q/release!!" (release! job)))
  ([job opts] (blocking "q/release!!" (release! job opts))))

(defn held?
  "True if this process may keep working on a job or reader. Never blocks. It is false while the session may have
  expired, and shortly after a job is cancelled. Poll it in work that does not respond to interrupts."
  [job-or-reader]
  (if (job/job? job-or-reader)
    (job/held? job-or-reader)
    (reader/held? (expect "a job or reader" reader/reader? job-or-reader))))

(defn work!
  "Starts worker threads that call `(f job)` for each job. When its work is done, the job is acknowledged unless `f`
  has already finished it; the acknowledgement outlasts an outage. If the work fails, the exception goes to `:error-fn`
  and the job is retried (see [[retry!]]), and eventually dead-lettered with the exception as its reason. `opts`:

      :threads n          the number of workers (1)
      :within-ms n        a visibility timeout, after which the job is retried with backoff
      :grace-ms n         how long running jobs get when the workers (10000) or the store (2000) are closed
      :interrupt? b       whether a worker that loses its job is interrupted (true)
      :weights [n]        if `queue` is a vector of queues, their shares instead of strict order; see [[take!]]
      :undecodable-ms n   how long a job that this process cannot decode is left to others without using an attempt
                          (one hour if the queue has other workers, else 0); with 0, it fails like any other
      :skip-unknown-tags? b   a failed job also counts as undecodable if it has an unknown tag or record type
      :keep-alive? b      keeps the JVM running until the workers are closed, and drains them when it shuts down
      :thread-factory f   a `ThreadFactory` for the workers, for example of virtual threads (daemon threads)
      :detach-on-close? b closing the workers returns at once, and closing the store then does not wait for them
      :on-drained f       implies :detach-on-close?; `(f)` is called once the handlers have ended after closing, or
                          two seconds after the grace period

  The work includes a future, promise, channel or lazy sequence that `f` returns, also in a vector, list or set; a
  channel fails by delivering an exception. It also includes the writes that `f` began on its thread: one that fails,
  unless the program has asked for that failure, fails the job. Closing the job has no effect.

  A warning is logged for a job that has run for five minutes without :within-ms, and for a run of more than ten seconds
  that makes its schedule skip a tick.

  If a job times out, is cancelled or deleted, or the session may have expired, its thread is interrupted and
  `:error-fn` gets ex-info `:queues/lost`. With `:interrupt? false`, `f` runs on, possibly while another worker has the
  same job; after an outage, its job is acknowledged if the session has survived and [[held?]] never returned false.

  Closing the result or the store stops taking jobs. Jobs still running after the grace period are interrupted and
  requeued without counting the attempt. Closing the result waits for their handlers to end."
  (^java.io.Closeable [queue f] (work! queue f nil))
  (^java.io.Closeable [queue f opts]
   (when-not (ifn? f)
     (throw (errors/error :raft/invalid (str "work! needs a function of a job, not " (pr-str (class f)) "."))))
   (let [opts (options/check! `work! work-options opts)]
     (workers/start! (sources queue opts) f opts))))

;; ------------------------------------------------------------------------------------------------- managing jobs

(defn stats
  "Statistics from the local replica. Its cost grows with the number of jobs that are not ready.

      :count :bytes                    all unfinished jobs
      :ready :delayed :held :blocked   those in each state
      :successors                      those that wait for the job with their :id
      :dead                            the letters in its dead-letter queue
      :completed :failed               the jobs acknowledged and the attempts retried or dead-lettered so far
      :oldest-age-ms                   how long the first ready job has been due, or nil
      :paused?                         see [[pause!]]
      :limit :concurrency              if they are set"
  [queue]
  (inspection/stats (inside queue)))

(defn pause!
  "Stops the delivery of jobs to all consumers until [[resume!]]. Jobs that are held run on, and puts are accepted.
  Returns a CompletableFuture of true."
  [queue]
  (transaction/check-outside "q/pause!")
  (begun! (queue/pause! (inside queue))))

(defn pause!!
  "Blocking [[pause!]]: returns true or throws."
  [queue]
  (blocking "q/pause!!" (pause! queue)))

(defn resume!
  "Ends a [[pause!]], if there is one, and wakes the waiting consumers. Returns a CompletableFuture of true."
  [queue]
  (transaction/check-outside "q/resume!")
  (begun! (queue/resume! (inside queue))))

(defn resume!!
  "Blocking [[resume!]]: returns true or throws."
  [queue]
  (blocking "q/resume!!" (resume! queue)))

(defn jobs
  "Returns a page of jobs, `{:jobs [...] :next cursor}`, without taking them; see [[job]]. `:next` is nil on the last
  page. Held jobs come first, then delayed, ready and blocked ones, each in queue order. A job that changes its state
  meanwhile may be missed or repeated. `opts`:

      :state s        only :ready, :delayed, :held or :blocked jobs
      :key k          only the jobs with this ordering key, in the order in which they will run
      :limit n        the page size (100), capped at 1000
      :after cursor   the previous page's :next, or a job's :cursor"
  ([queue] (jobs queue nil))
  ([queue opts]
   (transaction/check-outside "q/jobs")
   (listing/jobs (inside queue) (options/check! `jobs #{:state :key :limit :after} opts))))

(defn job
  "Returns the job `id` as `{:id :state :attempts :value :cursor}`, or nil. Where they apply, it also has:

      :due-in-ms or :at     when a delayed job is due; :at for a blocked job that is not due yet
      :key                  its ordering key; a dead letter has its job's as :former-key
      :error :failed-at     why and when its last attempt failed; a dead letter has :failed-at
      :stack-trace          of the handler's exception, with its causes, if it was one of the first 100 dead letters
      :crashed?             true if that attempt ended in a crash, whose time is unknown
      :holder :held-since   the server or client that holds it: its name or, if that is unknown here, its id
      :successor?           true if a successor waits for it
      :undecodable          why its value cannot be decoded"
  [queue id]
  (transaction/check-outside "q/job")
  (listing/job (inside queue) id))

(defn cancel!
  "Removes the job `id` in any state, and its successor, interrupting a worker that is running it. Returns a
  CompletableFuture of whether it existed. `opts`: `:while` and `:timeout-ms`."
  ([queue id] (cancel! queue id nil))
  ([queue id opts]
   (let [opts (options/check! `cancel! write-options opts)]
     (begun! (queue/cancel! (inside queue opts) id (fenced queue opts))))))

(defn cancel!!
  "Blocking [[cancel!]]: returns a boolean or throws."
  ([queue id] (blocking "q/cancel!!" (cancel! queue id)))
  ([queue id opts] (blocking "q/cancel!!" (cancel! queue id opts))))

(defn reschedule!
  "Makes the job `id` due after `:delay-ms` or `:at` a time; see [[put!]]. Returns a CompletableFuture of true, or of
  false if the job is missing or held. `opts` may also have `:while` and `:timeout-ms`."
  [queue id opts]
  (let [opts (options/check! `reschedule! (conj write-options :delay-ms :at) opts)]
    (begun! (queue/reschedule! (inside queue opts) id (fenced queue opts)))))

(defn reschedule!!
  "Blocking [[reschedule!]]: returns a boolean or throws."
  [queue id opts]
  (blocking "q/reschedule!!" (reschedule! queue id opts)))

(defn purge!
  "Removes all jobs that are not held, and all successors, in batches. Returns a CompletableFuture of their number.
  `opts`: `:while` and `:timeout-ms`, which apply to each batch."
  ([queue] (purge! queue nil))
  ([queue opts]
   (transaction/check-outside "q/purge!")
   (let [opts (options/check! `purge! write-options opts)]
     (begun! (queue/purge! (inside queue opts) (fenced queue opts))))))

(defn purge!!
  "Blocking [[purge!]]: returns the number of jobs or throws."
  ([queue] (blocking "q/purge!!" (purge! queue)))
  ([queue opts] (blocking "q/purge!!" (purge! queue opts))))

(defn dead-letters
  "Returns the dead-letter queue of `queue`: an ordinary queue of the maps described at [[dead!]]. If a job cannot be
  decoded, its letter has `:job nil`, `:undecodable` and the encoded `:bytes`."
  [queue]
  (opening/sibling @(dead-letters/queue! (inside queue))))

(defn- letter-options [function known queue opts]
  (let [{:keys [from] :as opts} (options/check! function known opts)]
    (when (and from (not (identical? (:rt (inside from)) (:rt (inside queue)))))
      (throw (errors/error :raft/invalid ":from must be a queue of the same store." {:key :from})))
    (cond-> opts from (update :from inside))))

(defn retry-dead!
  "Moves the dead letters of `queue` back into it with fresh attempts, each atomically. Returns a CompletableFuture of
  the number moved. A letter stays if it is held, its job's `:id` is in use again, or it is a tick of a
  `:skip-if-unfinished?` schedule that has an unfinished job. Fails with ex-info `:queues/full`, which has the number
  `:retried`. The second argument is a letter's id, or a map of:

      :id k            only the letter with this id in [[dead-letters]]
      :from queue      the dead-letter queue to search, such as a former one (the current one)
      :unverified? b   also moves letters that a producer or 0.3.0 wrote to a queue chosen with :dead (false)"
  ([queue] (retry-dead! queue {}))
  ([queue id-or-opts]
   (transaction/check-outside "q/retry-dead!")
   (->> (if (map? id-or-opts) id-or-opts {:id id-or-opts})
        (letter-options `retry-dead! #{:id :from :unverified?} queue)
        (dead-letters/retry! (inside queue))
        begun!)))

(defn retry-dead!!
  "Blocking [[retry-dead!]]: returns the number of letters or throws."
  ([queue] (blocking "q/retry-dead!!" (retry-dead! queue)))
  ([queue id-or-opts] (blocking "q/retry-dead!!" (retry-dead! queue id-or-opts))))

(defn purge-dead!
  "Removes the dead letters of `queue`, except held ones. Other queues' letters in a shared dead-letter queue remain.
  Returns a CompletableFuture of the number removed. `opts`: `:from`, as for [[retry-dead!]]."
  ([queue] (purge-dead! queue nil))
  ([queue opts]
   (transaction/check-outside "q/purge-dead!")
   (begun! (dead-letters/purge! (inside queue) (letter-options `purge-dead! #{:from} queue opts)))))

(defn purge-dead!!
  "Blocking [[purge-dead!]]: returns the number of letters or throws."
  ([queue] (purge-dead!! queue nil))
  ([queue opts] (blocking "q/purge-dead!!" (purge-dead! queue opts))))

;; ------------------------------------------------------------------------------------------------ recurring jobs

(defn schedule!
  "Creates or replaces the recurring job `id`: the cluster enqueues `x` once per tick, with the job id
  `[id tick-epoch-ms]`. Idempotent, so every process can call it at startup. Missed ticks collapse into one job. Returns
  a CompletableFuture of the next tick, an Instant. `opts` has either :every-ms or :cron:

      :every-ms n              a fixed rate, at least 1000
      :start-at t              its first tick; by default, ticks are aligned to the epoch
      :cron s                  a cron expression of five fields, or six with seconds first, or a macro like \"@daily\"
      :zone z                  its time zone, a ZoneId or a name (UTC)
      :skip-if-unfinished? b   skips a tick while the schedule's previous job is still in the queue"
  [queue id x opts]
  (let [opts (options/check! `schedule! (conj write-options :every-ms :start-at :cron :zone :skip-if-unfinished?) opts)]
    (begun! (schedules/schedule! (a-queue queue) id x (fenced queue opts)))))

(defn schedule!!
  "Blocking [[schedule!]]: returns the next tick or throws."
  [queue id x opts]
  (blocking "q/schedule!!" (schedule! queue id x opts)))

(defn run-schedule!
  "Enqueues the recurring job `id` now, without changing its next tick. Returns a CompletableFuture of the job's id, or
  of nil if it has `:skip-if-unfinished?` and its previous job is unfinished. Fails with ex-info `:raft/invalid` if
  there is no such schedule. `opts`: `:while` and `:timeout-ms`."
  ([queue id] (run-schedule! queue id nil))
  ([queue id opts]
   (begun! (schedules/run! (a-queue queue) id (fenced queue (options/check! `run-schedule! write-options opts))))))

(defn run-schedule!!
  "Blocking [[run-schedule!]]: returns the id or nil, or throws."
  ([queue id] (run-schedule!! queue id nil))
  ([queue id opts] (blocking "q/run-schedule!!" (run-schedule! queue id opts))))

(defn unschedule!
  "Deletes the recurring job `id`; jobs already enqueued remain. Returns a CompletableFuture of whether it existed."
  [queue id]
  (begun! (schedules/unschedule! (a-queue queue) id (fenced queue nil))))

(defn unschedule!!
  "Blocking [[unschedule!]]: returns a boolean or throws."
  [queue id]
  (blocking "q/unschedule!!" (unschedule! queue id)))

(defn schedules
  "The recurring jobs of `queue`: maps of `:id`, `:value`, the Instants `:next` and `:last` (nil before the first tick),
  and the options of [[schedule!]]."
  [queue]
  (schedules/schedules (a-queue queue)))

;; ---------------------------------------------------------------------------------------------------------- logs

(defn log
  "Returns a handle for the log `name`; it needs no closing. Options are stored with the log: those given are merged
  over the stored ones, and opening by name alone adopts them and creates nothing. `opts`:

      :keep {:ms n :count n :bytes n}      retention; by default, entries are kept until all readers have seen them
      :limit {:count n :bytes n :heft n}   the slowest reader's maximum lag or, without readers, the maximum size;
                                           at the limit, [[append!]] waits (backpressure)
      :heft f                              returns a value's weight, a non-negative integer; not stored
      :timeout-ms n                        the command timeout (the node's :default-command-timeout); not stored
      :replace-options? b                  if true, resets the stored options that `opts` omits. Unset, it warns once
                                           of a stored :keep or :limit that this process does not name

  Opening it again is cheap, as for a [[queue]].

  `@log` returns statistics from the local replica: `{:count :bytes :oldest :keep :limit :readers}`, where `:oldest` is
  the first retained offset; see [[readers]]. A log stored by 0.3.0 has `:unconfigured? true`, and is not trimmed, until
  it is given options."
  ([store name] (log store name nil))
  ([store name opts]
   (let [rt   (node/store-runtime store)
         opts (settings/check! `log #{:heft :timeout-ms :replace-options?}
                               {:keep #{:ms :count :bytes}, :limit #{:count :bytes :heft}} opts)]
     (when (and (:heft (:limit opts)) (not (:heft opts)))
       (throw (errors/error :raft/invalid "A :heft limit also requires a :heft function." {:key :heft})))
     (log/open store name (node/timeout-of rt opts) (catalog/with-resets :log opts)))))

(defn append!
  "Appends `x`, any `quorate.kv` value. Returns a CompletableFuture of its offset. Offsets are store revisions: they
  increase with gaps, and entries from one transaction share an offset. `opts`: `:while` and `:timeout-ms`.

  If the log is full, waits for capacity and fails at the timeout with ex-info `:queues/full`, which names the
  `:slowest` reader and how far it is `:behind`. Waiting appends may be reordered; wait for each one if order matters."
  ([log x] (append! log x nil))
  ([log x opts]
   (let [opts (options/check! `append! write-options opts)]
     (begun! (log/append! (a-log log) x (timeout log opts) (fenced log opts))))))

(defn append!!
  "Blocking [[append!]]: returns the offset or throws."
  ([log x] (blocking "q/append!!" (append! log x)))
  ([log x opts] (blocking "q/append!!" (append! log x opts))))

(defn reader
  "Opens the durable consumer `name` of `log`, resuming from its committed offset. Only one reader with a given name is
  active in the cluster; the others stand by. `opts`:

      :from x           where a new reader starts: :start (the default), :now or an offset
      :auto-commit? b   if false, only [[seen!]] commits, and every traversal starts after the last [[seen!]] (true)
      :strict? b        if false, a new seq or iterator consumes the entry at which the last one stopped (true)
      :offsets? b       delivers `{:value x :offset n}` instead of x; see [[seen!]] (false)
      :on-lost f        called with the reader if it loses ownership or is deleted

  Reducing or iterating blocks for new entries until the reader or the store is closed. Not thread-safe. An entry is
  consumed when the reducing function returns; if that throws, or the entry cannot be decoded, it is redelivered until
  you [[skip!]] it, with a warning at the third failure. A seq or iterator cannot see exceptions, so there an entry is
  consumed when the same seq or iterator is asked for the next; to step with `first`, call [[seen!]] after each.
  Consumed entries are committed every 100 ms and on close.

  Consuming an entry, and [[seen!]], first wait for the writes that the reading thread has begun, and throw a failure
  that the program has not asked for. Given the reader itself, `run!` also waits for what its function returns, as
  [[work!]] does.

  `sequence` with a transducer, `iterator-seq` and a seq of an `eduction` read 32 elements ahead, so a strict reader
  with auto-commit refuses them with ex-info `:raft/invalid`. It cannot detect `partition-all`, `pmap` and the like.
  With any of them, turn off auto-commit and pass [[seen!]] the entry.

  A reader that loses ownership stops delivering and stands by; without auto-commit, it first throws ex-info
  `:queues/lost` once. It always throws that after [[forget!]] or [[delete!]].

  If unread entries were trimmed, throws ex-info `:queues/trimmed` once, with the missing offsets `:from` (inclusive)
  and `:to` (exclusive). The reader remains usable and resumes at `:to`."
  (^java.io.Closeable [log name] (reader log name nil))
  (^java.io.Closeable [log name opts]
   (let [{:keys [from] :as opts} (options/check! `reader #{:from :auto-commit? :strict? :offsets? :on-lost} opts)]
     ;; Java passes "now" and "start" as strings.
     (reader/reader (a-log log) name (cond-> opts (string? from) (assoc :from (keyword from)))))))

(defn seen!
  "Commits the reader's offset up to and including the current element. Returns a CompletableFuture of true. Fails with
  ex-info `:queues/lost` if another process has taken over; an enclosing transaction then writes nothing.

  With `entry`, commits only up to that one, however far the reader has read ahead, and never moves backwards. It must
  be a map delivered by this reader, which needs `:auto-commit? false` and `:offsets? true`."
  ([reader] (reader/seen! reader))
  ([reader entry] (reader/seen-up-to! reader entry)))

(defn seen!!
  "Blocking [[seen!]]: returns true or throws."
  ([reader] (blocking "q/seen!!" (seen! reader)))
  ([reader entry] (blocking "q/seen!!" (seen! reader entry))))

(defn skip!
  "Skips the entry last delivered to `reader`, typically one that its handler threw on or that cannot be decoded.
  Returns a CompletableFuture of whether there was an unconsumed entry to skip. Fails like [[seen!]]."
  [reader]
  (reader/skip! reader))

(defn skip!!
  "Blocking [[skip!]]: returns a boolean or throws."
  [reader]
  (blocking "q/skip!!" (skip! reader)))

(defn readers
  "The readers of `log` on the local replica: `{name {:behind n :offset n}}`. `:behind` counts the retained entries
  after the committed `:offset`."
  [log]
  (log/readers (a-log log)))

(defn forget!
  "Deletes the reader `name`, so that it no longer holds up appends or retention. Returns a CompletableFuture of
  whether it existed."
  [log name]
  (begun! (log/forget! (a-log log) name)))

(defn forget!!
  "Blocking [[forget!]]: returns a boolean or throws."
  [log name]
  (blocking "q/forget!!" (forget! log name)))

;; -------------------------------------------------------------------------------------- managing queues and logs

(defn queues
  "The names of the queues in `store`, including dead-letter queues, in key order."
  [store]
  (let [rt (node/store-runtime store)]
    (catalog/names rt :queue (node/timeout-of rt nil))))

(defn logs
  "The names of the logs in `store`, in key order."
  [store]
  (log/names (node/store-runtime store)))

(defn exists?
  "True if the queue or log has been written to or given options, and has not been deleted since."
  [queue-or-log]
  (if (log/log? queue-or-log)
    (log/exists? queue-or-log)
    @(inspection/exists! (inside queue-or-log))))

(defn options
  "The options in effect for a queue or log; see [[queue]] and [[log]]. A paused queue has `:paused? true`."
  [queue-or-log]
  (if (log/log? queue-or-log)
    (log/options queue-or-log)
    @(layout/options! (inside queue-or-log) :linearizable)))

(defn configure!
  "Changes the stored options of a queue or log for all processes, creating it if necessary. Each key of `opts` replaces
  that option, and nil resets it; `:replace-options? true` resets all others, but does not resume a queue; only
  `:paused?` does. Returns a CompletableFuture of the new [[options]]."
  [queue-or-log opts]
  (transaction/check-outside "q/configure!")
  (begun! (if (log/log? queue-or-log)
            (log/configure! queue-or-log opts)
            (->> opts
                 (settings/check-changes! `configure! (conj queue-options :paused?) queue-amounts)
                 (catalog/with-resets :queue)
                 (queue/configure! (inside queue-or-log))))))

(defn configure!!
  "Blocking [[configure!]]: returns the options or throws."
  [queue-or-log opts]
  (blocking "q/configure!!" (configure! queue-or-log opts)))

(defn delete!
  "Deletes a queue with its jobs, schedules, options and default dead-letter queue, or a log with its entries, readers
  and options. Returns a CompletableFuture of whether it existed. Large ones are deleted in batches, so repeat the call
  if it fails. Handles remain valid: a later write creates the queue or log again. A dead-letter queue that has other
  queues' letters is kept, and loses only this queue's."
  [queue-or-log]
  (transaction/check-outside "q/delete!")
  (begun! (if (log/log? queue-or-log)
            (log/delete! queue-or-log)
            (queue/delete! (inside queue-or-log)))))

(defn delete!!
  "Blocking [[delete!]]: returns a boolean or throws."
  [queue-or-log]
  (blocking "q/delete!!" (delete! queue-or-log)))
