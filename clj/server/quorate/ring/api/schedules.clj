(ns quorate.ring.api.schedules
  "Recurring jobs, below `/_queues/NAME/schedules`."
  (:require [quorate.impl.futures :refer [otherwise then]]
            [quorate.queues :as queues]
            [quorate.ring.api.handles :as handles]
            [quorate.ring.api.jobs :as jobs]
            [quorate.ring.formats.payloads :as payloads]
            [quorate.ring.formats.times :as times]
            [quorate.ring.http.request :as request]
            [quorate.ring.http.response :as response]
            [quorate.spi :as spi]))

(set! *warn-on-reflection* true)

(def ^:private every-seconds-max "Ten years." 315360000)

(defn- recurrence [{:strs [every start cron zone]}]
  (cond (and every (not (or cron zone)))
        (cond-> {:every-ms (* 1000 (long (request/whole "every" every 1 every-seconds-max nil)))}
          start (assoc :start-at (times/instant "start" start)))

        (and cron (not (or every start)))
        (cond-> {:cron cron} zone (assoc :zone zone))

        :else (request/refuse 400 "Specify either every, with an optional start, or cron, with an optional zone.")))

(defn- shown [queue {:keys [id value undecodable next every-ms start-at cron zone skip-if-unfinished?]}]
  (merge (jobs/shown-id queue id)
         {:next (some-> next str)}
         (if cron {:cron cron, :zone (str zone)} {:every-ms every-ms})
         (when start-at {:start (str start-at)})
         (when skip-if-unfinished? {:skip-if-unfinished true})
         (if undecodable {:undecodable undecodable} (payloads/as-json queue value))))

(defn listing
  "Lists a queue's recurring jobs."
  [{queue :handle} {{:strs [limit cursor]} :params}]
  (let [opts (cond-> {:limit (handles/page-size limit)} cursor (assoc :after (payloads/read-edn "cursor" cursor)))]
    (handles/read-json queue (fn [_]
                               (let [{:keys [schedules more?]} (spi/schedule-page queue opts)]
                                 (cond-> {:schedules (mapv #(shown queue %) schedules)}
                                   more? (assoc :next (spi/write-edn queue (:id (peek schedules))))))))))

(defn- schedule-id [{:keys [path-params params]}]
  (payloads/path-name (:schedule path-params) params))

(defn schedule!
  "Creates or replaces a recurring job."
  [{queue :handle} {:keys [params octets] :as request}]
  (then (queues/schedule! queue (schedule-id request) (payloads/sent request octets)
                          (assoc (recurrence params) :skip-if-unfinished?
                                 (request/flag "skip_if_unfinished" (params "skip_if_unfinished"))))
        #(response/json 200 {:next (str %)})))

(def ^:private no-such-schedule "There is no such schedule.")

(defn run-now!
  "Enqueues a recurring job without changing its next tick."
  [{queue :handle} request]
  (-> (queues/run-schedule! queue (schedule-id request))
      (then #(if %
               (response/json 201 (jobs/shown-id queue %))
               (response/sentence 409 (str "The schedule has skip_if_unfinished, and its previous job is still in the "
                                           "queue; wait for that job, or cancel it."))))
      (otherwise #(if (contains? (ex-data %) :schedule) (response/sentence 404 no-such-schedule) (throw %)))))

(defn unschedule!
  "Deletes a recurring job."
  [{queue :handle} request]
  (handles/found (queues/unschedule! queue (schedule-id request)) no-such-schedule))
