(ns quorate.queues
  "Queues of jobs, and logs with many readers, that the processes of a cluster share.

      (require '[quorate.kv :as kv] '[quorate.queues :as q])
      (def mail (q/queue store :mail))
      (q/put! mail {:to \"ada\"})
      (with-open [job (q/take!! mail)]
        (send-mail! @job)
        (q/done!! job))                       ; not reached? then the job goes back

      (def events (q/log store :events))
      (q/append! events {:ordered 7})
      (with-open [r (q/reader events :billing)]
        (run! bill! r))                       ; waits for more, for ever

  **A job** belongs to one process at a time, as long as that lives; there is no time after which another one gets it. Effects outside the store happen at
  least once. Effects in the store happen exactly once if they and `done!` are in one transaction of `quorate.data`:

      (d/dosync store (swap! totals add-up @job) (q/done! job))

  `put!`, `append!`, `done!`, `retry!`, `dead!` and `seen!` take part in transactions, and return nil there.

  **A reader** has a durable place in its log, independent of the others. Another process can go on there.

  `store` is a store of `quorate.kv`; names are any of its keys. Functions with one `!` return a CompletableFuture, those with `!!` wait. Failures are ex-infos with
  `:error`: `:queues/full`, `:queues/lost`, `:queues/trimmed`, and those of `quorate.kv`."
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

(defn- runtime [store]
  (let [rt (:quorate.raft/runtime store)]
    (if (= :kv (get-in rt [:config :machine]))
      rt
      (throw (errors/error :raft/invalid (str "This is not a store of quorate.kv: " (pr-str (class store)) "."))))))

(defn- timeout [{{:keys [rt timeout-ms]} :inside} opts]
  (if (:timeout-ms opts)
    (node/timeout-of rt opts)
    timeout-ms))

;; -------------------------------------------------------------------------------------------------------- queues

(defn queue
  "The queue `name`. Waits for the cluster the first time. `opts`, the same everywhere:

      :limit {:count n :bytes n}  jobs that are not done; then [[put!]] waits
      :attempts n                 after so many a job is dead (5)
      :retry-ms n                 the pause after the first attempt that failed (1000); it doubles each time
      :dead name                  the queue of the dead letters ([name :dead])
      :timeout-ms n               how long commands may take (the node's :default-command-timeout)

  `@queue` is what this process knows, without asking others: `{:count :bytes :oldest :held :dead :limit}`. `:count` and `:bytes` are those of all jobs that are
  not done, `:held` is how many of them processes have, `:oldest` the revision at which the first that waits was put, `:dead` the number of dead letters."
  ([store name] (queue store name nil))
  ([store name opts]
   (let [rt   (runtime store)
         opts (amounts/check! `queue #{:attempts :retry-ms :dead :timeout-ms} {:limit #{:count :bytes}} opts)]
     (registry/opened! rt [:queue name opts] #(queue/queue rt name (node/timeout-of rt opts) opts)))))

(defn put!
  "Puts `x`, a value of `quorate.kv`, at the end of `queue`. Returns a CompletableFuture of the job's id: the revision of the store, or `:id`.

  `opts`: `:delay-ms n`, nobody gets the job before; `:id k`, a key of `quorate.kv`: while a job with this id is there, nothing is put; `:timeout-ms`.
  While the queue is full it waits, and fails at its deadline with ex-info `:queues/full`; an attempt that is on its way then still gets its answer. Puts that wait may overtake each other."
  ([queue x] (put! queue x nil))
  ([queue x opts]
   (let [opts (options/check! `put! #{:delay-ms :id :timeout-ms} opts)]
     (queue/put! queue x (timeout queue opts) opts))))

(defn put!!
  "[[put!]], and waits: returns the id, or throws."
  ([queue x] (put!! queue x nil))
  ([queue x opts]
   (transaction/check-outside "q/put!!")
   @(put! queue x opts)))

(defn take!
  "Takes the first job that is ready. Returns a CompletableFuture of the job: `@job` is its value, `(:id job)` its id, `(:attempt job)` 1 for the first. It is this
  process's until [[done!]], [[retry!]] or [[dead!]]; closed before, it goes back to its old place, and so it does when the process ends. Cancelling the future
  ends the wait, and so does an interrupt of a thread that waits for it.

  `opts`: `:timeout-ms n`: the result is nil if there is no job within that time; otherwise it waits for ever. A job that is ready is found however short the
  time is; if the cluster cannot be asked, it fails with `:raft/command-timeout` after the queue's own timeout. `:within-ms n`: goes back if it has not ended after this time."
  ([queue] (take! queue nil))
  ([queue opts]
   (transaction/check-outside "q/take!")
   (dispatcher/take! (:desk (:inside queue)) (options/check! `take! #{:timeout-ms :within-ms} opts))))

(defn take!!
  "[[take!]], and waits: returns the job, or nil, or throws."
  (^java.io.Closeable [queue] (take!! queue nil))
  (^java.io.Closeable [queue opts]
   @(take! queue opts)))

(defn done!
  "Removes `job`, which is done. Returns a CompletableFuture of true. Fails with ex-info `:queues/lost` if it is no longer this process's; then others may have
  it, and a transaction with this in it writes nothing."
  [job]
  (job/done! job))

(defn done!!
  "[[done!]], and waits: returns true, or throws."
  [job]
  (transaction/check-outside "q/done!!")
  @(done! job))

(defn retry!
  "Gives `job` back for another attempt, after `:delay-ms` of `opts`, or the queue's `:retry-ms`. After its last attempt it goes to the dead letters. Returns and
  fails like [[done!]]."
  ([job] (retry! job nil))
  ([job opts]
   (job/retry! job (options/check! `retry! #{:delay-ms} opts) "It was to be tried again after its last attempt.")))

(defn retry!!
  "[[retry!]], and waits: returns true, or throws."
  ([job] (retry!! job nil))
  ([job opts]
   (transaction/check-outside "q/retry!!")
   @(retry! job opts)))

(defn dead!
  "Moves `job` to the queue of the dead letters, as `{:job value :reason reason :attempts n :id id :queue name}`. `reason` is any value. Returns and fails like
  [[done!]]."
  [job reason]
  (job/dead! job reason))

(defn dead!!
  "[[dead!]], and waits: returns true, or throws."
  [job reason]
  (transaction/check-outside "q/dead!!")
  @(dead! job reason))

(defn work!
  "Calls `(f job)` for each job, on threads of its own. When `f` returns, the job is done, unless `f` has ended it. When `f` throws, that goes to `:error-fn`, and the job
  is tried again, see [[retry!]]; at last it is dead, with the exception as the reason.

  `opts`: `:threads n` (1), `:within-ms n`, see [[take!]]. Closing the result takes no more jobs, and waits for those that run; after ten seconds it interrupts
  them, and their jobs go back."
  (^java.io.Closeable [queue f] (work! queue f nil))
  (^java.io.Closeable [queue f opts]
   (workers/work-off! queue f (options/check! `work! #{:threads :within-ms} opts))))

;; ---------------------------------------------------------------------------------------------------------- logs

(defn log
  "The log `name`. Waits for the cluster the first time. `opts`, the same everywhere:

      :keep {:ms n :count n :bytes n}   removes what is older, or more; without it an entry stays until all readers have seen it
      :limit {:count n :bytes n :heft n}  what the slowest reader has not seen; without readers, what is there. Then [[append!]] waits
      :heft f                           gives the weight of a value, a whole number
      :timeout-ms n                     how long commands may take (the node's :default-command-timeout)

  `@log` is what this process knows, without asking others: `{:count :bytes :oldest :limit :readers {\"billing\" {:behind n :offset n}}}`, where `:oldest` is the
  first offset that is there."
  ([store name] (log store name nil))
  ([store name opts]
   (let [rt   (runtime store)
         opts (amounts/check! `log #{:heft :timeout-ms} {:keep #{:ms :count :bytes}, :limit #{:count :bytes :heft}} opts)]
     (when (and (:heft (:limit opts)) (not (:heft opts)))
       (throw (errors/error :raft/invalid "A log with a limit of :heft needs the function :heft, too." {:key :heft})))
     (registry/opened-log! store name (node/timeout-of rt opts) opts))))

(defn append!
  "Appends `x`, a value of `quorate.kv`. Returns a CompletableFuture of its offset, a revision of the store: it grows, and has gaps. Entries of one transaction have
  the same.

  `opts`: `:timeout-ms`. While the log is full it waits, and fails at its deadline with ex-info `:queues/full`, with the `:slowest` reader and how many entries it is
  `:behind`. Appends that wait may overtake each other; to keep an order, wait for each."
  ([log x] (append! log x nil))
  ([log x opts]
   (log/append! log x (timeout log (options/check! `append! #{:timeout-ms} opts)))))

(defn append!!
  "[[append!]], and waits: returns the offset, or throws."
  ([log x] (append!! log x nil))
  ([log x opts]
   (transaction/check-outside "q/append!!")
   @(append! log x opts)))

(defn reader
  "The reader `name` of `log`, which goes on where a reader of that name was, in whichever process; only one of them reads at a time, the others wait until it is
  closed or its process ends. A new one begins with `:from` of `opts`: `:start` (default), `:now`, or an offset.

  The result can be reduced and iterated over; both wait for more, until it or the store is closed. It is for one thread at a time. An element counts as seen when the next one
  is asked for, or the reducing function has returned. That is written every 100 ms and at close; see [[seen!]].

  If entries were removed before it has seen them, it throws ex-info `:queues/trimmed`, once: those from the offset `:from` on and before `:to` are missing. It can be used again,
  and goes on at `:to`."
  (^java.io.Closeable [log name] (reader log name nil))
  (^java.io.Closeable [log name opts]
   (let [{:keys [from] :as opts} (options/check! `reader #{:from} opts)]
     ;; In Java "now" and "start".
     (reader/reader log name (cond-> opts (string? from) (assoc :from (keyword from)))))))

(defn seen!
  "Writes that `reader` has seen all up to the present element, with it. Returns a CompletableFuture of true. Fails with ex-info `:queues/lost` if another process reads in its
  place; a transaction with this in it then writes nothing."
  [reader]
  (reader/seen! reader))

(defn forget!
  "Ends the reader `name` of `log` for good: nothing waits for it any more. Returns a CompletableFuture: whether there was one."
  [log name]
  (log/forget! log name))
