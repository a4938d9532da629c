(ns quorate.ring.api.locks
  "Locks, below `/_locks`. HTTP clients have no session, so they hold and await a lock under a TTL."
  (:require [clojure.tools.logging :as log]
            [quorate.impl.futures :refer [done otherwise then then-compose]]
            [quorate.impl.log-queue :as log-queue]
            [quorate.ring.access :as access]
            [quorate.ring.access.admission :as admission]
            [quorate.ring.api.catalog :as catalog]
            [quorate.ring.api.links :as links]
            [quorate.ring.api.tickets :as tickets]
            [quorate.ring.formats.values :as values]
            [quorate.ring.http.long-polls :as long-polls]
            [quorate.ring.http.request :as request]
            [quorate.ring.http.response :as response]
            [quorate.ring.store.keyspaces :as keyspaces]
            [quorate.ring.store.names :as names]
            [quorate.spi :as spi]
            [quorate.spi.inspection :as inspection])
  (:import (java.time Instant)))

(set! *warn-on-reflection* true)

(def ^:private ttl-seconds 15)
(def ^:private ttl-seconds-max 86400)
(def ^:private ^:const text-bytes-max "A name must fit into Location, and every server keeps notes in memory." 512)

(defn check-typed
  "Returns `context` if the client may use locks at all."
  [context request]
  (keyspaces/check-typed context request)
  context)

;; --- holding and waiting

(defn- now-ms ^long []
  (quot (System/nanoTime) 1000000))

(defn- deadline [wait]
  (+ (now-ms) (* 1000 (long (request/whole "wait" wait 0 values/wait-seconds-max 0)))))

