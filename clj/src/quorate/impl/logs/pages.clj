(ns quorate.impl.logs.pages
  "Paged log reads for clients that track their own position, such as HTTP clients.

  A cursor, `[number revision position]`, identifies the last entry read. Entries are numbered consecutively, so gaps
  are always detected."
  (:require [quorate.impl.codec :as codec]
            [quorate.impl.futures :as futures]
            [quorate.impl.logs.commands :as commands]
            [quorate.impl.logs.reads :as reads]
            [quorate.impl.node :as node]
            [quorate.impl.queues.storage.catalog :as catalog]
            [quorate.impl.queues.storage.entries :as entries]
            [quorate.impl.queues.storage.notifier :as notifier]
            [quorate.impl.threads.background :as background]
            [quorate.impl.threads.task-queues :as task-queues])
  (:import (java.util.concurrent CompletableFuture)
           (java.util.concurrent.atomic AtomicBoolean)))

(set! *warn-on-reflection* true)

(def start "The cursor before the first entry." [0 0 0])

(defn- key-after ^bytes [log cursor]
  (reads/entry-key log (rest cursor)))

(defn- end-of [{:keys [revision appended]}]
  [(:count appended) revision reads/last-write])

(defn newest!
  "A CompletableFuture of the cursor at the end of the log."
  ^CompletableFuture [{{:keys [rt prefix timeout-ms]} :inside}]
  (futures/then (entries/total! rt :linearizable prefix timeout-ms) #(if % (end-of %) start)))

(defn- decode-entry [{:keys [prefix types]} {k :key, value :value}]
  (let [place (into [(codec/number value)] (entries/position-of k prefix))]
    (try
      {:place place, :value (codec/decode types value)}
      (catch clojure.lang.ExceptionInfo e
        {:place place, :undecodable (ex-message e)}))))

(defn- scan! [log [number :as cursor] limit]
  (futures/then (reads/scan! log (when (not= start cursor) (key-after log cursor)) limit)
                (fn [{:keys [entries]}]
                  (when (seq entries)
                    (node/refresh-local-reads! (:rt log)))
                  (let [found (mapv #(decode-entry log %) entries)]
                    {:entries found
                     :missed  (if-let [[found-number] (:place (first found))]
                                (max 0 (- (long found-number) (long number) 1))
                                0)
                     :next    (:place (peek found) cursor)}))))

(defn- may-be-lost?
  "Whether `cursor` is older than the log's creation or last restore, and no restored entry in `page` continues it."
  [[number revision :as cursor] {:keys [declared]} page]
  (let [[next-number next-revision] (:place (first (:entries page)))]
    (and (not= start cursor)
         (< (long revision) (long declared))
         (not (and next-number (< (long next-revision) (long declared)) (< (long number) (long next-number)))))))

(defn- check-cursor!
  "A CompletableFuture of `page`, marked as `:restored?` unless the entry at `cursor` exists."
  [log cursor total page]
  (futures/then (reads/get! log :local (key-after log cursor))
                #(cond %                     page
                       (seq (:entries page)) (assoc page :restored? true)
                       :else                 (assoc page :restored? true :next (end-of total)))))

(defn page!
  "Reads the entries after `cursor` from the local replica; a log that does not exist has none. Returns a
  CompletableFuture of `{:entries [{:place cursor :value x} ..] :missed n :next cursor}`. An entry that cannot be
  decoded has `:undecodable`, the reason, instead of `:value`. `:missed` counts entries trimmed before they were read.
  `:restored? true` means that the log may have been rolled back past `cursor`, or deleted and re-created, in which case
  `:missed` may be too low."
  ^CompletableFuture [{log :inside} cursor limit]
  ;; Read the totals first, so that a cursor derived from them skips nothing.
  (futures/then (reads/total! log)
                (fn [total]
                  (if (:declared total)
                    (futures/then (scan! log cursor limit)
                                  #(if (may-be-lost? cursor total %) (check-cursor! log cursor total %) %))
                    {:entries [], :missed 0, :next cursor}))))

(defn await-page!
  "Like [[page!]], but waits up to `wait-ms` for the first entry."
  ^CompletableFuture [{{:keys [rt prefix]} :inside :as log} cursor limit wait-ms]
  (let [out      (node/answer rt)
        lane     (task-queues/lane (:pool rt))
        polling  (AtomicBoolean.)
        notified (AtomicBoolean. true)
        poll!    (fn poll! []
                   (when (and (not (.isDone out)) (.get notified) (.compareAndSet polling false true))
                     (.set notified false)
                     (futures/on-complete! (page! log cursor limit)
                                           (fn [page failure]
                                             (.set polling false)
                                             (cond
                                               failure (.completeExceptionally out failure)
                                               (seq (:entries page)) (.complete out page)
                                               (:restored? page)     (.complete out page)
                                               ;; An entry may have arrived during the read.
                                               :else   (poll!))))))
        ;; The events thread must not block.
        watch    (notifier/register! rt prefix false (fn []
                                                       (.set notified true)
                                                       (task-queues/offer! lane poll!)))
        timer    (background/later! rt wait-ms (fn [] (.complete out {:entries [], :missed 0, :next cursor})))]
    (futures/on-complete! out
                          (fn [_ _]
                            (.cancel ^CompletableFuture timer false)
                            (notifier/remove! rt watch)))
    (poll!)
    out))

(defn remove!
  "Deletes entries up to and including `cursor`. Returns a CompletableFuture of the number deleted."
  ^CompletableFuture [{log :inside} cursor]
  (catalog/remove-all! log :trim (commands/trim log (key-after log cursor))))
