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

  `put!`, `append!`, `done!`, `retry!`, `dead!` and `seen!` can be used in transactions, where they return nil.

  **A reader** has its own durable offset in a log, from which any process can resume.

  `store` is a `quorate.kv` store, and a name can be any key. Functions ending in `!` return a CompletableFuture; those
  ending in `!!` block. Failures are ex-infos with `:error`: `:queues/full`, `:queues/lost`, `:queues/trimmed`, and
  those of `quorate.kv`."
  (:require [quorate.impl.codec.errors :as errors]
            [quorate.impl.config.options :as options]
            [quorate.impl.data.transaction :as transaction]
            [quorate.impl.node :as node]
            [quorate.impl.queues.amounts :as amounts]
            [quorate.impl.queues.dispatcher :as dispatcher]
            [quorate.impl.queues.job :as job]
            [quorate.impl.queues.log :as log]
            [quorate.impl.queues.queue :as queue]
            [quorate.impl.queues.reader :as reader]
            [quorate.impl.queues.registry :as registry]
            [quorate.impl.queues.workers :as workers]))

(set! *warn-on-reflection* true)

(defn- timeout [{{:keys [rt timeout-ms]} :inside} opts]
  (if (:timeout-ms opts)
    (node/timeout-of rt opts)
    timeout-ms))

;; -------------------------------------------------------------------------------------------------------- queues