(defn- renew-until
  "Renews `lease` until it is held, `deadline-ms` has passed or the client is gone. Returns a future of the lease."
  [{{:keys [kv timeout-ms]} :store, :keys [polls] :as context} {:keys [when-gone] :as request} lease deadline-ms]
  (then-compose
   (spi/renew-lock! kv lease timeout-ms)
   (fn [{:keys [held? ttl-ms] :as lease}]
     (let [left-ms (- (long deadline-ms) (now-ms))]
       (if (or held? (<= left-ms 0))
         (done lease)
         (let [_    (long-polls/begin! request left-ms)
               turn (long-polls/track polls (spi/await-lock! kv lease (min left-ms (quot (long ttl-ms) 3))))]
           (when when-gone
             (when-gone #(.complete turn ::gone)))
           (then-compose turn #(if (= ::gone %)
                                 (request/refuse 400 "The client closed the connection; keep it open while waiting.")
                                 (renew-until context request lease deadline-ms)))))))))

(defn- lease-response
  "A waiter gets no fencing token, so a client that takes 202 for success fails when it looks for one."
  [request {:keys [held? token ahead ttl-ms] :as lease}]
  (let [ticket (tickets/ticket lease)
        ;; A renewal's own path ends in the ticket.
        parent (when (= :post (:request-method request)) (str (re-find #"[^/]*$" (:uri request)) "/"))
        fields (merge {:held held?}
                      (if held? {:token token} {:ahead ahead})
                      {:ttl (quot (long ttl-ms) 1000), :ticket ticket})]
    (cond-> (links/locate (response/json (if held? 200 202) fields) request (str parent ticket))
      held? (response/header "Fencing-Token" token))))

(defn- await-lease [context request lease deadline-ms]
  (then-compose (renew-until context request lease deadline-ms)
                (fn [lease] (admission/readmit context request #(lease-response request lease)))))

(defn- release-lease! [{{:keys [kv timeout-ms]} :store} lease]
  (then (spi/release-lock! kv lease timeout-ms) (constantly (response/empty-body 204))))

(defn- release-if-failed
  "A client that gets no ticket cannot release its lease, which would block others until it expires."
  [context lease {:keys [status] :as answer}]
  (when (<= 400 (long status))
    (otherwise (then-compose (done lease) #(release-lease! context %))
               #(log/debug % "Failed to release an undelivered lock ticket; it expires with its TTL.")))
  answer)

(defn- check-size [what text]
  (when (and text (< text-bytes-max (alength (request/key-bytes text))))
    (request/refuse 400 "A lock's " what " has at most " text-bytes-max " bytes over HTTP; use a shorter one.")))

(defn acquire!
  "Joins a lock's wait queue. A future of the response with the ticket."
  [{{:keys [kv timeout-ms]} :store, :as context}
   {{segment :name} :path-params, {:strs [id ttl wait permits note]} :params, :as request}]
  (check-size "name" segment)
  (check-size "note" note)
  (let [lock-name   (names/of-segment context request :locks segment)
        edn         (if (:keyspace context) segment (pr-str segment))
        deadline-ms (deadline wait)
        opts        {:ttl-ms  (* 1000 (long (request/whole "ttl" ttl 1 ttl-seconds-max ttl-seconds)))
                     :permits (request/whole "permits" permits 1 Integer/MAX_VALUE 1)
                     :note    note
                     :holder  (access/described "HTTP client" (:grant context) request)
                     :id      (when id (or (parse-uuid id) (request/refuse 400 "id must be a random UUID.")))}]
    (then-compose (spi/enqueue-lock! kv lock-name opts timeout-ms)
                  (fn [lease]
                    (-> (then-compose (done (assoc lease :edn edn)) #(await-lease context request % deadline-ms))
                        (otherwise response/failure)
                        ;; With an id, a retry on another server may already have got this ticket.
                        (then #(if id % (release-if-failed context lease %))))))))

(defn- lease-at
  "The ticket determines the lock, so its path needs no `keys` parameter."
  [context {{segment :name, :keys [ticket]} :path-params}]
  (let [lease (tickets/redeem context ticket)]
    (when-not (or (= segment (:name lease)) (= segment (:edn lease)))
      (request/refuse 400 "This ticket belongs to another lock; use the Location that came with it."))
    lease))

(defn renew!
  "Renews a ticket, and waits for the lock."
  [context {{:strs [wait]} :params, :as request}]
  (await-lease context request (lease-at context request) (deadline wait)))

(defn release!
  "Releases a lock, or leaves its wait queue."
  [context request]
  (release-lease! context (lease-at context request)))

(defn evict!
  "Removes another client from a lock. Naming its fencing token keeps a repeated request from evicting the next one."
  [{{:keys [kv timeout-ms]} :store, :keys [grant] :as context} {:keys [path-params params] :as request}]
  (let [lock-name (names/of-segment context request :locks (:name path-params))
        token     (request/whole "fencing_token" (get params "fencing_token") 1 Long/MAX_VALUE nil)]
    (then (spi/evict-from-lock! kv lock-name token timeout-ms)
          (fn [found?]
            (when-not found?
              (request/refuse 404 "The lock has no holder or waiter with this fencing token; list them again."))
            (log-queue/later
             (log/info (str "The holder or waiter of a lock with the fencing token " token " was evicted"
                            (some->> (:name grant) (str " by ")) ".")))
            (response/empty-body 204)))))

;; --- inspection

(def ^:private contenders-max "A longer line is not inspected." 10000)
(def ^:private listed-max "Holders, and waiters, per lock in a listing." 20)

(defn- contender [kv {:keys [note ttl-ms since-ms] :as entry}]
  (cond-> (select-keys entry [:token :server :holder :undecodable])
    since-ms     (assoc :since (str (Instant/ofEpochMilli since-ms)))
    ttl-ms       (assoc :ttl (quot (long ttl-ms) 1000))
    (some? note) (merge (if (string? note) {:note note} {:note-edn (spi/write-edn kv note)}))))

(defn- as-holder
  "A ticket's time is that of its wait until a renewal finds that it holds the lock."
  [{:keys [ttl-ms held?] :as entry}]
  (cond-> entry (and ttl-ms (not held?)) (dissoc :since-ms)))

(defn- line [kv lock-name opts most]
  (let [{:keys [holders waiters capped?]} (inspection/contenders kv lock-name (assoc opts :limit contenders-max))
        shown #(mapv (partial contender kv) (take most %))]
    (cond-> {:holders (shown (map as-holder holders)), :waiters (shown waiters), :waiting (count waiters)}
      capped? (assoc :capped? true, :waiting contenders-max))))

(defn inspect
  "A future of the response with a lock's holders and waiters."
  [{{:keys [kv timeout-ms]} :store, :as context} {:keys [path-params] :as request}]
  (let [lock-name (names/of-segment context request :locks (:name path-params))]
    (spi/run-blocking! kv #(response/json 200 (-> (line kv lock-name {:timeout-ms timeout-ms} contenders-max)
                                                  (dissoc :waiting))))))

(defn- summary [kv _ lock-name]
  (line kv lock-name {:consistency :local} listed-max))

(defn listing
  "A future of the response with the held locks."
  [context request]
  (catalog/listing :locks summary context request))
