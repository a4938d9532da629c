(ns quorate.ring.api.dead-letters
  "A queue's dead letters, below `/_queues/NAME/dead`."
  (:require [quorate.queues :as queues]
            [quorate.ring.access :as access]
            [quorate.ring.api.handles :as handles]
            [quorate.ring.api.jobs :as jobs]
            [quorate.ring.api.leases :as leases]
            [quorate.ring.futures :refer [then then-compose]]
            [quorate.ring.names :as names]
            [quorate.ring.payloads :as payloads]
            [quorate.ring.response :as response]
            [quorate.spi :as spi]))

(set! *warn-on-reflection* true)

(defn- check-access
  "Rights to a queue cover only its default dead-letter queue. Any other may hold jobs that are not the client's."
  [grant right queue {dead-name :name}]
  (when-not (= [(:name queue) :dead] dead-name)
    (names/check-right grant right :queues dead-name)))

(defn- open-both
  "A future of `[queue dead-letter-queue]`."
  [{:keys [grant]} open request]
  (then-compose (open) (fn [queue]
                         (spi/run-blocking! queue #(let [dead (queues/dead-letters queue)]
                                                     (check-access grant (access/right request) queue dead)
                                                     [queue dead])))))

(defn- letter-json
  "Any value can be put on a dead-letter queue, so `letter` may not be a dead letter."
  [dead letter]
  (if (and (map? letter) (contains? letter :job))
    (let [{:keys [job reason attempts id queue undecodable]} letter
          text #(if (or (nil? %) (string? %)) % (spi/write-edn dead %))]
      {:queue  (text queue)
       :reason (text reason)
       :job    (merge (jobs/shown-id dead id)
                      {:attempts attempts}
                      (if undecodable {:undecodable undecodable} (payloads/as-json dead job)))})
    (payloads/as-json dead letter)))

(defn- retry!
  "Uses the dead-letter queue that was authorized, even if the queue has been given another since."
  [[queue dead] parameters]
  (then (queues/retry-dead! queue (cond-> {:from dead} (seq parameters) (assoc :id (jobs/given-id parameters))))
        #(response/json 200 {:retried %})))

(defn- purge! [[queue dead] _]
  (then (queues/purge-dead! queue {:from dead}) #(response/json 200 {:purged %})))

(defn- management-routes [context open request segments]
  (let [both #(open-both context open request)
        dead #(then (both) second)]
    (case (vec segments)
      []         {:get (handles/action dead request ["state" "limit" "cursor"] (partial jobs/page letter-json))}
      ["retry"]  {:post (handles/action both request ["ref"] retry!)}
      ["purge"]  {:post (handles/action both request [] purge!)}
      ["cancel"] {:post (handles/action dead request ["id" "ref"] jobs/cancel!)}
      nil)))

(defn routes
  "The routes, by method, for the path `segments` below the `/dead` of the queue from `(open)`; or nil."
  [context open request segments]
  (let [dead #(then (open-both context open request) second)]
    ;; Letters that fail in turn cannot be taken again: deleting the queue would not reach a third level.
    (if (= "dead" (first segments))
      (management-routes context dead request (rest segments))
      (or (management-routes context open request segments)
          (leases/routes context dead request #(response/json 200 (letter-json %1 %2)) segments)))))
