(ns quorate.async
  "core.async channels of a queue's jobs and of a log's entries. Add org.clojure/core.async to your dependencies;
  without it, these functions throw ex-info `:raft/invalid`.

      (require '[clojure.core.async :refer [<! go-loop]] '[quorate.async :as qa] '[quorate.queues :as q])

      (let [jobs (qa/jobs mail)]
        (go-loop []
          (when-let [job (<! jobs)]
            (<! (send-mail @job))
            (q/done! job)
            (recur))))

  Delivery is at least once: taking from a channel acknowledges nothing. The channels are unbuffered, and each is filled
  by a daemon thread of its own, which ends when the channel or the store is closed. Closing the store closes the
  channel. As with any channel, a take just after `close!` may still get the value that was waiting.

  Failures are logged and go to `:error-fn` with `:where :channel`. An outage is reported once, as ex-info
  `:raft/unavailable`, and the channel stays open. A failure that cannot pass, such as `:raft/denied`, closes it."
  (:require [quorate.impl.codec.errors :as errors]
            [quorate.impl.config.options :as options]
            [quorate.impl.futures :as futures]
            [quorate.impl.logs.reader :as reader]
            [quorate.impl.node.pumps :as pumps]
            [quorate.impl.queues.consuming.job :as job]
            [quorate.impl.queues.storage.entries :as entries]
            [quorate.queues :as q])
  (:import (clojure.lang ExceptionInfo)
           (java.io Closeable)
           (java.util Iterator List)
           (java.util.concurrent CompletableFuture)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(defn result
  "Returns a promise channel of the outcome of `future`, a CompletableFuture, so that a go block can wait for it without
  blocking: `(<! (result (q/done! job)))`. A failure arrives as the exception itself; for nil, the channel closes."
  [future]
  (when-not (instance? CompletableFuture future)
    (throw (errors/error :raft/invalid (str "Expected a CompletableFuture, not " (pr-str (class future)) "."))))
  (pumps/outcome future))

(defn- outlast!
  "Reports `failure` and pauses, or throws it if trying again cannot help."
  [pump failure]
  (when (or (errors/closed? failure) (entries/rejected? failure))
    (throw failure))
  (pumps/report! pump failure)
  (pumps/pause! pump))

;; -------------------------------------------------------------------------------------------------------- queues

(defn- pass-job!
  "Offers the job of the future `taking` to the consumers, and releases it unless one of them takes it."
  [pump ^CompletableFuture taking within-ms]
  (let [delivered? (volatile! false)]
    (try
      (when-let [job (pumps/await! pump taking)]
        (when (and (vreset! delivered? (pumps/offer! pump job #(job/runnable? job))) within-ms)
          (job/assign! job (:queue (:inside job)) {:within-ms within-ms})))
      (catch ExceptionInfo e
        (outlast! pump e))
      (finally
        (when-not @delivered?
          (.cancel taking true)
          (futures/then taking #(job/finish! % job/release)))))))

(defn jobs
  "Returns a channel of the jobs of `queue`, or of a vector of queues; see `quorate.queues/take!`. Does not block.

  The channel claims one job at once, and the next whenever a consumer has taken it. That consumer must finish the job
  with `quorate.queues/done!` or the like, or close it, which fails the attempt. Closing the channel releases the job
  that nobody has taken, without using an attempt. `opts`:

      :within-ms n   requeues a job unless it is finished this long after it was taken from the channel
      :weights [n]   for a vector of queues, their shares instead of strict order"
  ([queue] (jobs queue nil))
  ([queue opts]
   (let [{:keys [within-ms] :as opts} (options/check! `jobs #{:within-ms :weights} opts)
         ch       (pumps/channel)
         take!    #(q/take! queue (select-keys opts [:weights]))
         ;; On this thread, so that invalid arguments throw.
         taking   (take!)
         several? (instance? List queue)
         name     (if several? (mapv :name queue) (:name queue))]
     (pumps/start! (:rt (:inside (if several? (first queue) queue))) (str "quorate-jobs-" name) ch
                   (fn [pump]
                     (pass-job! pump taking within-ms)
                     (while (pumps/running? pump)
                       (pass-job! pump (futures/attempt take!) within-ms)))
                   {:about  {:key name, :queue name}
                    :source (str (if several? "the queues " "the queue ") (pr-str name))}))))

;; ---------------------------------------------------------------------------------------------------------- logs

(defn- pass-entry!
  "Offers the next entry of `source`, an iterator of `r`, to the consumers. Returns false at its end."
  [pump r ^Iterator source skip-undecodable?]
  (try
    (and (.hasNext source)
         (do (pumps/offer! pump (vary-meta (.next source) assoc ::reader r) #(q/held? r))
             true))
    (catch ExceptionInfo e
      (let [{:keys [error offset]} (ex-data e)]
        (cond
          ;; Only an entry that cannot be decoded has an offset. Its :error may be that of the program's tag reader.
          offset                    (if skip-undecodable? (do (pumps/report! pump e) (q/skip! r)) (throw e))
          (= :queues/trimmed error) (pumps/report! pump e)
          ;; The reader itself reports a loss of ownership.
          (= :queues/lost error)    (when (reader/deleted? r) (throw e))
          :else                     (outlast! pump e))
        true))))

(defn entries
  "Opens the reader `name` of `log`, and returns a channel of its entries, each `{:value x :offset n}`. Opening blocks,
  so call this outside go blocks. As with `quorate.queues/reader`, the channel stands by while another has that name.

  Only [[seen!]] commits the position. Closing the channel closes the reader; whatever is uncommitted then is delivered
  to the next one, or again to this channel if it loses and regains ownership. `opts`:

      :from x                where a new reader starts: :start (the default), :now or an offset
      :skip-undecodable? b   reports and skips an entry that cannot be decoded; by default, that closes the channel

  Entries that were trimmed unread are reported as ex-info `:queues/trimmed`, and the channel continues after them.
  Deleting the reader or its log closes the channel."
  ([log name] (entries log name nil))
  ([log name opts]
   (let [opts (options/check! `entries #{:from :skip-undecodable?} opts)
         ch   (pumps/channel)
         r    (q/reader log name (assoc (select-keys opts [:from]) :auto-commit? false, :offsets? true))]
     (pumps/start! (:rt (:inside log)) (str "quorate-entries-" (:name log) "-" name) ch
                   (fn [pump]
                     (with-open [r r]
                       (let [source (.iterator ^Iterable r)]
                         (while (and (pumps/running? pump) (pass-entry! pump r source (:skip-undecodable? opts)))))))
                   {:about  {:key name, :log (:name log)}
                    :source (str "the reader " (pr-str name) " of the log " (pr-str (:name log)))
                    :stop!  (fn [_] (.close ^Closeable r))}))))

(defn seen!
  "Commits the position of a channel of [[entries]] up to and including `entry`, and so for all entries before it. It
  never moves backwards. Returns a CompletableFuture of true, or nil in a `quorate.data/dosync`, whose commit it joins.
  Fails with ex-info `:queues/lost` if the channel was closed or has lost ownership since it delivered `entry`."
  [entry]
  (if-let [r (::reader (meta entry))]
    (q/seen! r entry)
    (throw (errors/error :raft/invalid "Expected a map from a channel of quorate.async/entries, with its metadata."))))
