(ns quorate.ring.api.queues
  "Routes the requests below `/_queues`."
  (:require [clojure.string :as str]
            [quorate.queues :as queues]
            [quorate.ring.api.catalog :as catalog]
            [quorate.ring.api.dead-letters :as dead-letters]
            [quorate.ring.api.handles :as handles]
            [quorate.ring.api.jobs :as jobs]
            [quorate.ring.api.leases :as leases]
            [quorate.ring.api.schedules :as schedules]
            [quorate.ring.futures :refer [then-compose]]
            [quorate.ring.names :as names]
            [quorate.ring.payloads :as payloads]
            [quorate.ring.request :as request]
            [quorate.ring.routes :as routes]
            [quorate.ring.store :as store]
            [quorate.spi.inspection :as inspection]))

(set! *warn-on-reflection* true)

(defn- delete! [queue _]
  (handles/found (queues/delete! queue) "There is no such queue."))

(defn- stats [context queue _]
  (handles/read-json queue #(catalog/details context :queues inspection/summary (:name %))))

(defn- queue-routes [context open request segments]
  (let [action (partial handles/action open request)]
    (case (vec segments)
      ;; This GET ignores its query, as it did in 0.3.0.
      []             {:get    {:answer (fn [] (then-compose (open) #(handles/read-json % deref)))}
                      :post   (handles/upload open request ["delay" "at" "id" "replace"] (partial jobs/put! request))
                      :delete (action [] delete!)}
      ["stats"]      {:get (action [] (partial stats context))}
      ["options"]    (handles/options context open request #{"attempts" "retry_ms" "limit" "dead" "dead_edn"})
      ["jobs"]       {:get (action ["state" "limit" "cursor"] (partial jobs/page payloads/as-json))}
      ["job"]        {:get (action ["id" "ref"] jobs/one)}
      ["cancel"]     {:post (action ["id" "ref"] jobs/cancel!)}
      ["reschedule"] {:post (action ["id" "ref" "delay" "at"] jobs/reschedule!)}
      ["purge"]      {:post (action [] jobs/purge!)}
      (case (first segments)
        "dead"      (dead-letters/routes context open request (rest segments))
        "schedules" (schedules/routes open request (rest segments))
        (leases/routes context open request payloads/answer segments)))))

(defn route
  "What to do with a request: `{:answer f}`, where `(f)` returns a future of the response; `{:body f}`, where f gets the
  body; a vector of the allowed methods; or nil if there is no such path."
  [{:keys [store] :as context} {:keys [uri request-method] :as request}]
  (let [[root queue-name & segments] (request/segments uri)]
    ;; An escaped slash belongs to its segment, so the root may be something else.
    (some-> (cond (not= "_queues" root)   nil
                  (nil? queue-name)       {:get (catalog/listing context request :queues inspection/summary)}
                  (str/blank? queue-name) nil
                  :else                   (let [queue-name (names/of-segment context request :queues queue-name)]
                                            (queue-routes context #(store/queue store queue-name) request segments)))
            (routes/by-method request-method))))
