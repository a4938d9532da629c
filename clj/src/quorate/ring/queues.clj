(ns quorate.ring.queues
  "Queues and logs of `quorate.queues` by HTTP, below `/_queues/` and `/_logs/`.

  HTTP clients have no session: they hold jobs under a visibility timeout and track their own position in a log."
  (:require [clojure.string :as str]
            [quorate.impl.queues.job :as job]
            [quorate.impl.queues.leases :as leases]
            [quorate.impl.queues.pages :as pages]
            [quorate.queues :as queues]
            [quorate.ring.futures :refer [otherwise then then-compose]]
            [quorate.ring.long-polls :as long-polls]
            [quorate.ring.request :as request]
            [quorate.ring.response :as response]
            [quorate.ring.routes :as routes]
            [quorate.ring.store :as store]
            [quorate.ring.values :as values])
  (:import (java.util.concurrent CompletableFuture)))

(set! *warn-on-reflection* true)

(def ^:private lease-seconds "The default visibility timeout." 60)
(def ^:private lease-seconds-max 86400)
(def ^:private delay-seconds-max 31536000)
(def ^:private limit-default "Entries per response." 100)
(def ^:private limit-max 1000)

(def ^:private done (response/empty-body 204))

(defn- unless-cut-off
  "`result`, a future. If it is `nothing?`, it fails without a quorum: a server that is cut off hears of nothing."
  [{:keys [store polls]} nothing? result]
  (then-compose result
                #(if (nothing? %)
                   ;; Unlike `store/confirm`, this does not depend on the partitions, which hold no queues or logs.
                   (long-polls/track polls (then (store/fetch store (request/key-bytes "_health") :linearizable)
                                                 (constantly %)))
                   (CompletableFuture/completedFuture %))))

;; --- queues

