(ns quorate.impl.queues.schedules
  "Recurring jobs. This namespace only stores and lists schedules; the engine enqueues their jobs. See
  `native/store/src/kv/op/queue.rs` for the commands, and `kv/commands/queues` for what is stored."
  (:refer-clojure :exclude [run!])
  (:require [quorate.impl.codec :as codec]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.instants :as instants]
            [quorate.impl.codec.queue-keys :as queue-keys]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.data.transaction :as transaction]
            [quorate.impl.futures :as futures]
            [quorate.impl.queues.producing.append :as append]
            [quorate.impl.queues.schedules.cron :as cron]
            [quorate.impl.queues.storage.entries :as entries])
  (:import (java.nio ByteBuffer)
           (java.time DateTimeException Instant Year ZoneId ZoneOffset)
           (java.util Arrays)
           (quorate.impl Answer)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(defn- refuse! [k & message]
  (throw (errors/error :raft/invalid (apply str message) {:key k})))

;; ---------------------------------------------------------------------------------------------------- recurrences

(def ^:private ^:const six-fields "A kind of recurrence." 3)

(defn- zone-of ^ZoneId [zone]
  (try
    (ZoneId/of (str (or zone "UTC")))
    (catch DateTimeException _
      (refuse! :zone ":zone must be a ZoneId or a name such as \"Europe/Berlin\", not " (pr-str zone) "."))))

(defn- fixed-rate [{:keys [every-ms start-at zone]}]
  (when zone
    (refuse! :zone ":zone applies only to :cron; use :start-at to align :every-ms."))
  ;; Anchoring at the current time would shift the ticks whenever a process starts.
  (-> (wire/sink) (wire/u8! 1) (wire/u64! every-ms) (wire/u64! (if start-at (instants/epoch-ms start-at) 0))))

(defn- calendar [{expression :cron, :keys [zone start-at]}]
  (when start-at
    (refuse! :start-at ":start-at applies only to :every-ms; omit it with :cron."))
  (let [{:keys [minutes hours days months weekdays either? seconds from-end nearest interval?] :as masks}
        (cron/parse expression)

        zone                         (zone-of zone)
        {:keys [offset transitions]} (cron/offsets zone (Year/now ZoneOffset/UTC))
        out (-> (wire/sink) (wire/u8! (if seconds six-fields 2))
                (wire/u64! minutes) (wire/u32! hours) (wire/u32! days) (wire/u16! months) (wire/u8! weekdays)
                (wire/u8! (if either? 1 0)) (wire/u32! offset) (wire/u16! (count transitions)))]
    (doseq [[at offset] transitions]
      (-> out (wire/u64! at) (wire/u32! offset)))
    (wire/blob! out (codec/encode {:cron expression, :zone (.getId zone)}))
    (cond-> out
      seconds (-> (wire/u64! seconds) (wire/u32! from-end) (wire/u32! nearest) (wire/u64! (:nth masks))
                  (wire/u8! (if interval? 1 0))))))

(defn recurrence
  "Encodes when a schedule with these options ticks. Throws ex-info `:raft/invalid`."
  ^bytes [{:keys [every-ms cron] :as opts}]
  (when (= (nil? every-ms) (nil? cron))
    (refuse! :cron "schedule! needs exactly one of :every-ms and :cron."))
  (wire/built (if cron (calendar opts) (fixed-rate opts))))

(def ^:private ^:const masks-bytes "A cron recurrence's fields between its tag and its transitions." 24)
(def ^:private ^:const transition-bytes 12)

(defn- take-instant [^ByteBuffer in]
  (let [ms (.getLong in)]
    (when (pos? ms) (Instant/ofEpochMilli ms))))

(defn- recurrence-options [^ByteBuffer in]
  (if (== 1 (long (.get in)))
    (let [every-ms (.getLong in)
          start-at (take-instant in)]
      (cond-> {:every-ms every-ms} start-at (assoc :start-at start-at)))
    (do (wire/take-bytes in masks-bytes)
        (wire/take-bytes in (* transition-bytes (long (.getShort in))))
        (codec/decode (wire/take-blob in)))))

;; ------------------------------------------------------------------------------------------------------ schedules

(defn- write!
  "Returns a future of `(f result)`, or nil in a transaction, which notes the change for [[run!]]."
  ^Answer [{:keys [rt name timeout-ms]} operation id write opts f]
  (if-let [t (transaction/running-here)]
    (entries/join! t rt (:while opts) {:writes [write], ::changed {[name id] operation}})
    (futures/then (entries/submit! rt operation [] [write] (:timeout-ms opts timeout-ms) (:while opts))
                  #(f (first (:results %))))))

(defn- command [{:keys [element]} op]
  (-> (wire/sink) (wire/u8! 14) (wire/blob! element) (wire/u8! op)))

(defn- schedule-key [queue id]
  (entries/key-bytes (queue-keys/schedule (:name queue) id)))

(defn- schedule-options [ticks skip?]
  (cond-> (recurrence-options (wire/buffer ticks)) skip? (assoc :skip-if-unfinished? true)))

(defn- fields
  "The parts of a stored schedule. Its `:value` remains encoded."
  [stored]
  (let [in        (wire/buffer (codec/decode stored))
        next-tick (take-instant in)
        last-tick (take-instant in)
        _         (.getInt in)
        ticks     (wire/take-blob in)
        value     (wire/take-blob in)
        skip?     (and (.hasRemaining in) (== 1 (long (.get in))))]
    {:next-tick next-tick, :last-tick last-tick, :options (schedule-options ticks skip?), :value value}))

(defn- next-tick-if-stored!
  "A future of the next tick if the schedule `id` is stored with these `options` and this `value`, or else of nil."
  ^Answer [{:keys [rt timeout-ms] :as queue} id options ^bytes value opts]
  (let [timeout-ms (:timeout-ms opts timeout-ms)]
    (-> (if-let [grant (:while opts)]
          (entries/submit! rt :schedule [] [] timeout-ms grant)
          (futures/done nil))
        (futures/then (fn [_] (entries/get! rt :linearizable (schedule-key queue id) timeout-ms)))
        (futures/then #(when-let [stored (some-> % :value fields)]
                         (when (and (= options (:options stored)) (Arrays/equals value ^bytes (:value stored)))
                           (:next-tick stored)))))))

(defn- unless-no-space
  "`written`, or if that is refused for space, the result of the future `(instead!)` unless it is nil."
  ^Answer [written instead!]
  (futures/handle written
                  (fn [result failure]
                    (if (= :raft/no-space (:error (ex-data failure)))
                      (futures/then (instead!) #(or % (throw failure)))
                      (if failure (throw failure) result)))))

(defn schedule!
  "See [[quorate.queues/schedule!]], which checks `opts`."
  ^Answer [{{:keys [options-bytes types] :as queue} :inside} id x opts]
  (let [ticks     (recurrence opts)
        skip?     (:skip-if-unfinished? opts)
        extended? (or skip? (== six-fields (long (aget ticks 0))))
        value     (codec/encode types x)
        write     (-> (command queue (if extended? 10 8))
                      (wire/blob! options-bytes)
                      (wire/blob! (entries/element-bytes id))
                      (wire/blob! ticks)
                      (wire/blob! value)
                      (cond-> extended? (wire/u8! (if skip? 1 0)))
                      wire/built)]
    ;; Reading first would save the write, but that also renews the stored offsets of a cron expression's time zone.
    (some-> (write! queue :schedule id [:raw write] opts #(Instant/ofEpochMilli (:value %)))
            (unless-no-space #(next-tick-if-stored! queue id (schedule-options ticks skip?) value opts)))))

(defn run!
  "See [[quorate.queues/run-schedule!]], which checks `opts`."
  ^Answer [{{:keys [rt name timeout-ms] :as queue} :inside} id opts]
  (let [writes  [[:raw (-> (command queue 11) (wire/blob! (entries/element-bytes id)) wire/built)]]
        missing #(errors/error :raft/invalid
                               (str "The queue " (pr-str name) " has no schedule " (pr-str id)
                                    ". Create it with schedule! first.")
                               {:name name, :schedule id})
        full    #(append/full "queue" name {})]
    (if-let [t (transaction/running-here)]
      ;; A transaction discards the results of its writes, so a guard must detect a missing schedule. Guards see the
      ;; state before the transaction.
      (do (case (some #(get (::changed %) [name id]) (rseq (transaction/participants t)))
            :schedule   nil
            :unschedule (throw (missing))
            nil         (entries/join! t rt nil {:guards  [[:exists (schedule-key queue id)]]
                                                 :refused (fn [_] (throw (missing)))}))
          (entries/join! t rt (:while opts) {:writes writes, :refused (fn [_] (throw (full)))}))
      (futures/then (entries/submit! rt :run-schedule [] writes (:timeout-ms opts timeout-ms) (:while opts))
                    (fn [{:keys [succeeded? results]}]
                      (let [time (long (if succeeded? (:value (first results)) (throw (full))))]
                        (cond (zero? time) (throw (missing))
                              (pos? time)  [id time])))))))

(defn unschedule!
  "See [[quorate.queues/unschedule!]]."
  ^Answer [{queue :inside} id opts]
  (write! queue :unschedule id [:delete (schedule-key queue id)] opts :existed?))

(defn describe
  "Decodes the stored value of the schedule `id` for a listing."
  [types [id stored]]
  (let [{:keys [next-tick last-tick options value]} (fields stored)]
    (merge {:id id, :next next-tick, :last last-tick}
           options
           (try
             {:value (codec/decode types value)}
             (catch clojure.lang.ExceptionInfo e
               {:undecodable (ex-message e)})))))

(defn exclusive-of!
  "A future of the schedule with `:skip-if-unfinished?` that enqueues jobs with ids like `job-id`, or of nil."
  ^Answer [{:keys [rt types timeout-ms] :as queue} job-id]
  (if (and (vector? job-id) (= 2 (count job-id)) (pos-int? (peek job-id)))
    (futures/then (entries/get! rt :local (schedule-key queue (first job-id)) timeout-ms)
                  (fn [{:keys [value]}]
                    (let [schedule (when value (describe types [(first job-id) value]))]
                      (when (:skip-if-unfinished? schedule)
                        schedule))))
    (futures/done nil)))

(defn schedules
  "See [[quorate.queues/schedules]]."
  [{{:keys [rt name types prefix timeout-ms]} :inside}]
  ;; Brings the local replica up to date.
  @(entries/total! rt :linearizable prefix timeout-ms)
  (mapv #(describe types %) @(entries/children! rt (entries/prefix-bytes (queue-keys/schedule name)))))
