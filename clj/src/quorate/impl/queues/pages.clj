(ns quorate.impl.queues.pages
  "Paged log reads for clients that track their own position, such as HTTP clients.

  A cursor, `[number revision position]`, identifies the last entry read. Entries are numbered consecutively, so gaps
  are always detected."
  (:require [quorate.impl.codec :as codec]
            [quorate.impl.codec.kv-op :as kv-op]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.data.encoded :as encoded]
            [quorate.impl.node :as node]
            [quorate.impl.queues.entries :as entries]
            [quorate.impl.queues.log :as the-log]
            [quorate.impl.queues.notifier :as notifier]
            [quorate.impl.threads.background :as background]
            [quorate.impl.threads.task-queues :as task-queues])
  (:import (java.util Arrays)
           (java.util.concurrent CompletableFuture)
           (java.util.concurrent.atomic AtomicBoolean)
           (java.util.function BiConsumer Function)
           (quorate.impl Answer)))

(set! *warn-on-reflection* true)

(def start "The cursor before the first entry." [0 0 0])

(defn- key-after ^bytes [{:keys [name]} [_ revision position]]
  (entries/key-bytes [:quorate.queues/log name revision position]))

(defn newest!
  "A CompletableFuture of the cursor at the end of the log."
  ^CompletableFuture [{{:keys [rt prefix timeout-ms]} :inside}]
  (.thenApply ^Answer (entries/total! rt :linearizable prefix timeout-ms)
              (reify Function
                (apply [_ {:keys [revision appended]}]
                  [(:count appended) revision 65535]))))

(defn- decode-entry [{:keys [prefix types]} {k :key, value :value}]
  (let [[revision position] (entries/position-of k prefix)]
    {:place [(codec/number value) revision position]
     :value (codec/decode types value)}))

(defn- scan!
  ^CompletableFuture [{{:keys [rt prefix] :as log} :inside} [number :as cursor] limit]
  (.thenApply ^Answer (entries/scan! rt prefix (when (not= start cursor) (key-after log cursor)) limit false
                                     the-log/read-timeout-ms)
              (reify Function
                (apply [_ {:keys [entries]}]
                  (let [found (mapv #(decode-entry log %) entries)]
                    {:entries found
                     :missed  (if-let [[[found-number] & _] (seq (map :place found))]
                                (max 0 (- (long found-number) (long number) 1))
                                0)
                     :next    (:place (peek found) cursor)})))))

(defn- compose ^CompletableFuture [^CompletableFuture future f]
  (.thenCompose future (reify Function (apply [_ x] (f x)))))

(defn- may-be-lost?
  "Whether `cursor` is older than the last restore, and no restored entry in `page` continues it."
  [[number revision :as cursor] {:keys [declared]} page]
  (let [[next-number next-revision] (:place (first (:entries page)))]
    (and (not= start cursor)
         (< (long revision) (long declared))
         (not (and next-number (< (long next-revision) (long declared)) (< (long number) (long next-number)))))))

(defn- check-cursor!
  "A CompletableFuture of `page`, marked as `:restored?` unless the entry at `cursor` exists."
  [{{:keys [rt] :as log} :inside} cursor {:keys [revision appended]} page]
  (entries/ask! rt (kv-op/get-request encoded/coder (:local wire/consistencies) (key-after log cursor))
                the-log/read-timeout-ms
                (fn [payload]
                  (cond (kv-op/get-answer encoded/coder payload) page
                        (seq (:entries page))                    (assoc page :restored? true)
                        :else (assoc page :restored? true :next [(:count appended) revision 65535])))))

(defn page!
  "Reads the entries after `cursor` from the local replica. Returns a CompletableFuture of
  `{:entries [{:place cursor :value x} ..] :missed n :next cursor}`. `:missed` counts entries trimmed before they were
  read. `:restored? true` means that a restore or recovery may have rolled the log back past `cursor`, in which case
  `:missed` may be too low."
  ^CompletableFuture [{{:keys [rt prefix]} :inside :as log} cursor limit]
  ;; Read the totals first, so that a cursor derived from them skips nothing.
  (compose (entries/total! rt :local prefix the-log/read-timeout-ms)
           (fn [total]
             (compose (scan! log cursor limit)
                      (fn [page]
                        (if (may-be-lost? cursor total page)
                          (check-cursor! log cursor total page)
                          (CompletableFuture/completedFuture page)))))))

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
                     (.whenComplete (page! log cursor limit)
                                    (reify BiConsumer
                                      (accept [_ page failure]
                                        (.set polling false)
                                        (cond
                                          failure (.completeExceptionally out failure)
                                          (seq (:entries page)) (.complete out page)
                                          (:restored? page)     (.complete out page)
                                          ;; An entry may have arrived during the read.
                                          :else   (poll!)))))))
        ;; The events thread must not block.
        watch    (notifier/register! rt prefix false (fn []
                                                       (.set notified true)
                                                       (task-queues/offer! lane poll!)))
        timer    (background/later! rt wait-ms (fn [] (.complete out {:entries [], :missed 0, :next cursor})))]
    (.whenComplete out (reify BiConsumer
                         (accept [_ _ _]
                           (.cancel ^CompletableFuture timer false)
                           (notifier/remove! rt watch))))
    (poll!)
    out))

(defn remove!
  "Deletes entries up to and including `cursor`. Returns a CompletableFuture of the number deleted."
  ^CompletableFuture [{{:keys [rt prefix timeout-ms] :as log} :inside} cursor]
  (let [^bytes last-key (key-after log cursor)
        range           [prefix (Arrays/copyOf last-key (inc (alength last-key)))]
        part!           (fn [] (node/request! rt wire/command :trim (kv-op/delete-range-command range encoded/coder [])
                                              timeout-ms
                                              (fn [payload] (first (:results (kv-op/outcome encoded/coder payload))))))
        step            (fn step [removed]
                          (.thenCompose ^CompletableFuture (part!)
                                        (reify Function
                                          (apply [_ {:keys [count more?]}]
                                            (let [removed (+ (long removed) (long count))]
                                              (if more?
                                                (step removed)
                                                (CompletableFuture/completedFuture removed)))))))]
    (step 0)))
