(ns quorate.ring.api.backups
  "`/_backup`: serves a backup, and records it once the client confirms that it has arrived. Having sent the last byte
  proves nothing, because a small backup fits into the socket's buffer."
  (:require [quorate.impl.futures :refer [then]]
            [quorate.ring.http.request :as request]
            [quorate.ring.http.response :as response]
            [quorate.ring.store :as store]
            [quorate.spi :as spi]))

(set! *warn-on-reflection* true)

(defn download
  "A future of the response with the state of the cluster as a file; see `quorate.backup`."
  [{:keys [store]} _]
  (then (store/backup store)
        (fn [{:keys [index cluster-id time-ms disputed?] :as opened}]
          (let [{:keys [stream bytes]} (spi/backup-content opened)]
            (-> (response/stream 200 "application/octet-stream" stream bytes)
                (response/header "Content-Disposition" (str "attachment; filename=\"quorate-" index ".backup\""))
                (response/header "Backup-Id" (str cluster-id "-" time-ms))
                (cond-> disputed? (response/header "Backup-Disputed" "true")))))))

(defn record!
  "A future of the response to the confirmation of a download."
  [{:keys [store]} {:keys [params]}]
  (let [node                (:kv store)
        [_ cluster-id time] (re-matches #"([0-9a-f]{8})-([0-9]{1,15})" (get params "id" ""))]
    (when-not time
      (request/refuse 400 "id must be the Backup-Id header of the download."))
    (when-not (= cluster-id (:cluster-id (spi/status node)))
      (request/refuse 409 "That backup is of another cluster, or from before a restore; take a new one."))
    (then (spi/record-backup! node (parse-long time)) (constantly (response/empty-body 204)))))
