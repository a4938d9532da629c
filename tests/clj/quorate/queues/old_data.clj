(ns quorate.queues.old-data
  "Writes logs as release 0.3.0 stored them, with plain writes that the engine does not know to be a log's."
  (:require [quorate.impl.codec :as codec]
            [quorate.impl.codec.queue-keys :as queue-keys]
            [quorate.impl.logs.reads :as reads]
            [quorate.impl.node :as node]
            [quorate.impl.queues.storage.catalog :as catalog]
            [quorate.impl.queues.storage.entries :as entries]))

(set! *warn-on-reflection* true)

(defn log!
  "Stores the log `log-name` with the entries 0 to `:entries` - 1. Its reader `:r` has `:consumed` that many, if given.
  Its `:options`, if any, are stored without starting the retention timer."
  [store log-name {:keys [entries consumed options]}]
  (let [rt      (node/store-runtime store)
        log     (catalog/target rt :log log-name (node/timeout-of rt nil))
        prefix  (:prefix log)
        submit! (fn [& writes] @(entries/submit! rt :append [] (vec writes) (:timeout-ms log)))]
    (submit! [:declare prefix])
    (when options
      (submit! [:put (:options-key log) (catalog/options-bytes options)]))
    (dotimes [i entries]
      (submit! [:append prefix (codec/encode i)]))
    (when consumed
      (let [{k :key, :keys [value]} (last (:entries @(reads/scan! log nil consumed)))]
        (submit! [:put (reads/reader-key log :r)
                  (codec/encode {:at (entries/position-of k prefix), :seen (reads/totals value)})]
                 [:add (entries/key-bytes (queue-keys/reader-count log-name)) 1])))))
