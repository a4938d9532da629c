(ns quorate.ring.api.compaction
  "`/_compact`. A compaction can outlast any proxy's timeout, so clients start it and then poll."
  (:require [clojure.tools.logging :as log]
            [quorate.impl.futures :refer [otherwise then]]
            [quorate.impl.log-queue :as log-queue]
            [quorate.ring.http.response :as response]
            [quorate.ring.store :as store]
            [quorate.spi :as spi]))

(set! *warn-on-reflection* true)

(def ^:private timeout-ms "The engine's maximum, a day." 86400000)

(defn- ensure-running!
  "`compaction` is an atom of the state of this handler's latest run."
  [{:keys [store compaction]}]
  (locking compaction
    (when-not (:running @compaction)
      (let [run (spi/compact! (:kv store) timeout-ms)]
        (reset! compaction {:running true})
        (otherwise (then run #(reset! compaction %))
                   (fn [thrown]
                     (let [message (ex-message thrown)]
                       (log-queue/later
                        (log/warn "The compaction failed:" message))
                       (reset! compaction {:error message}))))))))

(defn- report [{:keys [store compaction]} status]
  (let [state @compaction
        usage (:storage (store/status store))]
    (response/json status (merge {:running false, :storage (:engine usage)}
                                 (select-keys usage [:keys :data-bytes :disk-bytes])
                                 (when (:running state) (spi/progress (:kv store)))
                                 state))))

(defn start!
  "Starts a compaction unless one is running."
  [context _]
  (ensure-running! context)
  (report context 202))

(defn latest
  "The response with the state of the latest compaction."
  [context _]
  (report context 200))

(defn progress
  "The response to `/_progress`: how far this server's compaction, or snapshot for a backup, has come."
  [{:keys [store]} _]
  (response/json 200 (or (spi/progress (:kv store)) {})))
