(ns quorate.ring.api.locks
  "Locks, below `/_locks`. HTTP clients have no session, so they hold and await a lock under a TTL."
  (:require [clojure.string :as str]
            [clojure.tools.logging :as log]
            [quorate.ring.api.catalog :as catalog]
            [quorate.ring.api.links :as links]
            [quorate.ring.api.tickets :as tickets]
            [quorate.ring.futures :refer [done otherwise then then-compose]]
            [quorate.ring.keyspaces :as keyspaces]
            [quorate.ring.long-polls :as long-polls]
            [quorate.ring.names :as names]
            [quorate.ring.request :as request]
            [quorate.ring.response :as response]
            [quorate.ring.routes :as routes]
            [quorate.ring.values :as values]
            [quorate.spi :as spi]
            [quorate.spi.inspection :as inspection])
  (:import (java.time Instant)))

(set! *warn-on-reflection* true)

(def ^:private ttl-seconds 15)
(def ^:private ttl-seconds-max 86400)
(def ^:private ^:const text-bytes-max "A name must fit into Location, and every server keeps notes in memory." 512)

(defn mine?
  "Whether the decoded path `k` is one of these."
  [k]
  (or (= "_locks" k) (str/starts-with? k "_locks/")))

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
         (let [turn (long-polls/track polls (spi/await-lock! kv lease (min left-ms (quot (long ttl-ms) 3))))]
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

(defn- renew! [{:keys [readmit] :as context} request lease deadline-ms]
  (then-compose (renew-until context request lease deadline-ms)
                (fn [lease] (readmit #(lease-response request lease)))))

(defn- release! [{{:keys [kv timeout-ms]} :store} lease]
  (then (spi/release-lock! kv lease timeout-ms) (constantly (response/empty-body 204))))

(defn- release-if-failed
  "A client that gets no ticket cannot release its lease, which would block others until it expires."
  [context lease {:keys [status] :as answer}]
  (when (<= 400 (long status))
    (otherwise (then-compose (done lease) #(release! context %))
               #(log/debug % "Failed to release an undelivered lock ticket; it expires with its TTL.")))
  answer)

(defn- check-size [what text]
  (when (and text (< text-bytes-max (alength (request/key-bytes text))))
    (request/refuse 400 "A lock's " what " has at most " text-bytes-max " bytes over HTTP; use a shorter one.")))

(defn- acquire! [{{:keys [kv timeout-ms]} :store, :as context} request segment {:strs [id ttl wait permits note]}]
  (check-size "name" segment)
  (check-size "note" note)
  (let [lock-name   (names/of-segment context request :locks segment)
        edn         (if (:keyspace context) segment (pr-str segment))
        deadline-ms (deadline wait)
        opts        {:ttl-ms  (* 1000 (long (request/whole "ttl" ttl 1 ttl-seconds-max ttl-seconds)))
                     :permits (request/whole "permits" permits 1 Integer/MAX_VALUE 1)
                     :note    note
                     :id      (when id (or (parse-uuid id) (request/refuse 400 "id must be a random UUID.")))}]
    (then-compose (spi/enqueue-lock! kv lock-name opts timeout-ms)
                  (fn [lease]
                    (-> (then-compose (done (assoc lease :edn edn)) #(renew! context request % deadline-ms))
                        (otherwise response/failure)
                        ;; With an id, a retry on another server may already have got this ticket.
                        (then #(if id % (release-if-failed context lease %))))))))

(defn- lease-at
  "The ticket determines the lock, so its path needs no `keys` parameter."
  [context segment ticket]
  (let [lease (tickets/redeem context ticket)]
    (when-not (or (= segment (:name lease)) (= segment (:edn lease)))
      (request/refuse 400 "This ticket belongs to another lock; use the Location that came with it."))
    lease))

;; --- inspection

(def ^:private contenders-max "A longer line is not inspected." 10000)
(def ^:private listed-max "Holders, and waiters, per lock in a listing." 20)

(defn- contender [kv {:keys [note ttl-ms since-ms] :as entry}]
  (cond-> (select-keys entry [:token :server :undecodable])
    since-ms     (assoc :since (str (Instant/ofEpochMilli since-ms)))
    ttl-ms       (assoc :ttl (quot (long ttl-ms) 1000))
    (some? note) (merge (if (string? note) {:note note} {:note-edn (spi/write-edn kv note)}))))

(defn- line [kv lock-name opts most]
  (let [{:keys [holders waiters capped?]} (inspection/contenders kv lock-name (assoc opts :limit contenders-max))
        shown #(mapv (partial contender kv) (take most %))]
    (cond-> {:holders (shown holders), :waiters (shown waiters), :waiting (count waiters)}
      capped? (assoc :capped? true, :waiting contenders-max))))

(defn- inspect [{{:keys [kv timeout-ms]} :store} lock-name]
  (spi/run-blocking! kv #(response/json 200 (-> (line kv lock-name {:timeout-ms timeout-ms} contenders-max)
                                                (dissoc :waiting)))))

(defn- summary [kv _ lock-name]
  (line kv lock-name {:consistency :local} listed-max))

(defn route
  "The route for a request; see `quorate.ring.api.queues/route`."
  [context {:keys [uri request-method query-string] :as request}]
  (keyspaces/check-typed context request)
  (let [[root segment ticket & more] (request/segments uri)
        action (fn [known f] {:answer #(f (request/parameters query-string known))})
        lease  #(lease-at context segment ticket)]
    (some-> (cond (or (not= "_locks" root) more) nil
                  (nil? segment)                 {:get (catalog/listing context request :locks summary)}
                  (str/blank? segment)           nil

                  (nil? ticket)
                  {:get  (action [] (fn [_] (inspect context (names/of-segment context request :locks segment))))
                   :post (action ["id" "ttl" "wait" "permits" "note"] #(acquire! context request segment %))}

                  :else
                  {:put    (action ["wait"] #(renew! context request (lease) (deadline (% "wait"))))
                   :delete (action [] (fn [_] (release! context (lease))))})
            (routes/by-method request-method))))
