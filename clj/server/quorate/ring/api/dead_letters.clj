(ns quorate.ring.api.dead-letters
  "A queue's dead letters, below `/_queues/NAME/dead`."
  (:require [quorate.impl.futures :refer [then then-compose]]
            [quorate.queues :as queues]
            [quorate.ring.access :as access]
            [quorate.ring.api.jobs :as jobs]
            [quorate.ring.api.leases :as leases]
            [quorate.ring.formats.payloads :as payloads]
            [quorate.ring.http.response :as response]
            [quorate.ring.store.names :as names]
            [quorate.spi :as spi]))

(set! *warn-on-reflection* true)

(defn- check-access
  "Rights to a queue cover only its default dead-letter queue. Any other may hold jobs that are not the client's."
  [grant right queue {dead-name :name}]
  (when-not (= [(:name queue) :dead] dead-name)
    (names/check-right grant right :queues dead-name)))

(defn opener
  "Like `open`, but the `:handle` is that queue's dead-letter queue, and the queue itself is the `:source`."
  [open]
  (fn [context request]
    (then-compose (open context request)
                  (fn [{queue :handle, :keys [grant] :as context}]
                    (spi/run-blocking! queue #(let [dead (queues/dead-letters queue)]
                                                (check-access grant (access/right request) queue dead)
                                                (assoc context :source queue, :handle dead)))))))

(defn- letter-json
  "Any value can be put on a dead-letter queue, so `letter` may not be a dead letter."
  [dead letter]
  (if (and (map? letter) (contains? letter :job))
    (let [{:keys [job reason attempts id queue undecodable]} letter]
      {:queue  (jobs/as-text dead queue)
       :reason (jobs/as-text dead reason)
       :job    (merge (jobs/shown-id dead id)
                      {:attempts attempts}
                      (if undecodable {:undecodable undecodable} (payloads/as-json dead job)))})
    (payloads/as-json dead letter)))

(defn listing
  "Lists dead letters."
  [context request]
  (jobs/page letter-json context request))

(defn take!
  "Takes a dead letter."
  [context request]
  (leases/take-as! #(response/json 200 (letter-json %1 %2)) [{:queue (:handle context)}] nil context request))

(defn retry!
  "Uses the dead-letter queue that was authorized, even if the queue has been given another since."
  [{:keys [source handle]} {:keys [params]}]
  (then (queues/retry-dead! source (cond-> {:from handle} (seq params) (assoc :id (jobs/given-id params))))
        #(response/json 200 {:retried %})))

(defn purge!
  "Removes all dead letters."
  [{:keys [source handle]} _]
  (then (queues/purge-dead! source {:from handle}) #(response/json 200 {:purged %})))
