(ns quorate.impl.queues.pages
  "Pages of a log for clients that keep their own place, such as those of HTTP.

  A *place* is `[number revision position]`: the number of the last entry that was seen, and where that was. Entries are numbered without gaps, so a missing one
  cannot be overlooked."
  (:require [quorate.impl.codec :as codec]
            [quorate.impl.codec.kv-op :as kv-op]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.data.encoded :as encoded]
            [quorate.impl.node :as node]
            [quorate.impl.queues.entries :as entries]
            [quorate.impl.queues.log :as the-log]
            [quorate.impl.queues.notifier :as notifier]
            [quorate.impl.threads.runner :as runner]
            [quorate.impl.threads.task-queues :as task-queues])
  (:import (java.util Arrays)
           (java.util.concurrent CompletableFuture)
           (java.util.concurrent.atomic AtomicBoolean)
           (java.util.function BiConsumer Function)
           (quorate.impl Answer)))

(set! *warn-on-reflection* true)

(def start "The place before the first entry." [0 0 0])

(defn- key-after ^bytes [{:keys [name]} [_ revision position]]
  (entries/key-bytes [:quorate.queues/log name revision position]))

(defn newest!
  "A CompletableFuture of the place after which nothing has been appended yet."
  ^CompletableFuture [{{:keys [rt prefix timeout-ms]} :inside}]
  (.thenApply ^Answer (entries/total! rt :linearizable prefix timeout-ms)
              (reify Function
                (apply [_ {:keys [revision appended]}]
                  [(:count appended) revision 65535]))))

(defn- shown [{:keys [prefix types]} {k :key, value :value}]
  (let [[revision position] (entries/place-of k prefix)]
    {:place [(codec/number value) revision position]
     :value (codec/decode types value)}))

(defn- scan!
  ^CompletableFuture [{{:keys [rt prefix] :as log} :inside} [number :as place] limit]
  (.thenApply ^Answer (entries/scan! rt prefix (when (not= start place) (key-after log place)) limit false the-log/look-ms)
              (reify Function
                (apply [_ {:keys [entries]}]
                  (let [found (mapv #(shown log %) entries)]
                    {:entries found
                     :missed  (if-let [[[found-number] & _] (seq (map :place found))]
                                (max 0 (- (long found-number) (long number) 1))
                                0)
                     :next    (:place (peek found) place)})))))

(defn- compose ^CompletableFuture [^CompletableFuture future f]
  (.thenCompose future (reify Function (apply [_ x] (f x)))))

(defn- may-be-lost?
  "Whether `place` is older than the last restore, and no restored entry in `page` continues it."
  [[number revision :as place] {:keys [declared]} page]
  (let [[next-number next-revision] (:place (first (:entries page)))]
    (and (not= start place)
         (< (long revision) (long declared))
         (not (and next-number (< (long next-revision) (long declared)) (< (long number) (long next-number)))))))

(defn- check-place!
  "A CompletableFuture of `page`, marked as `:restored?` unless the entry at `place` exists."
  [{{:keys [rt] :as log} :inside} place {:keys [revision appended]} page]
  (entries/ask! rt (kv-op/get-request encoded/coder (:local wire/consistencies) (key-after log place)) the-log/look-ms
                (fn [payload]
                  (cond (kv-op/get-answer encoded/coder payload) page
                        (seq (:entries page))                    (assoc page :restored? true)
                        :else (assoc page :restored? true :next [(:count appended) revision 65535])))))

(defn page!
  "A CompletableFuture of the next entries after `place` as this process has them:
  `{:entries [{:place p :value x} ..] :missed n :next p}`. `:missed` is how many entries before them were removed, and
  `:next` the place after them. `:restored? true` says that a restore or recovery may have rolled the log back to before
  `place`; `:missed` may then be too low."
  ^CompletableFuture [{{:keys [rt prefix]} :inside :as log} place limit]
  ;; The total first, so that a place made from it skips no entry.
  (compose (entries/total! rt :local prefix the-log/look-ms)
           (fn [total]
             (compose (scan! log place limit)
                      (fn [page]
                        (if (may-be-lost? place total page)
                          (check-place! log place total page)
                          (CompletableFuture/completedFuture page)))))))

(defn await-page!
  "[[page!]], but waits up to `wait-ms` for the first entry."
  ^CompletableFuture [{{:keys [rt prefix]} :inside :as log} place limit wait-ms]
  (let [out     (node/answer rt)
        lane    (task-queues/lane (:pool rt))
        looking (AtomicBoolean.)
        rung    (AtomicBoolean. true)
        look!   (fn look! []
                  (when (and (not (.isDone out)) (.get rung) (.compareAndSet looking false true))
                    (.set rung false)
                    (.whenComplete (page! log place limit)
                                   (reify BiConsumer
                                     (accept [_ page failure]
                                       (.set looking false)
                                       (cond
                                         failure              (.completeExceptionally out failure)
                                         (seq (:entries page)) (.complete out page)
                                         (:restored? page)     (.complete out page)
                                         ;; Something may have come meanwhile.
                                         :else                (look!)))))))
        ;; The events thread must not wait.
        hung    (notifier/hang! rt prefix false (fn []
                                              (.set rung true)
                                              (task-queues/offer! lane look!)))
        timer   (runner/later! wait-ms (fn [] (.complete out {:entries [], :missed 0, :next place})))]
    (.whenComplete out (reify BiConsumer
                         (accept [_ _ _]
                           (.cancel ^CompletableFuture timer false)
                           (notifier/remove! rt hung))))
    (look!)
    out))

(defn remove!
  "Removes the entries up to `place`. Returns a CompletableFuture of how many."
  ^CompletableFuture [{{:keys [rt prefix timeout-ms] :as log} :inside} place]
  (let [^bytes last-key (key-after log place)
        range           [prefix (Arrays/copyOf last-key (inc (alength last-key)))]
        part!           (fn [] (node/request! rt wire/command :trim (kv-op/delete-range-command range encoded/coder []) timeout-ms
                                              (fn [payload] (first (:results (kv-op/outcome encoded/coder payload))))))
        step            (fn step [removed]
                          (.thenCompose ^CompletableFuture (part!)
                                        (reify Function
                                          (apply [_ {:keys [count more?]}]
                                            (let [removed (+ (long removed) (long count))]
                                              (if more? (step removed) (CompletableFuture/completedFuture removed)))))))]
    (step 0)))
