(ns quorate.impl.queues.log
  "Appending to and inspecting logs. See `quorate.impl.queues.reader` for reading and `quorate.impl.queues.trimming`
  for retention.

  The store stamps each entry with running totals of count, bytes and weight. A reader's position includes the totals
  it has consumed, so its lag is a subtraction that an append can be guarded by."
  (:require [quorate.impl.codec :as codec]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.data.ref :as ref]
            [quorate.impl.data.transaction :as transaction]
            [quorate.impl.queues.append :as append]
            [quorate.impl.queues.backpressure :as backpressure]
            [quorate.impl.queues.entries :as entries]
            [quorate.impl.reloadable :refer [defrecord-once]])
  (:import (clojure.lang IDeref)
           (java.io Writer)
           (java.util.function Function)
           (quorate.impl Answer)))

(set! *warn-on-reflection* true)

(def ^:const read-timeout-ms "Timeout for reads from the local replica." 10000)

(defn readers-key
  "The key that counts the log's readers. Trimming is guarded by it, so it cannot race with a new reader."
  ^bytes [log-name]
  (entries/key-bytes [:quorate.queues/readers log-name]))

;; ------------------------------------------------------------------------------------------------------- numbers

(defn totals
  "The running totals, `{:count :bytes :weight}`, up to and including the encoded entry `value`."
  [value]
  (let [[_ n bytes weight] (codec/numbers value)]
    {:count (or n 0), :bytes (or bytes 0), :weight (or weight 0)}))

(defn totals-before
  "The running totals before the entry `{:key :value}`, whose weight is recomputed with the local `:heft`."
  [{:keys [types heft]} {k :key, value :value}]
  (let [{:keys [count bytes weight]} (totals value)
        own (if-let [f @heft] (f (codec/decode types value)) 0)]
    {:count  (dec (long count))
     :bytes  (- (long bytes) (alength ^bytes k) (alength ^bytes value))
     :weight (- (long weight) (long own))}))

(defn oldest
  "The oldest entry on the local replica, or nil."
  [{:keys [rt prefix]}]
  (first (:entries @(entries/scan! rt prefix nil 1 false read-timeout-ms))))

(defn refresh-start!
  "Refreshes the totals of trimmed entries, used when the log has no readers. Returns true if they changed."
  [{:keys [rt prefix start] :as log}]
  (let [found (if-let [entry (oldest log)]
                (totals-before log entry)
                (:appended @(entries/total! rt :local prefix read-timeout-ms)))]
    (not= found (first (reset-vals! start found)))))

(defn- lags
  "Each reader's lag as `[reader n]`, slowest first."
  [{:keys [readers]} total]
  (sort-by (comp - second)
           (for [[reader {:keys [seen]}] @readers]
             [reader (- (long (:count (:appended total))) (long (:count seen)))])))

(defn- reader-states [{:keys [readers] :as log} total]
  (let [positions @readers]
    (into {}
          (for [[reader behind] (lags log total)]
            [reader {:behind behind, :offset (first (:at (get positions reader)))}]))))

(defn state
  "See [[quorate.queues/log]]."
  [{:keys [rt prefix limit] :as log}]
  (let [total @(entries/total! rt :local prefix read-timeout-ms)]
    (cond-> {:count   (:count total)
             :bytes   (:bytes total)
             :oldest  (some-> (oldest log) :key (entries/position-of prefix) first)
             :readers (reader-states log total)}
      limit (assoc :limit limit))))

(defrecord-once Log [name inside]
  IDeref
  (deref [_] (state inside)))

(defmethod print-method Log [{:keys [name]} ^Writer out]
  (.write out (str "#<quorate.queues/Log " (pr-str name) ">")))

;; ------------------------------------------------------------------------------------------------------ the limit

(def ^:private measures
  {:count [:count :appended-count], :bytes [:bytes :appended-bytes], :heft [:weight :appended-weight]})

(defn seen-by-all
  "The totals consumed by every reader or, without readers, those of the trimmed entries."
  [{:keys [readers start]}]
  (or (reduce (fn [a b] (if a (merge-with min a b) b)) nil (map :seen (vals @readers)))
      @start))

(defn limits
  "Guards that hold while one more entry fits. Cached reader positions can only lag, so the guards are conservative."
  [{:keys [prefix limit] :as log}]
  (when limit
    (let [seen (seen-by-all log)]
      (for [[what most] limit
            :let [[sum measure] (get measures what)]]
        [:at-most prefix measure (+ (long (get seen sum)) (dec (long most)))]))))

(defn utilization
  "The fraction of its limit that the log uses, given `total`."
  [{:keys [limit] :as log} total]
  (let [seen (seen-by-all log)]
    (reduce max 0 (for [[what most] limit
                        :let [[sum _] (get measures what)]]
                    (/ (- (long (get-in total [:appended sum])) (long (get seen sum))) (long most))))))

(defn- why-full [{:keys [rt name prefix] :as log}]
  (let [[slowest behind] (first (lags log @(entries/total! rt :local prefix read-timeout-ms)))]
    (append/full "log" name (cond-> {:limit (:limit log)} behind (assoc :slowest slowest, :behind behind)))))

;; ------------------------------------------------------------------------------------------------- opening, adding

(defn log
  "See [[quorate.queues/log]]. `timeout-ms` applies to the log's commands."
  [store log-name timeout-ms {:keys [limit keep heft]}]
  (transaction/check-outside "Opening a log")
  (let [rt      (:quorate.raft/runtime store)
        prefix  (entries/prefix-bytes [:quorate.queues/log log-name])
        _       (entries/declare!! rt prefix timeout-ms)
        readers (ref/ref-to rt :map [:quorate.queues/reader log-name] {:timeout-ms timeout-ms})
        inside  {:store        store
                 :rt           rt
                 :name         log-name
                 :timeout-ms   timeout-ms
                 :types        (codec/types (:config rt))
                 :prefix       prefix
                 :limit        limit
                 :keep         keep
                 :heft         (atom heft)
                 :readers      readers
                 :start        (atom nil)
                 :used         (atom 0.0)
                 :backpressure (backpressure/backpressure rt (fn [notify]
                                                               (let [k (Object.)]
                                                                 (add-watch readers k (fn [_ _ _ _] (notify)))
                                                                 (fn [] (remove-watch readers k)))))}]
    (refresh-start! inside)
    (->Log log-name inside)))

(defn- weight-of [{:keys [heft]} x]
  (if-let [f @heft]
    (let [weight (f x)]
      (if (nat-int? weight)
        weight
        (throw (errors/error :raft/invalid
                             (str "The :heft function must return a non-negative integer, not " (pr-str weight) ".")))))
    0))

(defn append!
  "See [[quorate.queues/append!]]."
  ^Answer [{{:keys [rt prefix types backpressure] :as log} :inside} x timeout-ms]
  (append/add! rt backpressure timeout-ms
               {:writes   [[:append prefix (codec/encode types x) {:weight (weight-of log x)}]]
                :limits   (fn [] (limits log))
                :result   :revision
                :why-full (fn [] (why-full log))}))

(defn forget!
  "See [[quorate.queues/forget!]]."
  ^Answer [{{:keys [rt name timeout-ms]} :inside} reader]
  (let [k (entries/key-bytes [:quorate.queues/reader name reader])]
    (.thenApply (entries/submit! rt :forget [[:exists k]] [[:delete k] [:add (readers-key name) -1]] timeout-ms)
                (reify Function
                  (apply [_ outcome] (:succeeded? outcome))))))
