(ns quorate.ring.openapi
  "All requests of the server as an OpenAPI 3.1 description, `/_openapi.json`. A test holds it against the server."
  (:require [clojure.string :as str]
            [quorate.impl.version :as version]
            [quorate.ring.json :as json])
  (:import (java.nio.charset StandardCharsets)))

(set! *warn-on-reflection* true)

(def ^:private parameters
  "Query parameters: the type, and what they mean."
  {"after"       ["string" "Where the last answer ended: its next"]
   "by"          ["string" "The server that takes the place"]
   "consistency" ["string" "linearizable, lease or local"]
   "cursor"      ["string" "The next of the last answer"]
   "delay"       ["integer" "Seconds before anybody gets the job"]
   "for"         ["integer" "Seconds for which the client has the job"]
   "force"       ["boolean" "Also when no majority, or no token, is left"]
   "id"          ["string" "Nothing is put while a job with this id is there"]
   "limit"       ["integer" "At most so many"]
   "prefix"      ["string" "Only keys that begin with this"]
   "to"          ["string" "The servers of the partition between commas, its leader first"]
   "ttl"         ["integer" "Seconds after which the key is deleted"]
   "upto"        ["string" "The last entry that is removed"]
   "values"      ["boolean" "With their values"]
   "wait"        ["integer" "Seconds to wait for news, up to 20"]})

(def ^:private octets "application/octet-stream")
(def ^:private json "application/json")
(def ^:private text "text/plain")

(def ^:private operations
  "Path, method, what it does, query parameters, type of the body, answers with the type of their content."
  [["/{key}" :get "Read a value; its revision is the ETag" ["consistency"] nil {200 octets, 304 nil, 404 text, 412 text}]
   ["/{key}" :put "Write a value; If-Match and If-None-Match are conditions" ["ttl"] octets {201 text, 412 text, 413 text}]
   ["/{key}" :delete "Delete a key" [] nil {204 nil, 404 text, 412 text}]
   ["/_keys" :get "List keys" ["prefix" "cursor" "limit" "values" "consistency"] nil {200 json}]
   ["/_keys" :post "Write many keys, one JSON object a line: key, value or base64, ttl" [] "application/x-ndjson" {200 json, 400 text}]
   ["/_changes" :get "Changes of keys since a revision" ["prefix" "after" "wait"] nil {200 json, 400 text, 503 text}]
   ["/_txn" :post "Write several keys, or none of them" [] json {200 json, 400 text}]
   ["/_queues/{name}" :get "How many jobs there are" [] nil {200 json}]
   ["/_queues/{name}" :post "Put a job" ["delay" "id"] octets {201 text, 503 text}]
   ["/_queues/{name}/take" :post "Take a job" ["wait" "for"] nil {200 octets, 204 nil, 503 text}]
   ["/_queues/{name}/jobs/{job}" :delete "The job is done" [] nil {204 nil, 410 text}]
   ["/_queues/{name}/jobs/{job}/retry" :post "Give the job back" ["delay"] nil {204 nil, 410 text}]
   ["/_queues/{name}/jobs/{job}/dead" :post "Give the job up, for this reason" [] text {204 nil, 410 text}]
   ["/_logs/{name}" :get "Read a log" ["after" "limit" "wait"] nil {200 json, 503 text}]
   ["/_logs/{name}" :post "Append an entry" [] octets {201 text}]
   ["/_logs/{name}" :delete "Remove old entries" ["upto"] nil {204 nil}]
   ["/_members/{server}" :delete "Take a server out of the cluster" ["force"] nil {202 text, 204 nil, 404 text, 409 text}]
   ["/_members/{server}/lead" :post "Make a server the leader" [] nil {204 nil, 404 text}]
   ["/_members/{server}/replace" :post "Take a server out once another has joined" ["by" "force"] nil {202 text, 204 nil, 404 text, 409 text}]
   ["/_partitions/{number}/move" :post "Move a partition to these servers, and pin it there" ["to"] nil {202 text, 204 nil, 400 text, 404 text, 409 text}]
   ["/_partitions/{number}/unpin" :post "Let the cluster place a partition again" [] nil {204 nil, 404 text}]
   ["/_tokens" :get "The tokens of clients" [] nil {200 json}]
   ["/_tokens" :post "Make a token: name, read and write (arrays of prefixes), admin" [] json {201 json, 409 text}]
   ["/_tokens/{name}" :delete "Remove a token" ["force"] nil {204 nil, 404 text, 409 text}]
   ["/_backup" :get "The state of the cluster as a file" [] nil {200 octets}]
   ["/_cluster" :get "All servers with their status, and the partitions" [] nil {200 json}]
   ["/_explain" :get "What happened on this server lately, in words" [] nil {200 json}]
   ["/_trends" :get "Rates and latencies of this server in the last ten minutes" [] nil {200 json}]
   ["/_health" :get "Whether this server can read and write" [] nil {200 text, 503 text}]
   ["/_alive" :get "Whether this server runs" [] nil {200 text}]
   ["/_node" :get "What this server tells the others" [] nil {200 "application/edn"}]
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
                               [(str status) (cond-> {:description (cond (= 202 status) "It goes on", (< (long status) 400) "Done", :else "A sentence says why not")}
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
