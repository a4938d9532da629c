(ns quorate.ring.openapi
  "All requests of the server as an OpenAPI 3.1 description, `/_openapi.json`. A test holds it against the server."
  (:require [clojure.string :as str]
            [quorate.ring.json :as json]
            [quorate.spi :as spi])
  (:import (java.nio.charset StandardCharsets)))

(set! *warn-on-reflection* true)

(def ^:private parameters
  "Query parameters: the type, and what they mean."
  {"after"       ["string" "The next field of the previous response"]
   "all"         ["boolean" "Delete the log with its readers and options"]
   "at"          ["string" "When the job is due, in RFC 3339 format"]
   "by"          ["string" "The replacement server"]
   "consistency" ["string" "linearizable, lease or local"]
   "cron"        ["string" "A five-field cron expression"]
   "cursor"      ["string" "The next field of the previous response"]
   "delay"       ["integer" "Seconds before the job becomes available"]
   "edn"         ["boolean" "The name in the path is the edn or ref field from a listing"]
   "every"       ["integer" "Seconds between ticks"]
   "expires_at"  ["string" "When the key is deleted, in RFC 3339 format"]
   "for"         ["integer" "The visibility timeout in seconds"]
   "force"       ["boolean" "Proceed even if no quorum, or no token, would remain"]
   "id"          ["string" "Makes the request idempotent: a job id, or a random UUID for a lock"]
   "keep_ttl"    ["boolean" "An existing key keeps its expiry; ttl and expires_at apply only to a new key"]
   "keys"        ["string" "raw (default), text for the JVM's string keys, or edn for keys and names in EDN"]
   "limit"       ["integer" "Maximum number of results"]
   "note"        ["string" "A text shown when the lock is inspected"]
   "permits"     ["integer" "How many may hold the lock at once; all callers must agree"]
   "prefix"      ["string" "Key prefix"]
   "ref"         ["string" "A generated job id, or the ref field of a listed job"]
   "replace"     ["boolean" "Replace the waiting job with this id"]
   "start"       ["string" "The first tick of every, in RFC 3339 format"]
   "state"       ["string" "ready, delayed or held"]
   "to"          ["string" "The partition's servers, comma-separated, leader first"]
   "ttl"         ["integer" "Seconds after which the key or lock ticket expires"]
   "upto"        ["string" "The last entry to remove"]
   "values"      ["boolean" "Include values"]
   "wait"        ["integer" "Long-poll timeout in seconds, up to 20"]
   "while"       ["string" "A lock ticket; the write fails with 410 unless it holds its lock"]
   "zone"        ["string" "The time zone of cron; UTC by default"]})

(def ^:private octets "application/octet-stream")
(def ^:private json "application/json")
(def ^:private text "text/plain")

