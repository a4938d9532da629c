(ns quorate.ring.api.logs
  "Logs, below `/_logs`. HTTP clients track their own position."
  (:require [clojure.string :as str]
            [quorate.queues :as queues]
            [quorate.ring.access :as access]
            [quorate.ring.api.catalog :as catalog]
            [quorate.ring.api.handles :as handles]
            [quorate.ring.futures :refer [done then then-compose]]
            [quorate.ring.long-polls :as long-polls]
            [quorate.ring.names :as names]
            [quorate.ring.payloads :as payloads]
            [quorate.ring.request :as request]
            [quorate.ring.response :as response]
            [quorate.ring.routes :as routes]
            [quorate.ring.store :as store]
            [quorate.ring.values :as values]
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

(defn- append! [request log _ octets]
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

(defn- read-page [{:keys [polls] :as context} {:keys [headers]} log {:strs [after limit wait]}]
  (let [sse?  (values/event-stream? headers)
        limit (handles/page-size limit)
        wait  (long (request/whole "wait" wait 0 values/wait-seconds-max (if sse? values/wait-seconds-max 0)))
        after (or (not-empty (get headers "last-event-id")) after)
        place (if (= "last" after)
                (long-polls/track polls (spi/log-end! log))
                (done (when-not (str/blank? after) (place-of after))))]
    (then (->> (then-compose place #(cond->> (spi/log-page! log % limit (* 1000 wait))
                                      (pos? wait) (long-polls/track polls)))
               (handles/unless-cut-off context (comp empty? :entries)))
          (partial (if sse? events listing) log))))

(defn- delete!
  "A forgotten `upto` must not delete the log."
  [log {:strs [upto all]}]
  (let [all? (request/flag "all" all)]
    (cond (= all? (some? upto))
          (request/refuse 400 "Specify either the last entry to remove with upto=ID, or all=true to delete the log.")

          all?  (handles/found (queues/delete! log) "There is no such log.")
          :else (then (spi/trim-log! log (place-of upto)) (constantly handles/no-content)))))

(defn- readers [log]
  {:readers (vec (for [[reader position] (queues/readers log)]
                   (into (if (string? reader) {:name reader} {:edn (spi/write-edn log reader)}) position)))})

(defn- stats [{:keys [grant]} log]
  (assoc (dissoc @log :readers) :writable (access/may-use? grant :write :logs (:name log))))

(defn- log-routes [context open request [what reader :as segments]]
  (let [action (partial handles/action open request)
        show   (fn [f] {:get (action [] (fn [log _] (handles/read-json log f)))})
        forget (fn [log parameters]
                 (handles/found (queues/forget! log (payloads/path-name reader parameters))
                                "There is no such reader."))]
    (case [(count segments) what]
      [0 nil]       {:get    (action ["after" "limit" "wait"] (partial read-page context request))
                     :post   (handles/upload open request [] (partial append! request))
                     :delete (action ["upto" "all"] delete!)}
      [1 "stats"]   (show #(stats context %))
      [1 "options"] (handles/options context open request #{"keep" "limit"})
      [1 "readers"] (show readers)
      [2 "readers"] {:delete (action ["edn"] forget)}
      nil)))

(defn route
  "The route for a request; see `quorate.ring.api.queues/route`."
  [{:keys [store] :as context} {:keys [uri request-method] :as request}]
  (let [[root log-name & segments] (request/segments uri)]
    (some-> (cond (not= "_logs" root)   nil
                  (nil? log-name)       {:get (catalog/listing context request :logs inspection/summary)}
                  (str/blank? log-name) nil
                  :else                 (let [log-name (names/of-segment context request :logs log-name)]
                                          (log-routes context #(store/log store log-name) request segments)))
            (routes/by-method request-method))))
