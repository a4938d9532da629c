(ns quorate.impl.queues.log
  "Logs: appending, and what there is. `quorate.impl.queues.reader` reads them, `quorate.impl.queues.trimming` removes what is no longer needed.

  The store numbers the entries of a log and sums up their bytes and weights. A reader's place has the sums of all that it has seen, so a subtraction
  tells how far it is behind, and an append can depend on that."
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

(def ^:const look-ms "How long reading this process's own data may take." 10000)

(defn readers-key
  "The key with the number of the log's readers. Who comes or goes changes it, so that nothing is removed that a new reader may want."
  ^bytes [log-name]
  (entries/key-bytes [:quorate.queues/readers log-name]))

;; ------------------------------------------------------------------------------------------------------- numbers

(defn numbers
  "The sums of the log up to the entry with the bytes `value`, with it: `{:count :bytes :weight}`."
  [value]
  (let [[_ n bytes weight] (codec/numbers value)]
    {:count (or n 0), :bytes (or bytes 0), :weight (or weight 0)}))

(defn numbers-before
  "The sums of the log before the entry `{:key :value}`. Its weight is what `:heft` gives it here."
  [{:keys [types heft]} {k :key, value :value}]
  (let [{:keys [count bytes weight]} (numbers value)
        own (if-let [f @heft] (f (codec/decode types value)) 0)]
    {:count  (dec (long count))
     :bytes  (- (long bytes) (alength ^bytes k) (alength ^bytes value))
     :weight (- (long weight) (long own))}))

(defn oldest
  "The first entry that is there, as this process knows, or nil."
  [{:keys [rt prefix]}]
  (first (:entries @(entries/scan! rt prefix nil 1 false look-ms))))

(defn refresh-start!
  "Notes the sums of what is gone, for a log without readers. Returns whether they changed."
  [{:keys [rt prefix start] :as log}]
  (let [found (if-let [entry (oldest log)]
                (numbers-before log entry)
                (:appended @(entries/total! rt :local prefix look-ms)))]
    (not= found (first (reset-vals! start found)))))

(defn- unseen
  "What each reader has not seen of `total`, as `[reader n]`, the slowest first."
  [{:keys [readers]} total]
  (sort-by (comp - second)
           (for [[reader {:keys [seen]}] @readers]
             [reader (- (long (:count (:appended total))) (long (:count seen)))])))

(defn- reader-states [{:keys [readers] :as log} total]
  (let [places @readers]
    (into {}
          (for [[reader behind] (unseen log total)]
            [reader {:behind behind, :offset (first (:at (get places reader)))}]))))

(defn state
  "See [[quorate.queues/log]]."
  [{:keys [rt prefix limit] :as log}]
  (let [total @(entries/total! rt :local prefix look-ms)]
    (cond-> {:count   (:count total)
             :bytes   (:bytes total)
             :oldest  (some-> (oldest log) :key (entries/place-of prefix) first)
             :readers (reader-states log total)}
      limit (assoc :limit limit))))

(defrecord-once Log [name inside]
  IDeref
  (deref [_] (state inside)))

(defmethod print-method Log [{:keys [name]} ^Writer out]
  (.write out (str "#<quorate.queues/Log " (pr-str name) ">")))

;; ------------------------------------------------------------------------------------------------------ the limit

(def ^:private measures {:count [:count :appended-count], :bytes [:bytes :appended-bytes], :heft [:weight :appended-weight]})

(defn seen-by-all
  "The sums of what every reader has seen; without readers, of what is gone."
  [{:keys [readers start]}]
  (or (reduce (fn [a b] (if a (merge-with min a b) b)) nil (map :seen (vals @readers)))
      @start))

(defn limits
  "Guards that hold while there is room for one more. The readers may be further than this process knows, but never less far."
  [{:keys [prefix limit] :as log}]
  (when limit
    (let [seen (seen-by-all log)]
      (for [[what most] limit
            :let [[sum measure] (get measures what)]]
        [:at-most prefix measure (+ (long (get seen sum)) (dec (long most)))]))))

(defn fullness
  "How much of its limit the log uses, as a ratio, by `total`."
  [{:keys [limit] :as log} total]
  (let [seen (seen-by-all log)]
    (reduce max 0 (for [[what most] limit
                        :let [[sum _] (get measures what)]]
                    (/ (- (long (get-in total [:appended sum])) (long (get seen sum))) (long most))))))

(defn- why-full [{:keys [rt name prefix] :as log}]
  (let [[slowest behind] (first (unseen log @(entries/total! rt :local prefix look-ms)))]
    (append/full "log" name (cond-> {:limit (:limit log)} behind (assoc :slowest slowest, :behind behind)))))

;; ------------------------------------------------------------------------------------------------- opening, adding

(defn log
  "See [[quorate.queues/log]]. `store` is that of `quorate.kv`, `timeout-ms` how long its commands may take."
  [store log-name timeout-ms {:keys [limit keep heft]}]
  (transaction/check-outside "Opening a log")
  (let [rt      (:quorate.raft/runtime store)
        prefix  (entries/prefix-bytes [:quorate.queues/log log-name])
        _       (entries/declare!! rt prefix timeout-ms)
        readers (ref/ref-to rt :map [:quorate.queues/reader log-name] {:timeout-ms timeout-ms})
        inside  {:store      store
                 :rt         rt
                 :name       log-name
                 :timeout-ms timeout-ms
                 :types      (codec/types (:config rt))
                 :prefix     prefix
                 :limit      limit
                 :keep       keep
                 :heft       (atom heft)
                 :readers    readers
                 :start      (atom nil)
                 :used       (atom 0.0)
                 :room       (backpressure/room rt (fn [ring]
                                             (let [k (Object.)]
                                               (add-watch readers k (fn [_ _ _ _] (ring)))
                                               (fn [] (remove-watch readers k)))))}]
    (refresh-start! inside)
    (->Log log-name inside)))

(defn- weight-of [{:keys [heft]} x]
  (if-let [f @heft]
    (let [weight (f x)]
      (if (nat-int? weight)
        weight
        (throw (errors/error :raft/invalid (str "The function :heft must return a whole number from 0 on, not " (pr-str weight) ".")))))
    0))

(defn append!
  "See [[quorate.queues/append!]]."
  ^Answer [{{:keys [rt prefix types room] :as log} :inside} x timeout-ms]
  (append/add! rt room timeout-ms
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
