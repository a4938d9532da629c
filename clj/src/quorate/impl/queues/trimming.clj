(ns quorate.impl.queues.trimming
  "Removes the entries of a log that nobody needs any more. Every process that has the log open looks once a second; what one of them has removed, the
  others do not find.

  `:keep` by age needs no clock here: from time to time a mark with the present revision is written, which the store moves to
  `[:quorate.queues/old name]` when it is old enough."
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
            [quorate.impl.threads.runner :as runner]
            [quorate.impl.threads.task-queues :as task-queues])
  (:import (java.util Arrays UUID)))

(set! *warn-on-reflection* true)

(def ^:private ^:const look-every-ms "The pause between two looks at a log." 1000)
(def ^:private ^:const marks "Marks within the time that entries are kept: they go that much later." 100)
(def ^:private ^:const page-entries "Entries that one command removes (DELETE_RANGE_MAX in limits.rs)." 4096)
(def ^:private ^:const warn-from "The part of a limit from which on the log warns." 8/10)

(defn- local-entry [rt k]
  @(entries/ask! rt (kv-op/get-request encoded/coder (:local wire/consistencies) k) the-log/look-ms
                 (fn [payload] (kv-op/get-answer encoded/coder payload))))

;; ------------------------------------------------------------------------------------------------ what can go

(defn- old-revision
  "Entries up to this revision are older than `:keep` allows; nil if there are none."
  [{:keys [rt name]}]
  (some-> (local-entry rt (entries/key-bytes [:quorate.queues/old name])) :value codec/decode))

(defn- known-readers
  "Guards that hold while the readers are those that this process knows; nil if it does not know them all yet."
  [{:keys [rt name readers]}]
  (let [k     (the-log/readers-key name)
        found (local-entry rt k)]
    (when (and found (= (count @readers) (codec/decode (:value found))))
      [[:mod-revision k (:mod-revision found)]])))

(defn- removable
  "A function that tells whether an entry, `{:key :value}`, can go; if so, those before it can, too. Nil if none can."
  [{:keys [keep name prefix readers] :as log} {:keys [appended]}]
  (if keep
    (let [old   (when (:ms keep) (old-revision log))
          gone  (fn [what] (when-let [most (get keep what)] (- (long (get appended what)) (long most))))
          [n bytes] [(gone :count) (gone :bytes)]]
      (fn [{k :key, value :value}]
        (let [sums (the-log/numbers value)]
          (or (and old (<= (long (first (entries/place-of k prefix))) (long old)))
              (and n (<= (long (:count sums)) (long n)))
              (and bytes (<= (long (:bytes sums)) (long bytes)))))))
    (let [places (map :at (vals @readers))]
      (when (and (seq places) (every? some? places))
        (let [^bytes seen (entries/key-bytes (into [:quorate.queues/log name] (first (sort places))))]
          (fn [{k :key}]
            (<= (Arrays/compareUnsigned ^bytes k seen) 0)))))))

;; --------------------------------------------------------------------------------------------------- removing

(defn- remove-range!
  "Removes the entries from the key `from` to the key `to`, both included. Returns whether the guards held."
  [{:keys [rt timeout-ms]} guards from ^bytes to]
  (:succeeded? @(node/request! rt wire/command :trim
                               (kv-op/delete-range-command [from (Arrays/copyOf to (inc (alength to)))] encoded/coder guards) timeout-ms
                               (fn [payload] (kv-op/outcome encoded/coder payload)))))

(defn- trim!
  "Removes what can go, page by page, while `guards` hold."
  [{:keys [rt prefix keep] :as log} guards can-go?]
  (loop [after nil]
    (let [{:keys [entries more?]} @(entries/scan! rt prefix after page-entries (nil? keep) the-log/look-ms)
          going    (into [] (take-while can-go?) entries)
          last-key (:key (peek going))]
      (when (and last-key
                 (remove-range! log guards (:key (first going)) last-key)
                 more?
                 (= (count going) (count entries)))
        (recur last-key)))))

(defn- mark!
  "Writes a mark if there are new entries since the last one, and it was some time ago."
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
  "Says once that the log is filling up, and again when it had been emptier meanwhile."
  [{:keys [name used]} warned?]
  (let [used  (double @used)
        full? (>= used (double warn-from))]
    (when (and full? (not @warned?))
      (log/warn (str "The log " (pr-str name) " has used " (long (* 100 used))
                     " % of its limit. At 100 % appends wait for its slowest reader.")))
    (reset! warned? full?)))

(defn- look! [{:keys [rt prefix keep limit room used] :as log} last-mark warned?]
  (let [total  @(entries/total! rt :local prefix the-log/look-ms)
        ;; Before the readers' places are looked at.
        guards (if keep [] (known-readers log))]
    (when (:ms keep)
      (mark! log total last-mark))
    (when limit
      (reset! used (double (the-log/fullness log total)))
      (warn! log warned?))
    (when-let [can-go? (when guards (removable log total))]
      (when (some-> (the-log/oldest log) can-go?)
        (trim! log guards can-go?)))
    (when (and limit (the-log/refresh-start! log))
      (backpressure/ring! room))))

(defn- label
  "The log's name as the label of a metric."
  [{:keys [name]}]
  (str "log=\"" (str/escape (if (string? name) name (pr-str name)) {\\ "\\\\", \" "\\\"", \newline "\\n"}) "\""))

(defn start!
  "Looks after `log` until its node is closed."
  [{:keys [rt limit used] :as log}]
  (when limit
    (swap! (:gauges rt) assoc ["quorate_log_used_ratio" "Part of its limit that a log of quorate.queues uses." (label log)] (fn [] @used)))
  (let [last-mark (atom nil)
        warned?   (atom false)
        lane      (task-queues/lane (:pool rt))]
    (letfn [(look-again! []
              (runner/later! look-every-ms (fn [] (task-queues/offer! lane look-once!))))
            (look-once! []
              (when-not (node/closed? rt)
                (try
                  (look! log last-mark warned?)
                  (catch Exception e
                    (log/debug e "A log was not trimmed; trying again.")))
                (look-again!)))]
      (look-again!))))
