(ns quorate.ring.api.handles
  "What the routes of queues and logs share. Each request opens its own handle, which is the context's `:handle`."
  (:require [quorate.impl.futures :refer [done then then-compose]]
            [quorate.queues :as queues]
            [quorate.ring.access :as access]
            [quorate.ring.formats.values :as values]
            [quorate.ring.http.long-polls :as long-polls]
            [quorate.ring.http.request :as request]
            [quorate.ring.http.response :as response]
            [quorate.ring.json :as json]
            [quorate.ring.store :as store]
            [quorate.spi :as spi]))

(set! *warn-on-reflection* true)

(def no-content "The response to a change that has no result." (response/empty-body 204))

(defn found
  "A future of 204 if the future `existed` yields true, and otherwise of 404 with `sentence`."
  [existed sentence]
  (then existed #(if % no-content (response/sentence 404 sentence))))

(defn page-size
  "The value of a `limit` parameter."
  [limit]
  (request/whole "limit" limit 1 1000 100))

(defn read-json
  "A future of the response with `(f handle)`, which may block."
  [handle f]
  (spi/run-blocking! handle #(response/json 200 (f handle))))

(defn unless-cut-off
  "`result`, a future. If it is `nothing?`, it fails without a quorum: a server that is cut off hears of nothing."
  [{:keys [store polls]} nothing? result]
  (then-compose result
                #(if (nothing? %)
                   ;; Unlike `store/confirm`, this does not depend on the partitions, which hold no queues or logs.
                   (long-polls/track polls (then (store/fetch store (request/key-bytes "_health") :linearizable)
                                                 (constantly %)))
                   (done %))))

;; --- options

(defn- checked [field x expected valid?]
  (if (or (nil? x) (valid? x))
    x
    (request/refuse 400 field " must be " expected ", or null for the default, not " (json/shown x) ".")))

(defn- amount [field n]
  (checked field n "a positive integer" pos-int?))

(defn- amounts [field measures given]
  (when (some? given)
    (into {} (for [[measure n] (json/only measures given), :when (some? n)]
               [(keyword measure) (amount (str field "." measure) n)]))))

(defn- dead-queue
  "Dead-lettering writes to that queue on the client's behalf."
  [grant queue-name]
  (when (some? queue-name)
    (when-not (and (string? queue-name) (re-find #"\S" queue-name))
      (request/refuse 400 "dead must be a queue's name, or null for the default, not " (json/shown queue-name) "."))
    (access/check grant :produce [:queues queue-name])
    queue-name))

(defn- option [grant [field value]]
  (case field
    "attempts"     [:attempts (amount field value)]
    "default_attempts" [:default-attempts? (checked field value "true or false" boolean?)]
    "retry_ms"     [:retry-ms (amount field value)]
    "retry_max_ms" [:retry-max-ms (amount field value)]
    "retry_jitter" [:retry-jitter (checked field value "a number from 0 to 1" #(and (number? %) (<= 0 (double %) 1)))]
    "concurrency"  [:concurrency (checked field value "an integer from 1 to 1000" #(and (int? %) (<= 1 (long %) 1000)))]
    "paused"       [:paused? (checked field value "true or false" boolean?)]
    "dead"         [:dead (dead-queue grant value)]
    "limit"        [:limit (amounts field #{"count" "bytes" "heft"} value)]
    "keep"         [:keep (amounts field #{"ms" "count" "bytes"} value)]))

(defn- shown-options [handle]
  (let [{:keys [dead] :as options} (queues/options handle)]
    ;; Clients send this response back, which must not turn the name :failed into "failed".
    (cond (or (nil? dead) (string? dead)) options
          (= [(:name handle) :dead] dead) (dissoc options :dead)
          :else                           (assoc (dissoc options :dead) :dead-edn (spi/write-edn handle dead)))))

(defn options
  "A future of the response with the stored options."
  [{:keys [handle]} _]
  (read-json handle shown-options))

(defn configure!
  "Changes the stored options. Clients may set the JSON `fields`."
  [{:keys [grant handle]} {:keys [octets]} fields]
  (let [given (dissoc (json/read-object (values/body-text octets) fields) "dead_edn")]
    (then (queues/configure! handle (into {} (map #(option grant %)) given)) (constantly no-content))))