(def ^:private operations
  "Path, method, what it does, query parameters, type of the body, answers with the type of their content."
  [["/{key}" :get "Read a value; its revision is the ETag" ["consistency"] nil
    {200 octets, 304 nil, 404 text, 412 text}]
   ["/{key}" :put "Write a value; If-Match and If-None-Match are conditions" ["ttl" "expires_at" "keep_ttl"] octets
    {201 text, 400 text, 412 text, 413 text, 415 text}]
   ["/{key}" :delete "Delete a key" [] nil {204 nil, 404 text, 412 text}]
   ["/_ttl/{key}" :get "Read a key's expiry" [] nil {200 json, 404 text}]
   ["/_keys" :get "List keys" ["prefix" "cursor" "limit" "values" "consistency"] nil {200 json}]
   ["/_keys" :post "Write many keys, one JSON object per line: key; value, base64 or edn; ttl" []
    "application/x-ndjson" {200 json, 400 text}]
   ["/_changes" :get "Changes of keys since a revision" ["prefix" "after" "wait"] nil {200 json, 400 text, 503 text}]
   ["/_txn" :post "Run an atomic transaction" [] json {200 json, 400 text, 409 text}]
   ["/_locks" :get "List the held locks that the token may use" [] nil {200 json}]
   ["/_locks/{name}" :get "List a lock's holders and waiters" [] nil {200 json}]
   ["/_locks/{name}" :post "Acquire a lock (200) or join its wait queue (202)"
    ["id" "ttl" "wait" "permits" "note"] nil
    {200 json, 202 json, 400 text, 503 text}]
   ["/_locks/{name}/{ticket}" :put "Renew a ticket and wait for the lock" ["wait"] nil
    {200 json, 202 json, 410 text, 503 text}]
   ["/_locks/{name}/{ticket}" :delete "Release a lock or leave its wait queue" [] nil {204 nil, 410 text}]
   ["/_queues" :get "List the queues that the token may read" [] nil {200 json}]
   ["/_queues/{name}" :get "Count jobs" [] nil {200 json}]
   ["/_queues/{name}" :post "Enqueue a job" ["delay" "id" "at" "replace"] octets {201 text, 503 text}]
   ["/_queues/{name}" :delete "Delete a queue" [] nil {204 nil, 404 text}]
   ["/_queues/{name}/options" :get "Read a queue's options" [] nil {200 json}]
   ["/_queues/{name}/options" :patch "Change options: attempts, retry_ms, limit, dead" [] json {204 nil, 400 text}]
   ["/_queues/{name}/jobs" :get "List jobs" ["state" "limit" "cursor"] nil {200 json}]
   ["/_queues/{name}/job" :get "Read a job" ["id" "ref"] nil {200 json, 400 text, 404 text}]
   ["/_queues/{name}/cancel" :post "Cancel a job" ["id" "ref"] nil {204 nil, 404 text}]
   ["/_queues/{name}/reschedule" :post "Change when a job is due" ["id" "ref" "delay" "at"] nil {204 nil, 404 text}]
   ["/_queues/{name}/purge" :post "Remove all ready and delayed jobs" [] nil {200 json}]
   ["/_queues/{name}/take" :post "Take a job" ["wait" "for"] nil {200 octets, 204 nil, 503 text}]
   ["/_queues/{name}/jobs/{job}" :delete "Acknowledge a job" [] nil {204 nil, 410 text}]
   ["/_queues/{name}/jobs/{job}/retry" :post "Requeue a job after a failed attempt" ["delay"] nil {204 nil, 410 text}]
   ["/_queues/{name}/jobs/{job}/release" :post "Requeue a job without counting the attempt" [] nil {204 nil, 410 text}]
   ["/_queues/{name}/jobs/{job}/dead" :post "Dead-letter a job; the body is the reason" [] text {204 nil, 410 text}]
   ["/_queues/{name}/dead" :get "List dead letters" ["state" "limit" "cursor"] nil {200 json}]
   ["/_queues/{name}/dead/retry" :post "Requeue the job of one dead letter, or of all" ["ref"] nil {200 json}]
   ["/_queues/{name}/dead/cancel" :post "Remove a dead letter" ["id" "ref"] nil {204 nil, 404 text}]
   ["/_queues/{name}/dead/purge" :post "Remove this queue's dead letters" [] nil {200 json}]
   ["/_queues/{name}/dead/take" :post "Take a dead letter" ["wait" "for"] nil {200 json, 204 nil, 503 text}]
   ["/_queues/{name}/dead/jobs/{job}" :delete "Acknowledge a dead letter" [] nil {204 nil, 410 text}]
   ["/_queues/{name}/dead/jobs/{job}/retry" :post "Put a dead letter back for later" ["delay"] nil {204 nil, 410 text}]
   ["/_queues/{name}/dead/jobs/{job}/release" :post "Put a dead letter back" [] nil {204 nil, 410 text}]
   ["/_queues/{name}/dead/jobs/{job}/dead" :post "Move a dead letter to dead/dead" [] text {204 nil, 410 text}]
   ["/_queues/{name}/schedules" :get "List recurring jobs" ["limit" "cursor"] nil {200 json}]
   ["/_queues/{name}/schedules/{schedule}" :put "Create or replace a recurring job"
    ["every" "start" "cron" "zone" "edn"] octets {200 json, 400 text}]
   ["/_queues/{name}/schedules/{schedule}" :delete "Delete a recurring job" ["edn"] nil {204 nil, 404 text}]
   ["/_logs" :get "List the logs that the token may read" [] nil {200 json}]
   ["/_logs/{name}" :get "Read a log" ["after" "limit" "wait"] nil {200 json, 503 text}]
   ["/_logs/{name}" :post "Append an entry" [] octets {201 text, 503 text}]
   ["/_logs/{name}" :delete "Remove old entries, or the whole log" ["upto" "all"] nil {204 nil, 404 text}]
   ["/_logs/{name}/stats" :get "Count entries" [] nil {200 json}]
   ["/_logs/{name}/options" :get "Read a log's options" [] nil {200 json}]
   ["/_logs/{name}/options" :patch "Change options: keep, limit" [] json {204 nil, 400 text}]
   ["/_logs/{name}/readers" :get "List durable readers" [] nil {200 json}]
   ["/_logs/{name}/readers/{reader}" :delete "Delete a durable reader" ["edn"] nil {204 nil, 404 text}]
   ["/_members/{server}" :delete "Remove a member" ["force"] nil {202 text, 204 nil, 404 text, 409 text}]
   ["/_members/{server}/lead" :post "Make a server the leader" [] nil {204 nil, 404 text}]
   ["/_members/{server}/replace" :post "Remove a member once its replacement has joined" ["by" "force"] nil
    {202 text, 204 nil, 404 text, 409 text}]
   ["/_partitions/{number}/move" :post "Move a partition to these servers, and pin it there" ["to"] nil
    {202 text, 204 nil, 400 text, 404 text, 409 text}]
   ["/_partitions/{number}/unpin" :post "Return a partition to automatic placement" [] nil {204 nil, 404 text}]
   ["/_tokens" :get "List tokens" [] nil {200 json}]
   ["/_tokens" :post
    "Create a token: name, admin, and the arrays read, write, read_edn, write_edn, data, locks, queues, logs, groups"
    [] json {201 json, 409 text}]
   ["/_tokens/{name}" :delete "Revoke a token" ["force"] nil {204 nil, 404 text, 409 text}]
   ["/_backup" :get "Download a backup" [] nil {200 octets}]
   ["/_cluster" :get "All servers with their status, and the partitions" [] nil {200 json}]
   ["/_explain" :get "Recent events on this server" [] nil {200 json}]
   ["/_trends" :get "Rates and latencies of this server in the last ten minutes" [] nil {200 json}]
   ["/_health" :get "Whether this server can read and write" [] nil {200 text, 503 text}]
   ["/_alive" :get "Liveness check" [] nil {200 text}]
   ["/_node" :get "This server's status, for other members" [] nil {200 "application/edn"}]
   ["/_openapi.json" :get "This description" [] nil {200 json}]
   ["/metrics" :get "Metrics for Prometheus" [] nil {200 text}]])

