(ns quorate.ring.api.unconfigured-logs
  "The part of `/_cluster` about logs without stored options. They date from 0.3.0, and are never trimmed."
  (:require [clojure.tools.logging :as log]
            [quorate.impl.futures :refer [done fail-after otherwise]]
            [quorate.impl.log-queue :as log-queue]
            [quorate.ring.access :as access]
            [quorate.spi :as spi]
            [quorate.spi.inspection :as inspection]))

(set! *warn-on-reflection* true)

(def ^:private names-max "How many of them are named." 20)
(def ^:private wait-ms "How long the status waits for the local replica." 2000)

(defn- describe [kv grant]
  (when-let [names (not-empty (inspection/unconfigured-logs kv))]
    {:unconfigured-logs
     {:count (count names)
      :logs  (into [] (comp (filter #(access/may-use? grant :monitor :logs %))
                            (take names-max)
                            (map #(cond-> {:edn (spi/write-edn kv %)} (string? %) (assoc :name %))))
                   names)}}))

(defn report
  "A future of their number and of the names that the client may monitor, or of nil if there are none. It never fails:
  the rest of the status matters most when the store is unreadable."
  [{{:keys [kv]} :store, :keys [grant operations-only?]}]
  (if (and kv (not operations-only?))
    (-> (spi/run-blocking! kv #(describe kv grant))
        (fail-after wait-ms)
        (otherwise #(log-queue/later
                     (log/warn (str "The status omits any logs that are never trimmed: " %)))))
    (done nil)))