(defn- put! [queue {:keys [query-string] :as request} octets]
  (let [{:strs [delay id]} (request/parameters query-string ["delay" "id"])
        seconds (request/whole "delay" delay 0 delay-seconds-max 0)]
    (then (queues/put! queue (values/sent request octets) (cond-> {}
                                                         (pos? (long seconds)) (assoc :delay-ms (* 1000 (long seconds)))
                                                         id             (assoc :id id)))
          #(response/text 201 (str %)))))

(defn- handed-over
  "The response for `job`, if any, with a visibility timeout of `seconds`."
  [queue-path seconds job]
  (if job
    (then (leases/lease! job (* 1000 (long seconds)))
          (fn [ticket]
            (-> (values/answer @job)
                (response/header "Location" (str queue-path "/jobs/" ticket))
                (response/header "Attempt" (:attempt job)))))
    (CompletableFuture/completedFuture done)))

(defn- if-still-admitted
  "`(hand-over)`, unless the client lost its access while it waited: then `taken` goes back without losing an attempt."
  [readmit taken hand-over]
  (then-compose (otherwise (readmit (constantly nil)) response/failure)
                (fn [refusal]
                  (if refusal
                    (do (some-> taken job/give-back-unseen!)
                        (CompletableFuture/completedFuture refusal))
                    (hand-over)))))

(defn- abandon [taken]
  (some-> taken job/give-back-unseen!)
  (request/refuse 400 "No job was taken because the client closed the connection; keep it open while waiting."))

(defn- take! [{:keys [polls readmit] :as context} queue queue-path {:keys [query-string when-gone gone?]}]
  (let [{:strs [wait for]} (request/parameters query-string ["wait" "for"])
        wait    (request/whole "wait" wait 0 values/wait-seconds-max 0)
        seconds (request/whole "for" for 1 lease-seconds-max lease-seconds)
        taking  (long-polls/track polls (queues/take! queue {:timeout-ms (max 1 (* 1000 (long wait)))}))]
    ;; A job handed to a disconnected worker would wait out its visibility timeout and lose an attempt.
    (when (and when-gone (pos? (long wait)))
      (when-gone #(.complete taking ::gone)))
    (then-compose (unless-cut-off context nil? taking)
                  (fn [taken]
                    (cond (= ::gone taken)                              (abandon nil)
                          (and taken gone? (pos? (long wait)) (gone?)) (abandon taken)
                          :else (if-still-admitted readmit taken #(handed-over queue-path seconds taken)))))))

(defn- end!
  "Ends a job by its ticket: `how` is nil, \"retry\" or \"dead\"."
  [queue ticket how {:keys [query-string]} octets]
  (let [{:strs [delay]} (request/parameters query-string (if (= "retry" how) ["delay"] []))
        seconds         (when delay (request/whole "delay" delay 0 delay-seconds-max 0))]
    (then (then-compose (leases/job! queue ticket)
                        (fn [job]
                          (case how
                            nil     (queues/done! job)
                            "retry" (queues/retry! job (if seconds {:delay-ms (* 1000 (long seconds))} {}))
                            "dead"  (queues/dead! job (values/text-of octets)))))
          (constantly done))))

;; --- logs

(defn- place-text [place]
  (str/join "-" place))

(defn- place-of [text]
  (let [numbers (when (re-matches #"[0-9]{1,18}-[0-9]{1,18}-[0-9]{1,5}" text)
                  (mapv parse-long (str/split text #"-")))]
    (or numbers
        (request/refuse 400 "Invalid position \"" text "\"; use \"next\" or \"id\" from a response, or \"last\"."))))

(defn- append! [log {:keys [query-string] :as request} octets]
  (request/no-query query-string)
  (then (queues/append! log (values/sent request octets))
        #(response/text 201 (str %))))

(defn- event-data
  "`[kind text]`. An event stream cannot carry a carriage return."
  [value]
  (if (and (bytes? value) (some #{13} value))
    [:base64 (values/base64 value)]
    (first (values/as-json value))))

(defn- events
  "The page as server-sent events."
  [{:keys [entries missed next restored?]}]
  (values/events (concat (when (empty? entries) [{:id (place-text next)}])
                         (when restored? [{:event "restored", :data "true"}])
                         (when (pos? (long missed)) [{:event "missed", :data (str missed)}])
                         (for [{:keys [place value]} entries
                               :let [[kind text] (event-data value)]]
                           (cond-> {:id (place-text place), :data text}
                             (not= :value kind) (assoc :event (name kind)))))))

(defn- listing [{:keys [entries missed next restored?]}]
  (let [shown (fn [{:keys [place value]}] (assoc (values/as-json value) :id (place-text place)))]
    (response/json 200 (cond-> {:entries (mapv shown entries), :missed missed, :next (place-text next)}
                         restored? (assoc :restored true)))))

(defn- read-log [{:keys [polls] :as context} log {:keys [query-string headers]}]
  (let [{:strs [after limit wait]} (request/parameters query-string ["after" "limit" "wait"])
        sse?  (values/event-stream? headers)
        limit (request/whole "limit" limit 1 limit-max limit-default)
        wait  (request/whole "wait" wait 0 values/wait-seconds-max (if sse? values/wait-seconds-max 0))
        after (or (get headers "last-event-id") after)
        place (if (= "last" after)
                (long-polls/track polls (pages/newest! log))
                (CompletableFuture/completedFuture (if (str/blank? after) pages/start (place-of after))))]
    (then (->> (then-compose place (fn [place]
                                     (if (zero? (long wait))
                                       (pages/page! log place limit)
                                       (->> (pages/await-page! log place limit (* 1000 (long wait)))
                                            (long-polls/track polls)))))
               (unless-cut-off context (comp empty? :entries)))
          (if sse? events listing))))

(defn- trim! [log {:keys [query-string]}]
  (let [{:strs [upto]} (request/parameters query-string ["upto"])]
    (when-not upto
      (request/refuse 400 "Specify the last entry to remove with upto=ID."))
    (then (pages/remove! log (place-of upto)) (constantly done))))

;; --- routes

(defn- state [what]
  (response/json 200 @what))

(defn- queue-route [{:keys [store] :as context}
                    [queue-name what ticket how :as segments] method {:keys [uri prefix] :as request}]
  (let [queue! (fn [f] (then-compose (store/queue store queue-name) f))
        ;; As the client wrote it.
        path   (str prefix (str/join "/" (take 3 (str/split uri #"/" -1))))]
    (some-> (condp = [(count segments) what]
              [1 nil]    {:get  {:answer #(then (store/queue store queue-name) state)}
                          :post {:body #(queue! (fn [queue] (put! queue request %)))}}
              [2 "take"] {:post {:answer #(queue! (fn [queue] (take! context queue path request)))}}
              [3 "jobs"] {:delete {:answer #(queue! (fn [queue] (end! queue ticket nil request nil)))}}
              [4 "jobs"] (when (contains? #{"retry" "dead"} how)
                           {:post {:body #(queue! (fn [queue] (end! queue ticket how request %)))}})
              nil)
            (routes/by-method method))))

(defn- log-route [{:keys [store] :as context} [log-name & more] method request]
  (let [log! (fn [f] (then-compose (store/log store log-name) f))]
    (when-not more
      (routes/by-method {:get    {:answer #(log! (fn [log] (read-log context log request)))}
                  :post   {:body #(log! (fn [log] (append! log request %)))}
                  :delete {:answer #(log! (fn [log] (trim! log request)))}}
                 method))))

(defn route
  "What to do with a request: `{:answer f}`, where `(f)` returns a future of the response; `{:body f}`, where f gets the
  body; a vector of the allowed methods; or nil if there is no such path."
  [context {:keys [uri request-method] :as request}]
  (let [[kind & segments] (request/segments uri)]
    ;; An escaped slash is a part of a name, so the kind may be none of these.
    (when-let [route (and (not (str/blank? (first segments))) ({"_queues" queue-route, "_logs" log-route} kind))]
      (route context segments request-method request))))
