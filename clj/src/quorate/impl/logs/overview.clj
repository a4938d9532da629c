(ns quorate.impl.logs.overview
  "Summaries of logs for operators, like `quorate.impl.queues.managing.overview`."
  (:require [quorate.impl.codec :as codec]
            [quorate.impl.codec.queue-keys :as queue-keys]
            [quorate.impl.logs.reads :as reads]
            [quorate.impl.queues.storage.catalog :as catalog]
            [quorate.impl.queues.storage.entries :as entries]))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const readers-max 4096)

(defn summary
  "`:count :bytes :readers`, the `:lag` of the slowest reader in entries, and optionally `:capped?`,
  `:unconfigured?` and `:missing?`."
  [rt log-name]
  (let [log     (catalog/target rt :log log-name entries/local-timeout-ms)
        readers @(entries/scan-below! rt (reads/readers-prefix log) nil readers-max)
        total   @(reads/total! log)]
    (cond-> {:count   (:count total)
             :bytes   (:bytes total)
             :readers (count (:entries readers))
             :lag     (reduce max 0 (map #(reads/behind total (codec/decode (:value %))) (:entries readers)))}
      (:more? readers)                                   (assoc :capped? true)
      (nil? (:declared total))                           (assoc :missing? true)
      (and (:declared total) (nil? (reads/options log))) (assoc :unconfigured? true))))

(defn unconfigured-logs
  "The names of the logs without stored options, which are never trimmed."
  [rt]
  (let [names      (into [] (catalog/names-after rt :log {:consistency :local
                                                          :timeout-ms  entries/local-timeout-ms}))
        configured (into #{} (map #(catalog/id :log (first %)))
                         @(entries/children! rt (entries/prefix-bytes (queue-keys/options :log))))]
    ;; A log may have been deleted between the two reads.
    (filterv #(and (not (configured (catalog/id :log %)))
                   (:declared @(reads/total! (catalog/target rt :log % entries/local-timeout-ms))))
             names)))
