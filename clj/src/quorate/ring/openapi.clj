(ns quorate.ring.openapi
  "All requests of the server as an OpenAPI 3.1 description, `/_openapi.json`. A test holds it against the server."
  (:require [clojure.string :as str]
            [quorate.impl.version :as version]
            [quorate.ring.json :as json])
  (:import (java.nio.charset StandardCharsets)))

(set! *warn-on-reflection* true)

(def ^:private parameters
  "Query parameters: the type, and what they mean."
  {"after"       ["string" "The next field of the previous response"]
   "by"          ["string" "The replacement server"]
   "consistency" ["string" "linearizable, lease or local"]
   "cursor"      ["string" "The next field of the previous response"]
   "delay"       ["integer" "Seconds before the job becomes available"]
   "for"         ["integer" "The visibility timeout in seconds"]
   "force"       ["boolean" "Proceed even if no quorum, or no token, would remain"]
   "id"          ["string" "Idempotency key: nothing is added while a job with this id exists"]
   "limit"       ["integer" "Maximum number of results"]
   "prefix"      ["string" "Key prefix"]
   "to"          ["string" "The partition's servers, comma-separated, leader first"]
   "ttl"         ["integer" "Seconds after which the key is deleted"]
   "upto"        ["string" "The last entry to remove"]
   "values"      ["boolean" "Include values"]
   "wait"        ["integer" "Long-poll timeout in seconds, up to 20"]})

(def ^:private octets "application/octet-stream")
(def ^:private json "application/json")
(def ^:private text "text/plain")

(def ^:private operations
  "Path, method, what it does, query parameters, type of the body, answers with the type of their content."
  [["/{key}" :get "Read a value; its revision is the ETag" ["consistency"] nil
    {200 octets, 304 nil, 404 text, 412 text}]
   ["/{key}" :put "Write a value; If-Match and If-None-Match are conditions" ["ttl"] octets
    {201 text, 412 text, 413 text}]
   ["/{key}" :delete "Delete a key" [] nil {204 nil, 404 text, 412 text}]
   ["/_keys" :get "List keys" ["prefix" "cursor" "limit" "values" "consistency"] nil {200 json}]
   ["/_keys" :post "Write many keys, one JSON object per line: key, value or base64, ttl" [] "application/x-ndjson"
    {200 json, 400 text}]
   ["/_changes" :get "Changes of keys since a revision" ["prefix" "after" "wait"] nil {200 json, 400 text, 503 text}]
   ["/_txn" :post "Run an atomic transaction" [] json {200 json, 400 text}]
   ["/_queues/{name}" :get "Count jobs" [] nil {200 json}]
   ["/_queues/{name}" :post "Enqueue a job" ["delay" "id"] octets {201 text, 503 text}]
   ["/_queues/{name}/take" :post "Take a job" ["wait" "for"] nil {200 octets, 204 nil, 503 text}]
   ["/_queues/{name}/jobs/{job}" :delete "Acknowledge a job" [] nil {204 nil, 410 text}]
   ["/_queues/{name}/jobs/{job}/retry" :post "Release a job for retry" ["delay"] nil {204 nil, 410 text}]
   ["/_queues/{name}/jobs/{job}/dead" :post "Dead-letter a job; the body is the reason" [] text {204 nil, 410 text}]
   ["/_logs/{name}" :get "Read a log" ["after" "limit" "wait"] nil {200 json, 503 text}]
   ["/_logs/{name}" :post "Append an entry" [] octets {201 text}]
   ["/_logs/{name}" :delete "Remove old entries" ["upto"] nil {204 nil}]
   ["/_members/{server}" :delete "Remove a member" ["force"] nil {202 text, 204 nil, 404 text, 409 text}]
   ["/_members/{server}/lead" :post "Make a server the leader" [] nil {204 nil, 404 text}]
   ["/_members/{server}/replace" :post "Remove a member once its replacement has joined" ["by" "force"] nil
    {202 text, 204 nil, 404 text, 409 text}]
   ["/_partitions/{number}/move" :post "Move a partition to these servers, and pin it there" ["to"] nil
    {202 text, 204 nil, 400 text, 404 text, 409 text}]
   ["/_partitions/{number}/unpin" :post "Return a partition to automatic placement" [] nil {204 nil, 404 text}]
   ["/_tokens" :get "List tokens" [] nil {200 json}]
   ["/_tokens" :post "Create a token: name, read and write (arrays of prefixes), admin" [] json {201 json, 409 text}]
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

(defn- schema [content-type]
  {content-type {:schema (if (= json content-type) {} {:type "string"})}})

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
                                               content-type (assoc :content (schema content-type)))]))}
    body (assoc :requestBody {:content (schema body)})))

(def description
  "The description as data."
  {:openapi    "3.1.0"
   :info       {:title "Quorate", :version version/current, :description "See docs/http-api.md."}
   :security   [{} {:token []}]
   :components {:securitySchemes {:token {:type "http", :scheme "bearer"}}}
   :paths      (reduce (fn [paths [path method :as one]] (assoc-in paths [path (name method)] (operation one)))
                       (array-map) operations)})

(defn document
  "The description as JSON, in UTF-8."
  ^bytes []
  (.getBytes (str (str/trim (json/write description)) "\n") StandardCharsets/UTF_8))