(defn queue
  "Opens the queue `name`, blocking on the cluster the first time. Use the same `opts` in every process:

      :limit {:count n :bytes n}   maximum unfinished jobs; at the limit, [[put!]] waits (backpressure)
      :attempts n                  attempts before a job is dead-lettered (5)
      :retry-ms n                  the initial retry backoff (1000), doubled after each failure
      :dead name                   the dead-letter queue ([name :dead])
      :timeout-ms n                the command timeout (the node's :default-command-timeout)

  `@queue` returns statistics from the local replica: the `:count` and `:bytes` of unfinished jobs, the number `:held`
  by consumers, the revision of the `:oldest` ready job, the number of `:dead` letters, and the `:limit`."
  ([store name] (queue store name nil))
  ([store name opts]
   (let [rt   (node/store-runtime store)
         opts (amounts/check! `queue #{:attempts :retry-ms :dead :timeout-ms} {:limit #{:count :bytes}} opts)]
     (registry/intern! rt [:queue name opts] #(queue/queue rt name (node/timeout-of rt opts) opts)))))

(defn put!
  "Enqueues `x`, any `quorate.kv` value. Returns a CompletableFuture of the job's id, which is `:id` if given and
  otherwise the store revision. `opts`:

      :delay-ms n     delays delivery
      :id k           a deduplication key: the put is idempotent while a job with this id exists
      :timeout-ms n   overrides the queue's timeout

  If the queue is full, waits for capacity and fails with ex-info `:queues/full` at the timeout; an attempt already in
  flight is allowed to finish. Waiting puts may be reordered."
  ([queue x] (put! queue x nil))
  ([queue x opts]
   (let [opts (options/check! `put! #{:delay-ms :id :timeout-ms} opts)]
     (queue/put! queue x (timeout queue opts) opts))))

(defn put!!
  "Blocking [[put!]]: returns the id or throws."
  ([queue x] (put!! queue x nil))
  ([queue x opts]
   (transaction/check-outside "q/put!!")
   @(put! queue x opts)))

(defn take!
  "Takes the first ready job and returns a CompletableFuture of it. `@job` is its value, `(:id job)` its id, and
  `(:attempt job)` counts from 1. This process holds it until [[done!]], [[retry!]] or [[dead!]]. If the job is closed
  or the process exits first, it is requeued at its original position. To stop waiting, cancel the future or interrupt
  a thread blocked on it. `opts`:

      :timeout-ms n   yields nil if no job arrives in time; by default, waits forever
      :within-ms n    an optional visibility timeout: requeues the job unless it is finished in time

  A ready job is found however short the timeout. If the cluster is unreachable, a take with a timeout fails with
  `:raft/command-timeout` after the queue's command timeout."
  ([queue] (take! queue nil))
  ([queue opts]
   (transaction/check-outside "q/take!")
   (dispatcher/take! (:dispatcher (:inside queue)) (options/check! `take! #{:timeout-ms :within-ms} opts))))

(defn take!!
  "Blocking [[take!]]: returns the job or nil, or throws."
  (^java.io.Closeable [queue] (take!! queue nil))
  (^java.io.Closeable [queue opts]
   @(take! queue opts)))

(defn done!
  "Acknowledges (acks) and removes `job`. Returns a CompletableFuture of true. Fails with ex-info `:queues/lost` if
  this process no longer holds the job; it may then have been redelivered, and an enclosing transaction writes
  nothing."
  [job]
  (job/done! job))

(defn done!!
  "Blocking [[done!]]: returns true or throws."
  [job]
  (transaction/check-outside "q/done!!")
  @(done! job))

(defn retry!
  "Requeues (nacks) `job` for another attempt after `:delay-ms`, or by default the queue's backoff. After its last
  attempt, the job is dead-lettered instead. Returns and fails like [[done!]]."
  ([job] (retry! job nil))
  ([job opts]
   (job/retry! job (options/check! `retry! #{:delay-ms} opts) "A retry was requested after the last attempt.")))

(defn retry!!
  "Blocking [[retry!]]: returns true or throws."
  ([job] (retry!! job nil))
  ([job opts]
   (transaction/check-outside "q/retry!!")
   @(retry! job opts)))

(defn dead!
  "Moves `job` to the dead-letter queue as `{:job value :reason reason :attempts n :id id :queue name}`. `reason` can
  be any value. Returns and fails like [[done!]]."
  [job reason]
  (job/dead! job reason))

(defn dead!!
  "Blocking [[dead!]]: returns true or throws."
  [job reason]
  (transaction/check-outside "q/dead!!")
  @(dead! job reason))

(defn work!
  "Starts worker threads that call `(f job)` for each job. When `f` returns, the job is acknowledged unless `f` has
  already finished it. If `f` throws, the exception goes to `:error-fn` and the job is retried (see [[retry!]]), and
  eventually dead-lettered with the exception as its reason.

  `opts`: `:threads` (1) and `:within-ms`, the visibility timeout; see [[take!]].

  Closing the result stops taking jobs and waits for running ones; after ten seconds, they are interrupted and
  requeued. Closing the store also stops the workers, but requeues their running jobs, so close the workers first for a
  graceful shutdown."
  (^java.io.Closeable [queue f] (work! queue f nil))
  (^java.io.Closeable [queue f opts]
   (workers/start! queue f (options/check! `work! #{:threads :within-ms} opts))))

;; ---------------------------------------------------------------------------------------------------------- logs

(defn log
  "Opens the log `name`, blocking on the cluster the first time. Use the same `opts` in every process:

      :keep {:ms n :count n :bytes n}      retention; by default, entries are kept until all readers have seen them
      :limit {:count n :bytes n :heft n}   the slowest reader's maximum lag or, without readers, the maximum size;
                                           at the limit, [[append!]] waits (backpressure)
      :heft f                              returns a value's weight, a non-negative integer
      :timeout-ms n                        the command timeout (the node's :default-command-timeout)

  `@log` returns statistics from the local replica:
  `{:count :bytes :oldest :limit :readers {\"billing\" {:behind n :offset n}}}`, where `:oldest` is the first retained
  offset."
  ([store name] (log store name nil))
  ([store name opts]
   (let [rt   (node/store-runtime store)
         opts (amounts/check! `log #{:heft :timeout-ms}
                              {:keep #{:ms :count :bytes}, :limit #{:count :bytes :heft}} opts)]
     (when (and (:heft (:limit opts)) (not (:heft opts)))
       (throw (errors/error :raft/invalid "A :heft limit also requires a :heft function." {:key :heft})))
     (registry/intern-log! store name (node/timeout-of rt opts) opts))))

(defn append!
  "Appends `x`, any `quorate.kv` value. Returns a CompletableFuture of its offset. Offsets are store revisions: they
  increase with gaps, and entries from one transaction share an offset. `opts`: `:timeout-ms`.

  If the log is full, waits for capacity and fails at the timeout with ex-info `:queues/full`, which names the
  `:slowest` reader and how far it is `:behind`. Waiting appends may be reordered; wait for each one if order matters."
  ([log x] (append! log x nil))
  ([log x opts]
   (log/append! log x (timeout log (options/check! `append! #{:timeout-ms} opts)))))

(defn append!!
  "Blocking [[append!]]: returns the offset or throws."
  ([log x] (append!! log x nil))
  ([log x opts]
   (transaction/check-outside "q/append!!")
   @(append! log x opts)))

(defn reader
  "Opens the durable consumer `name` of `log`, resuming from its committed offset. Only one reader with a given name is
  active in the cluster; others stand by until it is closed or its process exits. A new reader starts at `:from` in
  `opts`: `:start` (the default), `:now` or an offset.

  Reducing or iterating blocks for new entries until the reader or the store is closed. Not thread-safe. An element
  counts as consumed when the next is requested or the reducing function returns. The offset is committed every 100 ms
  and when the reader is closed; see also [[seen!]].

  If unread entries were trimmed, throws ex-info `:queues/trimmed` once, with the missing offsets `:from` (inclusive)
  and `:to` (exclusive). The reader remains usable and resumes at `:to`."
  (^java.io.Closeable [log name] (reader log name nil))
  (^java.io.Closeable [log name opts]
   (let [{:keys [from] :as opts} (options/check! `reader #{:from} opts)]
     ;; Java passes "now" and "start" as strings.
     (reader/reader log name (cond-> opts (string? from) (assoc :from (keyword from)))))))

(defn seen!
  "Commits the reader's offset up to and including the current element. Returns a CompletableFuture of true. Fails with
  ex-info `:queues/lost` if another process has taken over; an enclosing transaction then writes nothing."
  [reader]
  (reader/seen! reader))

(defn forget!
  "Deletes the reader `name`, so that it no longer holds up appends or retention. Returns a CompletableFuture of
  whether it existed."
  [log name]
  (log/forget! log name))