(defn- with-views
  "Adds the parameters of `quorate.ring.views` to an operation."
  [[path method :as operation]]
  (let [keyed? (re-find #"\{key\}|^/_(keys|changes|txn)" path)]
    (cond-> operation
      (or keyed? (re-find #"^/_(queues|logs|locks)" path)) (update 3 conj "keys")
      (and keyed? (not= :get method))                      (-> (update 3 conj "while")
                                                               (update 5 assoc 409 text, 410 text)))))

(defn- schema [path content-type]
  (cond-> {content-type {:schema (if (= json content-type) {} {:type "string"})}}
    (and (= octets content-type) (not= "/_backup" path)) (assoc "application/edn" {:schema {:type "string"}})))

(defn- path-parameters [path]
  (for [[_ parameter] (re-seq #"\{([a-z]+)\}" path)]
    {:name parameter, :in "path", :required true, :schema {:type "string"}}))

(defn- operation [[path _ does query body answers]]
  (cond-> {:summary    does
           :parameters (into (vec (path-parameters path))
                             (for [parameter query :let [[type meaning] (parameters parameter)]]
                               {:name parameter, :in "query", :description meaning, :schema {:type type}}))
           :responses  (into (sorted-map)
                             (for [[status content-type] answers]
                               [(str status) (cond-> {:description (cond (= 202 status) "In progress"
                                                                         (< (long status) 400) "Done", :else "Error")}
                                               content-type (assoc :content (schema path content-type)))]))}
    body (assoc :requestBody {:content (schema path body)})))

(def description
  "The description as data."
  {:openapi    "3.1.0"
   :info       {:title "Quorate", :version spi/version, :description "See docs/http-api.md."}
   :security   [{} {:token []}]
   :components {:securitySchemes {:token {:type "http", :scheme "bearer"}}}
   :paths      (reduce (fn [paths [path method :as one]] (assoc-in paths [path (name method)] (operation one)))
                       (array-map) (map with-views operations))})

(defn document
  "The description as JSON, in UTF-8."
  ^bytes []
  (.getBytes (str (str/trim (json/write description)) "\n") StandardCharsets/UTF_8))
