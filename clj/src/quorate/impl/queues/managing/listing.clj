(ns quorate.impl.queues.managing.listing
  "Lists and describes a queue's jobs without taking them. The functions block; the reads for one page run together."
  (:require [clojure.tools.logging :as log]
            [quorate.impl.codec :as codec]
            [quorate.impl.codec.dead-letter :as dead-letter]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.kv-op :as kv-op]
            [quorate.impl.codec.kv-read :as read]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.config :as config]
            [quorate.impl.data.encoded :as encoded]
            [quorate.impl.futures :as futures]
            [quorate.impl.node :as node]
            [quorate.impl.node.reports :as reports]
            [quorate.impl.queues.consuming.job :as job]
            [quorate.impl.queues.consuming.reasons :as reasons]
            [quorate.impl.queues.managing.inspection :as inspection]
            [quorate.impl.queues.storage.entries :as entries]
            [quorate.impl.queues.storage.layout :as layout])
  (:import (java.time Instant)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const page-max "Maximum jobs per page." 1000)
(def ^:private ^:const page-bytes "A page of one key's jobs ends once it has this many." 4194304)
(def ^:private ^:const reads-max "How many of those jobs are read at once." 64)

(def ^:private crash "The job's process exited or lost its session during the last attempt.")

;; ------------------------------------------------------------------------------------------------------ cursors

;; A cursor is a job's key without `:all`. Blocked jobs are outside that prefix, so theirs lacks only the queue's.

(defn- blocked? [queue k]
  (kv-op/begins-with? k (:blocked queue)))

(defn- cursor-of [{:keys [all prefix] :as queue} k]
  (layout/bytes->text (layout/suffix-of (if (blocked? queue k) prefix all) k)))

(defn- cursor-key [{:keys [all prefix] :as queue} cursor]
  (let [suffix (or (layout/text->bytes cursor)
                   (throw (errors/error :raft/invalid ":after must be the :next cursor of an earlier page."
                                        {:key :after})))
        k      (layout/key-at prefix suffix)]
    (if (blocked? queue k) k (layout/key-at all suffix))))

;; ---------------------------------------------------------------------------------------------- describing jobs

(defn- delay! [{:keys [rt timeout-ms]} k]
  (futures/then (entries/ask! rt (read/ttl-request encoded/coder (:local wire/consistencies) k)
                              timeout-ms read/ttl-answer)
                (fn [{:keys [ttl-ms expires-at]}]
                  (if expires-at {:at expires-at} {:due-in-ms (or ttl-ms 0)}))))

(defn- examine!
  "A future of `entry` with its location, `:header`, `:details` and `:delay`."
  [queue {k :key, :as entry}]
  (let [{:keys [state position] :as location} (layout/locate queue k)]
    (futures/then (futures/all [(inspection/details! queue position)
                                (if (= :delayed state) (delay! queue k) (futures/done nil))])
                  (fn [[details delay]]
                    (merge entry location {:header (layout/header (:value entry)), :details details, :delay delay})))))

(defn- instant [ms]
  (Instant/ofEpochMilli (long ms)))

(defn- ahead? [ms]
  (and ms (< (System/currentTimeMillis) (long ms))))

(defn- decoded
  "`(decode bytes)` or, so that one job cannot break a listing, a sentence that says why that failed."
  [what decode bytes]
  (try
    (decode bytes)
    (catch Exception e
      (str "The " what " cannot be decoded: " (or (ex-message e) e)))))

