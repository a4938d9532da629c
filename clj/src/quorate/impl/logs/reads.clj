(ns quorate.impl.logs.reads
  "Reads a log's entries, totals and reader positions, from the local replica unless stated otherwise. `log` is a
  `catalog/target`. A log that does not exist reads as empty.

  The store stamps each entry with running totals of count, bytes and weight, so a backlog is a subtraction."
  (:require [quorate.impl.codec :as codec]
            [quorate.impl.codec.queue-keys :as queue-keys]
            [quorate.impl.futures :as futures]
            [quorate.impl.queues.storage.catalog :as catalog]
            [quorate.impl.queues.storage.entries :as entries])
  (:import (quorate.impl Answer)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:const last-write "An upper bound on a write's index within its transaction." 65535)

(def limit-measures "The running total that each key of `:limit` bounds." {:count :count, :bytes :bytes, :heft :weight})

(defn entry-key
  "The key of the entry at `[revision write]`."
  ^bytes [log at]
  (entries/key-bytes (apply queue-keys/log-entry (:name log) at)))

(defn reader-key
  "The key of a reader's position."
  ^bytes [log reader-name]
  (entries/key-bytes (queue-keys/reader (:name log) reader-name)))

(defn readers-prefix
  "The prefix of all [[reader-key]]s."
  ^bytes [log]
  (entries/prefix-bytes (queue-keys/reader (:name log))))

(defn offset
  "The offset of `entry`."
  ^long [log entry]
  (long (first (entries/position-of (:key entry) (:prefix log)))))

(defn totals
  "The running totals, `{:count :bytes :weight}`, up to and including the encoded entry `value`."
  [value]
  (let [[_ n bytes weight] (codec/numbers value)]
    {:count (or n 0), :bytes (or bytes 0), :weight (or weight 0)}))

(defn get!
  "A future of the entry at the key `k`, or of nil."
  ^Answer [{:keys [rt timeout-ms]} consistency k]
  (entries/get! rt consistency k (if (= :local consistency) entries/local-timeout-ms timeout-ms)))

(defn total!
  "A future of the log's totals; see [[entries/total!]]. `:declared` is nil if the log does not exist."
  ^Answer [{:keys [rt prefix]}]
  (futures/then (entries/total! rt :local prefix entries/local-timeout-ms)
                #(or % {:revision 0, :count 0, :bytes 0, :appended {:count 0, :bytes 0, :weight 0}})))

(defn scan!
  "A future of up to `limit` entries after the key `after`, which may be nil."
  ^Answer [{:keys [rt prefix]} after limit]
  (entries/scan-below! rt prefix after limit))

(defn oldest
  "The oldest entry, or nil."
  [log]
  (first (:entries @(scan! log nil 1))))

(defn options
  "The stored options, or nil."
  [log]
  @(catalog/options! (assoc log :timeout-ms entries/local-timeout-ms) :local))

(defn positions!
  "A future of a map from reader names to positions."
  ^Answer [log]
  (futures/then (entries/children! (:rt log) (readers-prefix log)) #(update-vals (into {} %) codec/decode)))

(defn behind
  "How many retained entries the reader at `position` has yet to consume, given the log's [[total!]]."
  [{:keys [count appended]} position]
  (max 0 (min (long count) (- (long (:count appended)) (long (:count (:seen position)))))))

(defn- trimmed
  "The running totals of the removed entries. An entry's own weight is not stored, so the weight includes `oldest`."
  [{:keys [count bytes appended]} oldest]
  {:count  (- (long (:count appended)) (long count))
   :bytes  (- (long (:bytes appended)) (long bytes))
   :weight (cond
             (= count (:count appended)) 0
             oldest                      (:weight (totals (:value oldest)))
             :else                       (:weight appended))})

(defn backlog!
  "A future of the running totals `:appended` and `:settled`, whose difference counts towards the limit.
  Entries are settled once they are removed or every reader has consumed them."
  ^Answer [log]
  (futures/then (futures/all [(positions! log) (scan! log nil 1) (total! log)])
                (fn [[positions head total]]
                  (let [removed (trimmed total (first (:entries head)))
                        seen    (apply merge-with min (map :seen (vals positions)))]
                    {:appended (:appended total)
                     :settled  (if (and seen (>= (long (:count seen)) (long (:count removed)))) seen removed)}))))
