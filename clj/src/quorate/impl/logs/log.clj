(ns quorate.impl.logs.log
  "Opening, configuring, inspecting, appending to and deleting logs. The engine enforces retention and limits, so a
  handle holds no resources. See `quorate.impl.logs.reader` for reading."
  (:require [clojure.tools.logging :as logging]
            [quorate.impl.codec :as codec]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.data.transaction :as transaction]
            [quorate.impl.futures :as futures]
            [quorate.impl.logs.commands :as commands]
            [quorate.impl.logs.reads :as reads]
            [quorate.impl.logs.usage :as usage]
            [quorate.impl.node :as node]
            [quorate.impl.printing :as printing]
            [quorate.impl.queues.opening :as opening]
            [quorate.impl.queues.opening.handles :as handles]
            [quorate.impl.queues.opening.notes :as notes]
            [quorate.impl.queues.opening.settings :as settings]
            [quorate.impl.queues.producing.append :as append]
            [quorate.impl.queues.storage.catalog :as catalog]
            [quorate.impl.queues.storage.entries :as entries]
            [quorate.impl.queues.storage.notifier :as notifier]
            [quorate.impl.reloadable :refer [defrecord-once]])
  (:import (clojure.lang IDeref)
           (quorate.impl Answer)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

;; ----------------------------------------------------------------------------------------------------- inspecting

(defn- reader-states [log]
  (let [positions @(reads/positions! log)
        total     @(reads/total! log)]
    (update-vals positions (fn [position] {:behind (reads/behind total position), :offset (first (:at position))}))))

(defn- state [log]
  (let [total   @(reads/total! log)
        options (reads/options log)]
    (cond-> (merge {:count   (:count total)
                    :bytes   (:bytes total)
                    :oldest  (some->> (reads/oldest log) (reads/offset log))
                    :readers (reader-states log)}
                   options)
      (and (:declared total) (nil? options)) (assoc :unconfigured? true))))

(defrecord-once Log [name inside]
  IDeref
  (deref [_] (state inside)))

(printing/print-as! Log #(str "quorate.queues/Log " (pr-str (:name %))))

(defn log?
  "True if `x` is a log."
  [x]
  (instance? Log x))

(defn readers
  "See [[quorate.queues/readers]]."
  [{log :inside}]
  (reader-states log))

(defn options
  "See [[quorate.queues/options]]."
  [{log :inside}]
  (or @(catalog/options! log :linearizable) {}))

(defn exists?
  "See [[quorate.queues/exists?]]."
  [{log :inside}]
  (catalog/exists? log))

(defn names
  "See [[quorate.queues/logs]]."
  [rt]
  (catalog/names rt :log (node/timeout-of rt nil)))

;; -------------------------------------------------------------------------------------------------------- opening

(defn- refresh-once!
  "Starts the engine's retention timer, which a log lacks if it was configured in a cluster with members of 0.3.0."
  [{:keys [rt timeout-ms] :as log}]
  (when (notes/add! log :refreshed)
    (futures/on-complete! (futures/attempt #(entries/submit! rt :refresh [] (commands/refresh log false) timeout-ms))
                          (fn [_ failure] (when failure (notes/remove! log :refreshed))))))

(defn- catch-up!
  "Brings the local replica up to date, as it may not be after a restart. In an outage, a member's has to do."
  [{:keys [rt] :as log}]
  (try
    (catalog/exists? log)
    (catch clojure.lang.ExceptionInfo e
      (when (or (:client? rt) (not (entries/outage? e)))
        (throw e)))))

(defn- unconfigured?
  "A future of whether the log exists without stored options."
  [log]
  (futures/then (reads/total! log) #(and (:declared %) (futures/then (catalog/options! log :local) nil?))))

(defn- warn-of-retention!
  "Says how a log that had no stored options is trimmed, unless `options` make that explicit."
  [log options]
  (when-not (:keep options)
    (logging/warn (str "The log " (pr-str (:name log))
                       (if options
                         (str " dates from Quorate 0.3.0 and now has options without :keep, so entries that all"
                              " readers have consumed will be removed. Set :keep to retain them.")
                         (str " has no stored options because it dates from Quorate 0.3.0, so it is not trimmed. Open"
                              " it with its options, or call configure! ({} selects the defaults)."))))))

(defn log
  "A new handle; programs use [[open]]. `timeout-ms` applies to the log's commands."
  [store log-name timeout-ms opts]
  (let [rt     (node/store-runtime store)
        log    (assoc (catalog/target rt :log log-name timeout-ms)
                      :store         store
                      :types         (:types rt)
                      :redeliveries  (atom nil)
                      :options-bytes (catalog/options-bytes opts))
        _      (when (or (:client? rt) (not (notes/has? log :opened))) (catch-up! log))
        before (reads/options log)
        bare?  (and (nil? before) @(unconfigured? log))]
    (catalog/open!! log opts (commands/refresh log true))
    (usage/export! rt)
    (let [options (if (catalog/storable opts) (reads/options log) before)
          first?  (and (or bare? options) (notes/add! log :opened))]
      (when before
        (refresh-once! log))
      (when (and bare? (or first? options))
        (warn-of-retention! log options))
      (->Log log-name log))))

(defn open
  "See [[quorate.queues/log]]."
  [store log-name timeout-ms {:keys [heft] :as opts}]
  (let [rt     (node/store-runtime store)
        k      (opening/handle-key :log log-name timeout-ms opts)
        ;; A function literal is a new object for every call, so it must not decide whether the options are confirmed.
        handle (opening/handle! rt k opts #(log store log-name timeout-ms (dissoc opts :heft)))]
    (if heft
      (handles/intern! rt (assoc k :heft heft) (assoc-in handle [:inside :heft] heft))
      handle)))

(defn configure!
  "See [[quorate.queues/configure!]]."
  ^Answer [{log :inside} changes]
  (let [changes (->> changes
                     (settings/check-changes! `configure! #{:replace-options?}
                                              {:keep #{:ms :count :bytes}, :limit #{:count :bytes :heft}})
                     (catalog/with-resets :log))]
    (settings/named! log changes)
    (futures/then (unconfigured? log)
                  (fn [bare?]
                    (futures/then (catalog/configure! log changes (commands/refresh log true))
                                  (fn [options]
                                    (when (and bare? (seq options))
                                      (warn-of-retention! log options))
                                    options))))))

;; ------------------------------------------------------------------------------------------------------ appending

(defn- weight-of [{:keys [heft]} x]
  (let [weight (if heft (heft x) 0)]
    (if (nat-int? weight)
      weight
      (throw (errors/error :raft/invalid
                           (str "The :heft function must return a non-negative integer, not " (pr-str weight) "."))))))

(defn- why-full [{:keys [name] :as log}]
  (let [limit (:limit (reads/options log))]
    (if-let [[slowest {:keys [behind]}] (last (sort-by (comp :behind val) (reader-states log)))]
      (append/full "log" name {:limit limit, :slowest slowest, :behind behind})
      (errors/error :queues/full
                    (str "The log " (pr-str name) " is full, so nothing was written. It has no readers, so every"
                         " retained entry counts towards its :limit. Add a reader, or set a :keep below the :limit.")
                    {:name name, :limit limit}))))

(defn- on-commit!
  "Calls `notify` whenever a reader commits. Rarer sources of room are left to the periodic retry."
  [{:keys [rt] :as log} notify]
  (let [watch (notifier/register! rt (reads/readers-prefix log) false notify)]
    #(notifier/remove! rt watch)))

(defn append!
  "See [[quorate.queues/append!]]."
  ^Answer [{log :inside} x timeout-ms opts]
  (let [out (append/add! log timeout-ms
                         {:writes     [(commands/append log (weight-of log x) (codec/encode (:types log) x))]
                          :while      (:while opts)
                          :result     (fn [outcome] (usage/appended! log) (:revision outcome))
                          ;; A refused append is undone, so it cannot start the retention timer itself.
                          :why-full   (fn [] (refresh-once! log) (why-full log))
                          :subscribe! (fn [notify] (refresh-once! log) (on-commit! log notify))})]
    (when-let [t (transaction/running-here)]
      (transaction/join! t (:rt log) {:done #(usage/appended! log)}))
    out))

;; ------------------------------------------------------------------------------------------------------- deleting

(defn forget!
  "See [[quorate.queues/forget!]]."
  ^Answer [{{:keys [rt timeout-ms] :as log} :inside} reader-name]
  (let [k (reads/reader-key log reader-name)]
    (futures/then (entries/submit! rt :forget [[:exists k]] (commands/remove-reader log k) timeout-ms) :succeeded?)))

(defn delete!
  "See [[quorate.queues/delete!]]."
  ^Answer [{{:keys [rt prefix timeout-ms] :as log} :inside}]
  (transaction/check-outside "q/delete!")
  (futures/then (entries/total! rt :linearizable prefix timeout-ms)
                (fn [total]
                  (futures/then (catalog/remove-all! log :delete (commands/delete log))
                                (fn [_]
                                  (notes/remove! log)
                                  (handles/deleted! log)
                                  (some? total))))))