(defn- last-failure [types {:keys [state value], {:keys [error failed-ms]} :details, :as job}]
  (let [{:keys [due-ms claimed-ms unsettled? suspect?]} (:header job)
        crashed? (if (= :held state) suspect? unsettled?)]
    (cond
      ;; A job that is skipped as undecodable stays marked, but that error is the later one.
      (and crashed? (not (and error claimed-ms (<= (long claimed-ms) (long failed-ms)))))
      {:error crash, :crashed? true}

      error
      {:error (job/last-error (decoded "error" #(codec/decode types %) error)), :failed-at (instant failed-ms)}

      (and due-ms (layout/letter? value) (not= :delayed state))
      {:failed-at (instant due-ms)})))

(defn- lessee
  "A lease settles the claim, and may name its holder."
  [{:keys [header details]}]
  (when-not (:unsettled? header)
    (:holder details)))

(defn- claimant [{:keys [state header] :as job}]
  (when (and (= :held state) (not (lessee job)))
    (:node header)))

(defn- holding [types names {{:keys [claimed-ms]} :header, :as job}]
  (let [holder (if-let [named (lessee job)]
                 (decoded "holder" #(codec/decode types %) named)
                 (get names (claimant job)))]
    (cond-> {}
      claimed-ms (assoc :held-since (instant claimed-ms))
      holder     (assoc :holder holder))))

(defn- describe [{:keys [types] :as queue} names {:keys [state position value header details] :as job}]
  (merge {:id       (dead-letter/job-id position)
          :state    state
          :attempts (layout/attempts value)
          :cursor   (cursor-of queue (:key job))}
         (try
           {:value (codec/decode types value)}
           (catch Exception e
             {:value nil, :undecodable (or (ex-message e) (str e))}))
         (case state
           :delayed (:delay job)
           :held    (holding types names job)
           :blocked (when (ahead? (:due-ms header)) {:at (instant (:due-ms header))})
           nil)
         (last-failure types job)
         (when-let [trace (reasons/stack-trace (or (reasons/of-letter value) (:error details)))]
           {:stack-trace trace})
         (into {} (for [k [:key :former-key] :when (k details)] [k (decoded "key" entries/element-of (k details))]))
         (when (:successor? details) {:successor? true})))

;; A job records only the id of the node that claimed it.

(def ^:private ^:const reports-ms "How long a listing waits for a member that does not answer." 2000)

(defn- names-in [status]
  (into {} (for [{:keys [id name]} (concat [status] (:members status) (:connections (:clients status)))
                 :when id]
             [id (config/server-text name)])))

(defn- names-elsewhere
  "Only its gateway knows a client's name."
  [rt]
  (try
    (into {} (map (comp names-in :status)) @(reports/members! rt reports-ms))
    (catch clojure.lang.ExceptionInfo e
      (log/debug e "Failed to ask the other members for their clients."))))

(defn- holder-names
  "A map from each of the node `ids` to its name or, if this process cannot learn that, to the id in hex. Blocks."
  [rt ids]
  (when (seq ids)
    (let [texts (into {} (map (fn [id] [id (Long/toHexString (long id))])) ids)
          here  (names-in (node/status rt))
          known (if (or (:client? rt) (every? here (vals texts))) here (merge (names-elsewhere rt) here))]
      (update-vals texts #(get known % %)))))

(defn- describe-all [queue found]
  (let [jobs  @(futures/all (mapv #(examine! queue %) found))
        names (holder-names (:rt queue) (into #{} (keep claimant) jobs))]
    (mapv #(describe queue names %) jobs)))

(defn job
  "See [[quorate.queues/job]]."
  [queue id]
  (when-let [entry @(inspection/find! queue id)]
    (first (describe-all queue [entry]))))

;; -------------------------------------------------------------------------------------------------------- pages

;; A page has `:entries` and, unless it is the last, the key to continue after, `:next`.

(defn- page-of-all
  "Blocked jobs come last, although their keys sort first."
  [{:keys [all blocked] :as queue} ^long limit after]
  (if (and after (blocked? queue after))
    @(layout/page! queue :linearizable blocked {:limit limit, :after after})
    (let [{found :entries, :as page} @(layout/page! queue :linearizable all {:limit limit, :after after})
          room                       (- limit (count found))]
      (if (:more? page)
        page
        (let [others @(layout/page! queue :local blocked {:limit (max 1 room), :keys-only? (zero? room)})]
          (if (pos? room)
            (update others :entries #(into found %))
            (assoc page :next (when (seq (:entries others)) (:key (peek found))))))))))

(defn- read-jobs
  "Adds the jobs with the keys `ks` to `found`, until the page is large enough. Omits those that have gone."
  [queue found ks more?]
  (let [read! (fn [k] (futures/then (layout/read! queue :local k) #(assoc % :key k)))]
    (loop [found found, ks ks, last-key (:key (peek found))]
      (let [sizes (map (comp count :value) found)]
        (if (or (empty? ks) (<= page-bytes (long (reduce + sizes))))
          {:entries found, :next (when (or more? (seq ks)) last-key)}
          ;; The sizes so far predict how many fit.
          (let [n (if (seq found) (max 1 (min reads-max (quot page-bytes (inc (long (reduce max sizes)))))) 1)
                [now later] (split-at n ks)]
            (recur (into found (filter :value) @(futures/all (mapv read! now))) later (last now))))))))

(defn- page-of-key
  "The head of the `ordering` key, and then the jobs that are blocked behind it, which the key's index lists."
  [{:keys [blocked] :as queue} ordering state limit after]
  (let [ordering (entries/element-bytes ordering)
        index    (layout/ordered-prefix queue ordering)
        head     @(inspection/head! queue :linearizable ordering)
        entry    (when (and head (not after)) @(inspection/at-place! queue (:place head)))
        found    (if (and entry (contains? #{nil (:state (layout/locate queue (:key entry)))} state)) [entry] [])]
    (if (and head (contains? #{nil :blocked} state))
      (let [room  (- (long limit) (count found))
            start (if (and after (blocked? queue after))
                    (layout/suffix-of blocked after)
                    ;; Skips the tombstones of the jobs that have finished.
                    (entries/element-bytes (:arrived head)))
            page  @(layout/page! queue :local (layout/places-under index)
                                 {:limit (inc room), :keys-only? true, :after (layout/key-at index start)})
            ks    (map #(entries/replace-prefix (:key %) index blocked) (:entries page))]
        (read-jobs queue found (take room ks) (or (:more? page) (< room (count ks)))))
      {:entries found})))

(defn jobs
  "See [[quorate.queues/jobs]]."
  [queue {ordering :key, :keys [state limit after] :or {limit 100}}]
  (let [limit (min (long limit) (long page-max))
        after (some->> after (cursor-key queue))
        page  (cond
                (some? ordering) (page-of-key queue ordering state limit after)
                state            @(layout/page! queue :linearizable (get queue state) {:limit limit, :after after})
                :else            (page-of-all queue limit after))]
    {:jobs (describe-all queue (:entries page)), :next (some->> (:next page) (cursor-of queue))}))
