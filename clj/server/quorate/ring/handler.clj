(ns quorate.ring.handler
  "The ring handler: routes requests to the endpoints, which use `quorate.ring.store`.

  It is asynchronous: a request that waits for the cluster uses no thread, so health and status still respond while a
  missing quorum makes all other requests wait for their timeout."
  (:require [clojure.tools.logging :as log]
            [quorate.impl.futures :refer [then-compose]]
            [quorate.ring.access.admission :as admission]
            [quorate.ring.access.audit :as audit]
            [quorate.ring.formats.values :as values]
            [quorate.ring.http.request :as request]
            [quorate.ring.http.response :as response]
            [quorate.ring.http.router :as router]
            [quorate.ring.http.uploads :as uploads]
            [quorate.ring.limits :as limits]
            [quorate.ring.monitoring.metrics :as metrics]
            [quorate.ring.openapi :as openapi]
            [quorate.ring.routes :as routes]
            [quorate.ring.store.views :as views])
  (:import (java.util.concurrent CompletableFuture Executor)))

(set! *warn-on-reflection* true)

(def body-budget-bytes
  "How many bytes of PUT bodies a server holds at a time, besides small ones."
  (limits/body-budget (.maxMemory (Runtime/getRuntime))))

;; The options of [[handler]] and what one request adds. A record, since each request reads these.
(defrecord ^:private Context [store tokens grant store-now registry executor anybody? command-timeout-ms
                              body-budget body-bytes-max body-ms])

(def ^:private router (router/router (map audit/classified routes/all)))
(def ^:private description (delay (openapi/document)))

(defn- routed
  "`request` with its `:route`, or with what makes its path `::malformed`."
  [request]
  (try (router/match router request)
       (catch Exception thrown (assoc request :route nil, ::malformed thrown))))

(defn- call-handler
  [context {{:keys [handler open query query-names query-lists]} :route, :keys [query-string] :as request}]
  (let [request (case query
                  :listed (assoc request :params (request/parameters query-string query-names nil query-lists))
                  :none   (do (request/no-query query-string) request)
                  :own    request)]
    (if open
      (then-compose (open context request) #(handler % request))
      (handler context request))))

(defn- call-route [context {{:keys [check body reads-body?]} :route, :keys [headers] :as request}]
  (let [context (cond-> context check (check request))]
    (if (and body (not reads-body?))
      (do (uploads/check-headers context headers)
          (uploads/with-body context request #(call-handler context (assoc request :octets %))))
      (call-handler context request))))

(defn- serve
  "A response to an admitted request, or a future of one."
  [{:keys [store operations-only?] :as context} {{:keys [any-node? starting timed?]} :route, :as request}]
  (audit/admitted! context request)
  (cond (and operations-only? (not any-node?))
        (response/sentence 404
                           "This node runs its own state machine, so it has no keys, queues, logs or stored tokens.")

        (and (nil? store) (not= :serve starting))
        (admission/starting context)

        :else
        (let [answer (call-route (if operations-only? context (views/enter context request)) request)]
          (if (instance? CompletableFuture answer)
            (admission/withhold-if-revoked context request (cond->> answer timed? (admission/in-time context)))
            answer))))

(defn- keep-streaming
  "An EventSource never reconnects after an error status, so it gets the reason as an event."
  [{:keys [status sentence] :as answer} {:keys [request-method headers] :as request}]
  (if (and (<= 500 (long status)) (= :get request-method) (values/event-stream? headers)
           (:events? (:route (routed request))))
    (values/events [{:event "unavailable", :data sentence}] (* 1000 (long response/retry-after-seconds)))
    answer))

(defn negotiate
  "`answer` in the form that the client of `request` accepts."
  [answer request]
  (response/as-asked (keep-streaming answer request) (:headers request)))

(defn- answer-later
  "Calls `finish` with the answer: on the thread that completes `future`, or, if `finish` may block, on a thread of
  `executor`."
  [^CompletableFuture future ^Executor executor blocks? finish]
  (let [both (fn [answer thrown] (finish (if thrown (response/failure thrown) answer)))]
    (if blocks?
      (.whenCompleteAsync future both executor)
      (.whenComplete future both))))

(defn- send-answer
  "Writes the response. A client that disconnected is not an error of this server."
  [answer request respond raise]
  (try (respond (negotiate answer request))
       (catch Throwable thrown
         (log/debug "A response could not be sent:" (str thrown))
         (raise thrown))))

(defn- handle
  "Answers one request."
  [{:keys [store-now registry executor] :as options} {:keys [request-method route read-body] :as request} respond raise]
  (let [began   (metrics/began! registry)
        context (assoc options :store (store-now), :notes (atom nil))
        finish  (fn [answer]
                  (metrics/ended! registry request-method (:status answer) began (:data? route))
                  (try (audit/answered! context request answer)
                       (finally (send-answer answer request respond raise))))
        answer  (try (if route
                       (admission/admit context (views/parse request) serve)
                       (response/failure (::malformed request)))
                     (catch Throwable thrown (response/failure thrown)))]
    (if (instance? CompletableFuture answer)
      (answer-later answer executor (nil? read-body) finish)
      (finish answer))))

(defn handler
  "The asynchronous ring handler. Takes a map of

    :store-now           a function without arguments: the store, or nil while it is not open yet
    :tokens              a function: the tokens of clients, `quorate.ring.access/grants`, or `:unknown`. Without it,
                         nobody needs one
    :tokens-known        a function: a CompletableFuture of them
    :tokens-offline      optional: the same for the `:offline` of a route
    :own-tokens          optional: grants that are valid on this server whatever the cluster's tokens are
    :sites               optional: `quorate.ring.access.sites/allowed`. Without it, any `Host` is served
    :waiting-for         optional, a function: why the store is not open yet, or nil
    :anybody?            whether clients on other machines need no token while there are none
    :anonymous-typed     optional: which admitted clients reach typed keys and locks without a token, `:all` or
                         `:loopback`
    :server-name         optional: this server's name in the audit log
    :audit-writes?       optional: whether that has all writes
    :operations-only?    optional: the node has no key-value store
    :members             a function: a CompletableFuture of the content of `/_cluster`
    :report              a function: the content of `/_node` for other servers, EDN
    :polls               optional: a `quorate.ring.http.long-polls/registry`
    :registry            counters of `quorate.ring.monitoring.metrics`
    :trends              a function: the content of `/_trends`, see `quorate.ring.monitoring.trends`
    :command-timeout-ms  how long a request may wait for the store
    :body-bytes-max      largest body of a PUT, in bytes
    :body-ms             how long a client may take to send it
    :executor            with `quorate.ring.http.server`, whose threads must not block, it handles all requests but
                         those for a key; with other adapters, it writes the responses to requests that waited
    :probe-executor      optional: the same for health probes"
  [{:keys [probe-executor] :as options}]
  (let [options (map->Context (assoc options
                                     :body-budget (uploads/budget body-budget-bytes)
                                     :compaction  (atom nil)
                                     :description description
                                     :tokens-fn   (:tokens options)))
        probing (cond-> options probe-executor (assoc :executor probe-executor))]
    (fn [request respond raise]
      (let [{:keys [route query-string read-body] :as request} (routed request)
            options (if (:probe? route) probing options)]
        (if (or (nil? read-body) (and (:quick? route) (not (views/requested? query-string))))
          (handle options request respond raise)
          (.execute ^Executor (:executor options) #(handle options request respond raise)))))))
