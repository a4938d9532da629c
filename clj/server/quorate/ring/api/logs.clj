(ns quorate.ring.api.logs
  "Logs, below `/_logs`. HTTP clients track their own position."
  (:require [clojure.string :as str]
            [quorate.impl.futures :refer [done then then-compose]]
            [quorate.queues :as queues]
            [quorate.ring.access :as access]
            [quorate.ring.api.handles :as handles]
            [quorate.ring.formats.payloads :as payloads]
            [quorate.ring.formats.values :as values]
            [quorate.ring.http.long-polls :as long-polls]
            [quorate.ring.http.request :as request]
            [quorate.ring.http.response :as response]
            [quorate.ring.store :as store]
            [quorate.spi :as spi]
            [quorate.spi.inspection :as inspection]))

(set! *warn-on-reflection* true)

(defn- place-text [place]
  (str/join "-" place))

(defn- place-of [text]
  (let [numbers (when (re-matches #"[0-9]{1,18}-[0-9]{1,18}-[0-9]{1,5}" text)
                  (mapv parse-long (str/split text #"-")))]
    (or numbers
        (request/refuse 400 "Invalid position \"" text "\"; use \"next\" or \"id\" from a response, or \"last\"."))))

(defn open
  "A future of `context` with the `:handle` of the log that it names."
  [{:keys [store name] :as context} _]
  (then (store/log store name) #(assoc context :handle %)))

(defn append!
  "Appends the body."
  [{log :handle} {:keys [octets] :as request}]
  (then (queues/append! log (payloads/sent request octets))
        #(response/text 201 (str %))))

(defn- payload [log {:keys [value undecodable]}]
  (if undecodable {:undecodable undecodable} (payloads/as-json log value)))

(defn- event-data
  "`[kind text]`. An event stream cannot carry a carriage return."
  [log {:keys [value] :as entry}]
  (if (and (bytes? value) (some #{13} value))
    [:base64 (values/base64 value)]
    (first (payload log entry))))

(defn- events
  "The page as server-sent events."
  [log {:keys [entries missed next restored?]}]
  (values/events (concat (when (empty? entries) [{:id (place-text next)}])
                         (when restored? [{:event "restored", :data "true"}])
                         (when (pos? (long missed)) [{:event "missed", :data (str missed)}])
                         (for [{:keys [place] :as entry} entries
                               :let [[kind text] (event-data log entry)]]
                           (cond-> {:id (place-text place), :data text}
                             (not= :value kind) (assoc :event (name kind)))))))

(defn- listing [log {:keys [entries missed next restored?]}]
  (let [shown (fn [{:keys [place] :as entry}] (assoc (payload log entry) :id (place-text place)))]
    (response/json 200 (cond-> {:entries (mapv shown entries), :missed missed, :next (place-text next)}
                         restored? (assoc :restored true)))))

(defn read-page
  "Reads entries, and may wait for the first."
  [{log :handle, :keys [polls] :as context} {{:strs [after limit wait]} :params, :keys [headers] :as request}]
  (let [sse?  (values/event-stream? headers)
        limit (handles/page-size limit)
        wait  (long (request/whole "wait" wait 0 values/wait-seconds-max (if sse? values/wait-seconds-max 0)))
        after (or (not-empty (get headers "last-event-id")) after)
        _     (long-polls/begin! request wait)
        place (if (= "last" after)
                (long-polls/track polls (spi/log-end! log))
                (done (when-not (str/blank? after) (place-of after))))]
    (then (->> (then-compose place #(cond->> (spi/log-page! log % limit (* 1000 wait))
                                      (pos? wait) (long-polls/track polls)))
               (handles/unless-cut-off context (comp empty? :entries)))
          (partial (if sse? events listing) log))))

(defn delete!
  "Trims or deletes the log. A forgotten `upto` must not delete it."
  [{log :handle} {{:strs [upto all]} :params}]
  (let [all? (request/flag "all" all)]
    (cond (= all? (some? upto))
          (request/refuse 400 "Specify either the last entry to remove with upto=ID, or all=true to delete the log.")

          all?  (handles/found (queues/delete! log) "There is no such log.")
          :else (then (spi/trim-log! log (place-of upto)) (constantly handles/no-content)))))

(defn- reader-json [log [reader position]]
  (into (if (string? reader) {:name reader} {:edn (spi/write-edn log reader)}) position))

(defn readers
  "Lists the durable readers."
  [{log :handle} _]
  (handles/read-json log (fn [_] {:readers (mapv #(reader-json log %) (queues/readers log))})))

(defn forget!
  "Deletes a durable reader."
  [{log :handle} {:keys [path-params params]}]
  (handles/found (queues/forget! log (payloads/path-name (:reader path-params) params)) "There is no such reader."))

(defn stats
  "Counts the entries."
  [{log :handle, :keys [grant store]} _]
  (handles/read-json log #(merge (dissoc @% :readers)
                                 (select-keys (inspection/summary (:kv store) :logs (:name %)) [:missing?])
                                 {:writable (access/may-use? grant :write :logs (:name %))})))

(defn configure!
  "Changes the stored options."
  [context request]
  (handles/configure! context request #{"keep" "limit"}))
