(ns quorate.ring.openapi
  "Assembles the OpenAPI 3.1 description, `/_openapi.json`. `make openapi` tests it against the server."
  (:require [clojure.string :as str]
            [quorate.ring.json :as json]
            [quorate.ring.openapi.descriptions :as descriptions]
            [quorate.ring.openapi.parameters :as parameters]
            [quorate.ring.openapi.schemas :as schemas]
            [quorate.ring.openapi.types :as types]
            [quorate.ring.routes :as routes]
            [quorate.ring.store.views :as views]
            [quorate.spi :as spi])
  (:import (java.nio.charset StandardCharsets)))

(set! *warn-on-reflection* true)

(defn- content
  "`kind` is one of those below, a schema's name, or a vector of both. The default media type comes first."
  [kind]
  (let [of (fn [media-type schema] {media-type {:schema schema}})]
    (case kind
      :bytes    (of "application/octet-stream" {:type "string", :format "binary"})
      :text     (of "text/plain" types/string)
      :edn      (of "application/edn" {})
      :events   (of "text/event-stream" types/string)
      :json     (of "application/json" {})
      :lines    (merge (of "application/x-ndjson" (types/named :LoadLine)) (content :bytes))
      :value    (content [:bytes :edn])
      :job      (content [:value :json])
      :sentence (content [:text :Error])
      (if (vector? kind) (into {} (map content) kind) (of "application/json" (types/named kind))))))

(defn- response [[description kind & headers]]
  (cond-> {:description description}
    kind    (assoc :content (content kind))
    headers (assoc :headers (into {} (for [header headers] [header {:$ref (str "#/components/headers/" header)}])))))

(def ^:private errors
  {400 ["An invalid path, parameter, header or body, a watched prefix that spans partitions, or a refused split key"]
   401 ["The token is missing, invalid or revoked" "WWW-Authenticate"]
   403 ["The token lacks the right, or the Host or Origin is rejected"]
   404 ["It does not exist, or this node does not support the request"]
   406 ["JSON cannot express the job. It is leased all the same" "Job-Ticket" "Location"]
   408 ["The upload took longer than HTTP_BODY_MS, or stalled for HTTP_IDLE_MS; the message says which"]
   409 [(str "It conflicts with the current state: a member cannot be removed, a token exists or is the last one, add "
             "found no integer, a while ticket is still waiting, or the change needs force=true")]
   410 ["The job or lock ticket is no longer held, or that history is no longer kept"]
   412 ["A precondition failed"]
   413 ["The body is too large"]
   414 ["The URL exceeds HTTP_HEADER_BYTES"]
   415 ["The body has a Content-Encoding or an ambiguous type, or middleware consumed it"]
   417 ["An Expect other than 100-continue"]
   431 ["The headers exceed HTTP_HEADER_BYTES"]
   500 ["A bug, or data that cannot be decoded"]
   501 ["A Transfer-Encoding other than chunked, or a method in lower case"]
   503 [(str "No quorum within COMMAND_TIMEOUT_MS, overload, a full queue or log, or a server that starts or stops. "
             "A write may still take effect")
        "Retry-After"]
   505 ["A protocol other than HTTP/1"]
   507 ["The write adds data, and the disks or the quota are full. Nothing was written"]})

(defn- responses [{:keys [method returns body right] :or {returns {204 ["Done"]}} :as operation}]
  (into (sorted-map)
        (concat (for [[status returned] returns] [(str status) (response returned)])
                (for [status (concat [400 414 431 500 503 505]
                                     (when-not (= :public right) [401 403 404])
                                     (when body [408 413 415 417 501])
                                     (when (#{:put :post} method) [507])
                                     (:errors operation))]
                  [(str status) {:$ref (str "#/components/responses/" status)}]))))

(defn- operation [{:keys [method path right id summary tag takes views body] :as route}]
  (cond-> {:operationId id
           :summary     summary
           :tags        [tag]
           :parameters  (mapv parameters/all (concat (map #(keyword "path" (second %)) (re-seq #"\{(\w+)\}" path))
                                                     takes (views/parameters views method)))
           :responses   (responses route)}
    ;; No bytes are a valid value, but not valid JSON.
    body                  (assoc :requestBody {:required (not (#{:value :job :bytes :lines} body))
                                               :content  (content body)})
    (= :public right)     (assoc :security [])
    (= :admin right)      (assoc :description "Requires an admin token.")
    (descriptions/all id) (update :description #(str (some-> % (str " ")) (descriptions/all id)))))

(def documented
  "The routes as the documentation shows them."
  (for [route routes/all :when (:id route)]
    (-> (update route :path str/replace "{*" "{")
        (update :body #(when (not= :ignored %) %)))))

(def description
  "The description as data."
  {:openapi    "3.1.0"
   :info       {:title "Quorate", :version spi/version
                :description (str "Any member accepts any request. HEAD works wherever GET does, and JSON results "
                                  "are available as EDN with Accept: application/edn. See docs/http-api.md.")}
   ;; Relative, so that it holds under a proxy's path prefix.
   :servers    [{:url "."}]
   :security   [{:token []} {}]
   :paths      (reduce (fn [paths {:keys [path method] :as route}]
                         (assoc-in paths [path (name method)] (operation route)))
                       (sorted-map) documented)
   :components {:securitySchemes {:token {:type "http", :scheme "bearer"
                                          :description "Required as soon as the cluster has a token."}}
                :schemas         (schemas/all)
                :headers         (parameters/response-headers)
                :responses       (into (sorted-map) (for [[status [text & headers]] errors]
                                                      [(str status) (response (list* text :sentence headers))]))}})

(defn document
  "The description as JSON, in UTF-8."
  ^bytes []
  (.getBytes (str (json/write description) "\n") StandardCharsets/UTF_8))
