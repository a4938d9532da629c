(ns quorate.impl.queues.trimming
  "Log retention. Every process with the log open checks once a second; trimming is idempotent.

  Retention by age does not use the local clock. Instead, a marker holding the current revision is written periodically
  with a TTL, and the store moves it to `[:quorate.queues/old name]` when it expires."
  (:require [clojure.string :as str]
            [clojure.tools.logging :as log]
            [quorate.impl.codec :as codec]
            [quorate.impl.codec.kv-op :as kv-op]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.data.encoded :as encoded]
            [quorate.impl.node :as node]
            [quorate.impl.queues.backpressure :as backpressure]
            [quorate.impl.queues.entries :as entries]
            [quorate.impl.queues.log :as the-log]
            [quorate.impl.threads.background :as background]
            [quorate.impl.threads.task-queues :as task-queues])
  (:import (java.util Arrays UUID)))

(set! *warn-on-reflection* true)

(def ^:private ^:const interval-ms "The interval between retention checks." 1000)
(def ^:private ^:const marks "Markers per retention period, which determines its precision." 100)
(def ^:private ^:const warn-ratio "The utilization at which a warning is logged." 8/10)

(defn- local-entry [rt k]
  @(entries/ask! rt (kv-op/get-request encoded/coder (:local wire/consistencies) k) the-log/read-timeout-ms
                 (fn [payload] (kv-op/get-answer encoded/coder payload))))

;; -------------------------------------------------------------------------------------------- retention rules

(defn- old-revision
  "The revision up to which entries are past their retention time, or nil."
  [{:keys [rt name]}]
  (some-> (local-entry rt (entries/key-bytes [:quorate.queues/old name])) :value codec/decode))

(defn- known-readers
  "Guards that hold while the set of readers matches the local cache, or nil if the cache is behind."
  [{:keys [rt name readers]}]
  (let [k     (the-log/readers-key name)
        found (local-entry rt k)]
    (when (and found (= (count @readers) (codec/decode (:value found))))
      [[:mod-revision k (:mod-revision found)]])))

(defn- removable
  "A predicate for entries, `{:key :value}`, that may be removed, or nil if none may. It holds for a prefix of the
  log."
  [{:keys [keep name prefix readers] :as log} {:keys [appended]}]
  (if keep
    (let [old    (when (:ms keep) (old-revision log))
          excess (fn [what] (when-let [most (get keep what)] (- (long (get appended what)) (long most))))
          [n bytes] [(excess :count) (excess :bytes)]]
      (fn [{k :key, value :value}]
        (let [sums (the-log/totals value)]
          (or (and old (<= (long (first (entries/position-of k prefix))) (long old)))
              (and n (<= (long (:count sums)) (long n)))
              (and bytes (<= (long (:bytes sums)) (long bytes)))))))
    (let [positions (map :at (vals @readers))]
      (when (and (seq positions) (every? some? positions))
        (let [^bytes seen (entries/key-bytes (into [:quorate.queues/log name] (first (sort positions))))]
          (fn [{k :key}]
            (<= (Arrays/compareUnsigned ^bytes k seen) 0)))))))

;; --------------------------------------------------------------------------------------------------- removing

(defn- remove-range!
  "Deletes the keys from `from` to `to` inclusive. Returns true if the guards held."
  [{:keys [rt timeout-ms]} guards from ^bytes to]
  (:succeeded? @(node/request! rt wire/command :trim
                               (kv-op/delete-range-command [from (Arrays/copyOf to (inc (alength to)))] encoded/coder
                                                           guards) timeout-ms
                               (fn [payload] (kv-op/outcome encoded/coder payload)))))

(defn- trim!
  "Deletes removable entries page by page while `guards` hold."
  [{:keys [rt prefix keep] :as log} guards removable?]
  (loop [after nil]
    (let [{:keys [entries more?]} @(entries/scan! rt prefix after (node/limit rt :delete-range-max) (nil? keep)
                                                  the-log/read-timeout-ms)
          expired  (into [] (take-while removable?) entries)
          last-key (:key (peek expired))]
      (when (and last-key
                 (remove-range! log guards (:key (first expired)) last-key)
                 more?
                 (= (count expired) (count entries)))
        (recur last-key)))))

(defn- mark!
  "Writes a marker if one is due and entries have been appended since the last."
  [{:keys [rt name timeout-ms] {:keys [ms]} :keep} {:keys [revision appended]} last-mark]
  (let [{at :at, n :count} @last-mark
        now (System/nanoTime)]
    (when (and (not= n (:count appended))
               (or (nil? at) (> (- now (long at)) (* 1000000 (quot (long ms) (long marks))))))
      @(entries/submit! rt :mark []
                        [[:put (entries/key-bytes [:quorate.queues/mark name (UUID/randomUUID)]) (codec/encode revision)
                          {:ttl-ms ms, :home (entries/key-bytes [:quorate.queues/old name])}]]
                        timeout-ms)
      (reset! last-mark {:at now, :count (:count appended)}))))

(defn- warn!
  "Logs a warning each time utilization crosses [[warn-ratio]]."
  [{:keys [name used]} warned?]
  (let [used  (double @used)
        full? (>= used (double warn-ratio))]
    (when (and full? (not @warned?))
      (log/warn (str "The log " (pr-str name) " has used " (long (* 100 used))
                     " % of its limit. At 100 %, appends block until its slowest reader catches up.")))
    (reset! warned? full?)))

(defn- check! [{:keys [rt prefix keep limit backpressure used] :as log} last-mark warned?]
  (let [total  @(entries/total! rt :local prefix the-log/read-timeout-ms)
        ;; Must be read before the readers' positions.
        guards (if keep [] (known-readers log))]
    (when (:ms keep)
      (mark! log total last-mark))
    (when limit
      (reset! used (double (the-log/utilization log total)))
      (warn! log warned?))
    (when-let [removable? (when guards (removable log total))]
      (when (some-> (the-log/oldest log) removable?)
        (trim! log guards removable?)))
    (when (and limit (the-log/refresh-start! log))
      (backpressure/signal! backpressure))))

(defn- label
  "The log's name as a metric label."
  [{:keys [name]}]
  (str "log=\"" (str/escape (if (string? name) name (pr-str name)) {\\ "\\\\", \" "\\\"", \newline "\\n"}) "\""))

(defn start!
  "Runs retention for `log` until its node is closed."
  [{:keys [rt limit used] :as log}]
  (when limit
    (swap! (:gauges rt) assoc ["quorate_log_used_ratio" "Fraction of its limit that a quorate.queues log uses."
                               (label log)] (fn [] @used)))
  (let [last-mark (atom nil)
        warned?   (atom false)
        lane      (task-queues/lane (:pool rt))]
    (letfn [(schedule! []
              (background/later! rt interval-ms (fn [] (task-queues/offer! lane tick!))))
            (tick! []
              (when-not (node/closed? rt)
                (try
                  (check! log last-mark warned?)
                  (catch Exception e
                    (log/debug e "Failed to trim a log; retrying.")))
                (schedule!)))]
      (schedule!))))
