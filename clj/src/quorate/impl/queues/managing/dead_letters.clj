(ns quorate.impl.queues.managing.dead-letters
  "Retries and purges a queue's dead letters. Several queues may share a dead-letter queue, so each letter is checked.
  Letters that a consumer holds are left alone, unless their queue is deleted."
  (:require [clojure.tools.logging :as log]
            [quorate.impl.codec :as codec]
            [quorate.impl.codec.dead-letter :as dead-letter]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.futures :as futures]
            [quorate.impl.queues.managing.inspection :as inspection]
            [quorate.impl.queues.storage.entries :as entries]
            [quorate.impl.queues.storage.layout :as layout]
            [quorate.impl.queues.storage.ops :as ops])
  (:import (java.util Arrays)
           (quorate.impl Answer)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const conflicts-max "How often a deletion starts over." 100)

(defn queue!
  "A future of the dead-letter queue of `queue`."
  ^Answer [queue]
  (futures/then (layout/options! queue :linearizable) #(layout/sibling queue (:dead %))))

(defn- source! [queue {:keys [from]}]
  (if from (futures/done from) (queue! queue)))

(defn- letter? [payload]
  (= dead-letter/format-byte (first payload)))

(defn- parse-map
  "Parses a letter as release 0.3.0 stored it. It does not say whether its id was generated, so the id is kept.
  Any producer can write such a map, so its `:bytes` must not bring in a letter that seems to be the engine's."
  [{:keys [types name]} payload]
  (try
    (let [{:keys [queue job bytes id] :as letter} (codec/decode types payload)]
      (when (and (map? letter) (contains? letter :job) (contains? letter :queue)
                 (not (and (bytes? bytes) (letter? bytes))))
        {:origin      (entries/element-bytes queue)
         :job         (if (bytes? bytes) bytes (codec/encode types job))
         :opts        {:id id}
         :unverified? true}))
    (catch Exception e
      (log/warn e "Skipped an undecodable entry of the dead-letter queue" (pr-str name) "; remove it with cancel!."))))

(defn- parse
  "The encoded `:origin` queue and `:job` of a letter, and the `:opts` to enqueue it with. Nil for other values."
  [dead value]
  (let [payload (layout/payload value)]
    (if (letter? payload)
      (let [{:keys [queue job], [_ _ & id] :position} (dead-letter/parse payload 0 (alength payload))]
        {:origin (entries/element-bytes queue), :job job, :opts (when id {:id (first id)})})
      (parse-map dead payload))))

(defn- letter-at [dead entry]
  (merge entry (layout/locate dead (:key entry)) (parse dead (:value entry))))

(defn- letters-of [queue dead entries]
  (for [entry entries
        :let  [letter (letter-at dead entry)]
        :when (and (not= :held (:state letter)) (Arrays/equals ^bytes (:element queue) ^bytes (:origin letter)))]
    letter))

(defn- count-letters!
  "Reduces pages of letters with `(f dead n letters)`. Ignores newer letters, or jobs that keep failing would keep a
  retry going forever."
  [queue opts f]
  (futures/then (futures/all [(source! queue opts) (layout/read! queue :linearizable (:options-key queue))])
                (fn [[dead {:keys [revision]}]]
                  (let [old? #(<= (long (first (:position %))) (long revision))]
                    (layout/reduce-pages! dead :local (:all dead) {:limit 256}
                                          #(f dead %1 (filter old? (letters-of queue dead %2)))
                                          0)))))

(defn- full [{:keys [name]} retried]
  (errors/error :queues/full
                (str "The queue " (pr-str name) " is full after retrying " retried
                     " dead letters. Retry the rest once it has room, or raise its :limit.")
                {:name name, :retried retried}))

(defn- move!
  "Has the engine move a letter's job, which keeps its ordering key and may be of any size."
  [{:keys [rt timeout-ms] :as queue} dead n {:keys [place]}]
  (futures/then (entries/submit! rt :retry-dead [] [(ops/retry-dead queue dead place)] timeout-ms)
                #(if (:succeeded? %) (+ (long n) (ops/number %)) (throw (full queue n)))))

(defn- resend! [{:keys [rt timeout-ms] :as queue} dead n {:keys [key mod-revision place job opts]}]
  (let [guards (cond-> [[:mod-revision key mod-revision]] opts (conj [:absent (layout/id-key queue (:id opts))]))
        writes [(ops/enqueue queue job opts) (ops/cancel dead nil place)]]
    (futures/then (entries/submit! rt :retry-dead guards writes timeout-ms)
                  (fn [{:keys [succeeded? failed-guard]}]
                    (cond
                      succeeded?                             (inc (long n))
                      (< (long failed-guard) (count guards)) n
                      :else                                  (throw (full queue n)))))))

(defn- retry-one!
  "A future of `n`, plus one if the letter was moved. It stays if its id is in use or, unless it is the only one that
  `opts` ask for, if it is too large to be sent."
  [queue opts dead n letter]
  (if-not (:unverified? letter)
    (move! queue dead n letter)
    (futures/handle (futures/attempt #(resend! queue dead n letter))
                    (fn [moved failure]
                      (cond
                        (nil? failure)
                        moved

                        (or (contains? opts :id) (not= :raft/too-large (:error (ex-data failure))))
                        (throw failure)

                        :else
                        (do (log/warn "Did not retry the letter" (pr-str (dead-letter/job-id (:position letter))) "in"
                                      (pr-str (:name dead)) "-" (ex-message failure))
                            n))))))

(defn- trusted
  "Omits the letters that a producer without access to `queue` could have forged."
  [queue {:keys [unverified?]} dead letters]
  (if (or unverified?
          (not-any? :unverified? letters)
          (= (:id dead) (:id (layout/sibling queue (layout/default-dead-name queue)))))
    letters
    (do (log/warn "Did not retry" (count (filter :unverified? letters)) "letters in" (pr-str (:name dead))
                  "that a producer or Quorate 0.3.0 wrote. If they really come from" (pr-str (:name queue))
                  "then call retry-dead! with :unverified? true.")
        (remove :unverified? letters))))

(defn- retry-each! [queue opts dead n letters]
  (futures/iterate! (fn [[n [letter & more]]]
                      (if letter
                        (futures/then (retry-one! queue opts dead n letter) #(vector % more))
                        (futures/done (reduced n))))
                    [n (trusted queue opts dead letters)]))

(defn retry!
  "See [[quorate.queues/retry-dead!]]."
  ^Answer [queue opts]
  (if (contains? opts :id)
    (futures/then (source! queue opts)
                  (fn [dead]
                    (futures/then (inspection/find! dead (:id opts))
                                  #(retry-each! queue opts dead 0 (letters-of queue dead (when % [%]))))))
    (count-letters! queue opts (partial retry-each! queue opts))))

(defn- cancel-each! [{:keys [rt timeout-ms] :as dead} n letters]
  (if (seq letters)
    (futures/then (entries/submit! rt :purge
                                   (mapv (fn [{:keys [key mod-revision]}] [:mod-revision key mod-revision]) letters)
                                   (mapv #(ops/cancel dead nil (:place %)) letters)
                                   timeout-ms)
                  (fn [{:keys [succeeded? failed-guard]}]
                    (if succeeded?
                      (+ (long n) (count letters))
                      (cancel-each! dead n (into [] (keep-indexed #(when (not= failed-guard %1) %2)) letters)))))
    n))

(defn purge!
  "See [[quorate.queues/purge-dead!]]."
  ^Answer [queue opts]
  (count-letters! queue opts cancel-each!))

(defn- own?
  "True if `letter` came from `queue` and, if its job is itself a letter, that came from the queue's `:parent`."
  [{:keys [element parent] :as queue} {:keys [origin job]}]
  (and (Arrays/equals ^bytes element ^bytes origin)
       (if-let [inner (when parent (parse queue job))]
         (own? parent inner)
         true)))

(defn- remove-own!
  "Removes the letters of `queue` from `dead`, even held ones. A future of whether other queues have letters there."
  [queue {:keys [rt timeout-ms] :as dead}]
  (layout/reduce-pages! dead :local (:all dead) {:limit 256}
                        (fn [shared? entries]
                          (let [letters (filter :origin (map #(letter-at dead %) entries))
                                writes  (mapv #(ops/cancel dead nil (:place %)) (filter #(own? queue %) letters))
                                shared? (or shared? (< (count writes) (count letters)))]
                            (if (seq writes)
                              (futures/then (entries/submit! rt :purge [] writes timeout-ms) (constantly shared?))
                              shared?)))
                        false))

(defn- delete-batch!
  "A future of :shared, :deleted, :more or, if another queue's letter may have arrived since the check, :conflict."
  [queue {:keys [rt prefix timeout-ms] :as dead}]
  (let [total   (entries/total! rt :linearizable prefix timeout-ms)
        delete! #(futures/then (entries/submit! rt :delete (if @total [[:unchanged prefix (:revision @total)]] [])
                                                [(ops/delete dead)] timeout-ms)
                               (fn [{:keys [succeeded? results]}]
                                 (cond (not succeeded?) :conflict, (some :more? results) :more, :else :deleted)))]
    (-> total
        (futures/then (fn [_] (remove-own! queue dead)))
        ;; Held letters sort first, so the scan misses one that is taken between two pages.
        (futures/then #(and % (remove-own! queue dead)))
        (futures/then #(if % :shared (delete!))))))

(defn- contended [dead]
  (errors/error :data/contended (str "The dead-letter queue " (pr-str (:name dead)) " kept changing, so it was not"
                                     " deleted. Stop its producers and consumers, and try again.")))

(defn delete-default!
  "Deletes the default dead-letter queue of `queue` and returns a future of it. If it has other queues' letters, only
  removes those of `queue`, and yields nil."
  ^Answer [queue]
  (let [dead (assoc (layout/sibling queue (layout/default-dead-name queue)) :parent queue)
        step (fn [^long tries]
               (futures/then (delete-batch! queue dead)
                             #(case %
                                :shared   (reduced nil)
                                :deleted  (reduced dead)
                                :more     tries
                                :conflict (if (pos? tries) (dec tries) (throw (contended dead))))))]
    (futures/then (inspection/exists! dead) #(if % (futures/iterate! step conflicts-max) dead))))
