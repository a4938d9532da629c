(ns quorate.ring.handler
  "The ring handler: routes requests to any `quorate.ring.store/Store`.

  It is asynchronous: a request that waits for the cluster uses no thread, so health and status still respond while a missing
  quorum makes all other requests wait for their timeout."
  (:require [clojure.string :as str]
            [clojure.tools.logging :as log]
            [quorate.ring.access :as access]
            [quorate.ring.api.compaction :as compaction]
            [quorate.ring.api.keys :as keys]
            [quorate.ring.api.locks :as locks]
            [quorate.ring.api.logs :as logs]
            [quorate.ring.api.members :as members]
            [quorate.ring.api.pages :as pages]
            [quorate.ring.api.partitions :as partitions]
            [quorate.ring.api.prefix-deletes :as prefix-deletes]
            [quorate.ring.api.queues :as queues]
            [quorate.ring.api.tokens :as tokens]
            [quorate.ring.api.transactions :as transactions]
            [quorate.ring.api.writes :as writes]
            [quorate.ring.conditions :as conditions]
            [quorate.ring.futures :refer [done fail-after otherwise then then-compose]]
            [quorate.ring.hints :as hints]
            [quorate.ring.keyspaces :as keyspaces]
            [quorate.ring.limits :as limits]
            [quorate.ring.long-polls :as long-polls]
            [quorate.ring.metrics :as metrics]
            [quorate.ring.request :as request]
            [quorate.ring.response :as response]
            [quorate.ring.store :as store]
            [quorate.ring.times :as times]
            [quorate.ring.values :as values]
            [quorate.ring.views :as views])
  (:import (java.io Closeable)
           (java.util.concurrent CompletableFuture Executor Semaphore TimeoutException)
           (java.util.concurrent.atomic AtomicBoolean)
           (java.util.function BiConsumer Function)))

(set! *warn-on-reflection* true)

(def body-budget-bytes
  "How many bytes of PUT bodies a server holds at a time, besides small ones."
  (limits/body-budget (.maxMemory (Runtime/getRuntime))))

(def ^:private grace-ms
  "The store should answer within the command timeout; a request fails if there is still no answer this much later."
  500)

;; The options of [[handler]] and what one request adds. A record, since each request reads these.
(defrecord ^:private Context [store tokens grant store-now registry executor anybody? command-timeout-ms body-budget body-bytes-max body-ms])

(defn- within
  "`answer`, a response or a future of one, as a future that fails if the store does not answer in time."
  ^CompletableFuture [{:keys [command-timeout-ms]} answer]
  (if (instance? CompletableFuture answer)
    (fail-after (.copy ^CompletableFuture answer) (+ (long command-timeout-ms) (long grace-ms)))
    (done answer)))

;; --- access

(defn- as-future ^CompletableFuture [answer]
  (if (instance? CompletableFuture answer) answer (done answer)))

(defn- starting [{:keys [waiting-for]}]
  (response/unavailable (str "This server is starting." (some->> (when waiting-for (waiting-for)) (str " ")))))

(defn- tokens-now [{:keys [store tokens-fn]}]
  (when tokens-fn
    (if store (tokens-fn) :unknown)))

(defn- queues? [k]
  (or (= "_queues" k) (str/starts-with? k "_queues/")))

(defn- logs? [k]
  (or (= "_logs" k) (str/starts-with? k "_logs/")))

(defn- access-unchecked
  "Unlike other timeouts, this one cannot have written anything."
  [thrown]
  (throw (if (instance? TimeoutException thrown)
           (ex-info "This server cannot check access in time, so the request has no effect; try again, or use another server."
                    {:error :raft/unavailable})
           thrown)))

(defn- tokens-later ^CompletableFuture [{:keys [tokens-known tokens-offline polls] :as context} k request]
  (if-let [purpose (when tokens-offline (access/offline-purpose k request))]
    (tokens-offline purpose)
    (cond->> (otherwise (within context (tokens-known)) access-unchecked)
      ;; Without a quorum, this is where long polls wait.
      (or (= "_changes" k) (queues? k) (logs? k) (locks/mine? k)) (long-polls/track polls))))

(defn- admit
  "`(proceed context k request)` with the client's grant in the context, or a refusal; perhaps as a future."
  [{:keys [store tokens executor] :as context} k request proceed]
  (let [{:keys [grant refusal wait?]} (access/entered context k request)]
    (cond refusal      refusal
          (not wait?)  (proceed (cond-> context
                                  grant               (assoc :grant grant)
                                  (= :unknown tokens) (assoc :tokens (:own-tokens context)))
                                k request)
          (nil? store) (starting context)
          :else        (.thenComposeAsync (tokens-later context k request)
                                          (reify Function
                                            (apply [_ tokens]
                                              (as-future (admit (assoc context :tokens tokens) k request proceed))))
                                          ^Executor executor))))

(defn- readmit
  "A future of `(proceed)`, or of a refusal if the client lost its access while the request waited."
  [context {:keys [uri] :as request} proceed]
  (let [tokens (tokens-now context)]
    (as-future (if (identical? tokens (:tokens context))
                 (proceed)
                 (admit (assoc context :tokens tokens) (request/path-key uri) request (fn [_ _ _] (proceed)))))))

(defn- release
  "A future of `answer` if the client may still see it."
  [context request {:keys [body] :as answer}]
  (if (instance? Closeable body)
    (then (otherwise (readmit context request (constantly answer)) response/failure)
          (fn [sent]
            (when-not (identical? answer sent)
              (.close ^Closeable body))
            sent))
    (readmit context request (constantly answer))))

;; --- keys

(defn- value-response [context condition {:keys [value revision]}]
  (-> (case (conditions/failed condition revision)
        :match      (response/sentence 412 (conditions/sentence condition :match))
        :none-match (response/empty-body 304)
        nil         (keyspaces/value-response context value))
      (response/header "Cache-Control" "no-cache")
      (response/header "X-Content-Type-Options" "nosniff")
      (response/header "ETag" (conditions/etag revision))))

(defn- get-key [{:keys [store] :as context} k {:keys [headers query-string] :as request}]
  (let [consistency (request/consistency query-string)
        condition   (conditions/of-headers headers)]
    (then-compose (store/fetch store (keyspaces/checked-key context :read k) consistency)
                  ;; A missing key is 404 whatever the conditions are (RFC 9110, 13.2.1).
                  #(if % (done (value-response context condition %)) (hints/no-such-key context request k)))))

(defn- written
  "The response to a write, by its outcome; `(well revision)` if it took effect, and nil if there was no key to delete."
  [^CompletableFuture outcome condition well]
  (then outcome (fn [{:keys [revision failed]}]
                  (cond revision (well revision)
                        failed   (response/sentence 412 (conditions/sentence condition failed))))))

(def ^:private created (response/text 201 "created"))

(defn- created-at [revision]
  (response/header created "ETag" (conditions/etag revision)))

(defn- put-value [{:keys [store] :as context} k condition life value]
  (within context (written (writes/write! store [:put k value life] condition) condition created-at)))

(defn- room
  "One request's share of the budget for bodies, which grows with the bytes received, not with the announced length. Functions:
  `:taken?` takes n more bytes if there is room, `:give-back` returns all, `:refused?` is true if there was no room."
  [^Semaphore budget]
  (let [mine    (atom 0) ; nil once given back: a read may still be running when the request times out
        refused (AtomicBoolean.)]
    {:taken?    (fn [n]
                  (locking mine
                    (if (and @mine (.tryAcquire budget (int n)))
                      (do (swap! mine + n) true)
                      (do (.set refused true) false))))
     :refused?  #(.get refused)
     :give-back #(locking mine (.release budget (int (first (reset-vals! mine nil)))))}))

(defn- with-read-body
  "Reads the body and gives it to `use`, which returns a future of an answer. Its bytes count against the budget until the request is done."
  [{:keys [body-budget body-bytes-max body-ms] :as context} request use]
  (let [{:keys [taken? refused? give-back]} (room body-budget)
        answer (fn [octets]
                 (if (refused?)
                   (done (response/unavailable "This server is receiving too many large values at once; try again."))
                   (readmit context request #(use octets))))]
    (-> (try (request/body request body-bytes-max body-ms taken?)
             (catch Throwable thrown (CompletableFuture/failedFuture thrown)))
        (then-compose answer)
        (.whenComplete (reify BiConsumer (accept [_ _ _] (give-back)))))))

(defn- with-body
  "Gives the body to `use`, which returns a future of an answer. Small ones need no budget, since the number of connections is limited."
  [{:keys [executor] :as context} {:keys [small-body keyspace] :as request} use]
  ;; Encoding a typed value may block, which the thread that has read the body must not.
  (let [use (if keyspace
              #(.thenComposeAsync (done %) (reify Function (apply [_ octets] (use octets))) ^Executor executor)
              use)]
    (if small-body
      (use small-body)
      (with-read-body context request use))))

(defn- put-key
  "Checks everything that does not need the body before asking the client to send it (RFC 9110, 10.1.1)."
  [{:keys [store body-bytes-max] :as context} k {:keys [headers query-string] :as request}]
  (request/no-part headers)
  (request/no-encoding headers)
  (request/check-length headers body-bytes-max)
  (keyspaces/check-content-type context headers)
  (let [k         (keyspaces/checked-key context :write k)
        condition (conditions/of-headers headers)
        life      (times/query-expiry query-string)
        put       (fn [] (with-body context request
                           #(put-value context k condition life (keyspaces/sent-value context request %))))]
    ;; In other adapters reading blocks, which the thread that completes the check must not do.
    (if (and condition (:read-body request) (request/expects-continue? headers))
      (then-compose (within context (store/fetch store k :linearizable))
                    (fn [{:keys [revision]}]
                      (if-let [failed (conditions/failed condition revision)]
                        (done (response/sentence 412 (conditions/sentence condition failed)))
                        (put))))
      (put))))

(defn- delete-key [{:keys [store] :as context} k {:keys [headers query-string] :as request}]
  (request/no-query query-string)
  (-> (writes/write! store [:delete (keyspaces/checked-key context :write k)] (conditions/of-headers headers))
      (written (conditions/of-headers headers) (constantly (response/empty-body 204)))
      (then-compose #(if % (done %) (hints/no-such-key context request k)))))

;; --- routing

(defn- in-time
  "The answer, limited by [[within]] if it is a future."
  [context answer]
  (if (instance? CompletableFuture answer) (within context answer) answer))

(defn- serve-page [context {:keys [page store? slow?]} {:keys [request-method] :as request}]
  (cond (not (contains? #{:get :head} request-method)) (response/not-allowed ["GET" "HEAD"])
        (and store? (nil? (:store context)))           (starting context)
        slow?                                          (page context request)
        :else                                          (in-time context (page context request))))

(defn- serve-service
  "A request of queues, logs, members, partitions or transactions. Those may wait, so the time limit for the store does not apply."
  [service {:keys [store body-bytes-max] :as context} {:keys [headers] :as request}]
  (let [{:keys [answer body] :as found} (when store (service context request))]
    (cond (nil? store)    (starting context)
          (nil? found)    (response/sentence 404 "There is no such path.")
          (vector? found) (response/not-allowed found)
          answer          (answer)
          :else           (do (request/no-encoding headers)
                              (request/check-length headers body-bytes-max)
                              (with-body context request body)))))

(defn load-late
  "Does nothing. Kept because release 0.3.0 exported it."
  {:deprecated "0.4.0"}
  [])

(defn- serve-list
  "Keys or their changes; the latter may be waited for. `others` are the methods of that path besides."
  [{:keys [store] :as context} listing others {:keys [request-method] :as request}]
  (cond (not (contains? #{:get :head} request-method)) (response/not-allowed (into ["GET" "HEAD"] others))
        (nil? store)                                   (starting context)
        :else                                          (listing context request)))

(defn- serve-key [context k {:keys [request-method] :as request}]
  (let [verb (case request-method
               (:get :head) get-key
               :put         put-key
               :delete      delete-key
               nil)]
    (cond (nil? verb)             (response/not-allowed ["GET" "HEAD" "PUT" "DELETE"])
          (str/starts-with? k "_") (response/sentence 400 "Keys that start with _ are reserved.")
          (= "" k)                (response/sentence 400 "The path has no key; write it like /mykey.")
          (nil? (:store context)) (starting context)
          ;; A PUT first waits for the client, which has its own time limits.
          (= put-key verb)        (put-key context k request)
          :else                   (in-time context (verb context k request)))))

(defn- own?
  "Whether the decoded path `k` can be none of a client's keys."
  [^String k]
  (or (str/starts-with? k "_") (= "" k) (= "metrics" k)))

(defn- serve
  "A response, or a future of one, for the decoded path `k`."
  [context k request]
  (cond (not (own? k))                  (serve-key context k request)
        (pages/page k request)          (serve-page context (pages/page k request) request)
        (members/mine? k)               (serve-service members/route context request)
        (partitions/mine? k)            (serve-service partitions/route context request)
        (queues? k)                     (serve-service queues/route
                                                       (assoc context :readmit #(readmit context request %)) request)
        (locks/mine? k)                 (serve-service locks/route
                                                       (assoc context :readmit #(readmit context request %)) request)
        (logs? k)                       (serve-service logs/route context request)
        (str/starts-with? k "_ttl/")    (serve-list context keys/ttl [] request)
        (tokens/mine? k)                (serve-service tokens/route context request)
        (transactions/mine? k request)  (serve-service transactions/route context request)
        (prefix-deletes/mine? k request) (serve-service prefix-deletes/route context request)
        (= "_keys" k)                   (serve-list context keys/listing ["POST" "DELETE"] request)
        (= "_compact" k)                (serve-service compaction/route context request)
        (= "_changes" k)                (serve-list context keys/changes [] request)
        :else                           (serve-key context k request)))

(defn- serve-operations
  "[[serve]] for a node without a key-value store."
  [context k request]
  (if (or (pages/page k request) (members/mine? k))
    (serve context k request)
    (response/sentence 404 "This node runs its own state machine, so it has no keys, queues, logs or stored tokens.")))

(defn- serve-admitted [context k request]
  (let [answer (if (:operations-only? context)
                 (serve-operations context k request)
                 (serve (views/enter context k request) k request))]
    (if (and (instance? CompletableFuture answer) (access/reveals-data? k request))
      (then-compose answer #(release context request %))
      answer)))

(defn- route
  "A response, or a future of one, unless the client may not do that."
  [context {:keys [uri] :as request}]
  (request/check-path uri)
  (let [k (request/path-key uri)]
    (admit (assoc context :tokens (tokens-now context)) k (views/parse k request) serve-admitted)))

(defn- keep-streaming
  "An EventSource never reconnects after an error status, so it gets the reason as an event."
  [{:keys [status sentence] :as answer} {:keys [request-method uri headers]}]
  (if (and (<= 500 (long status)) (= :get request-method) (values/event-stream? headers)
           (or (= "/_changes" uri) (str/starts-with? uri "/_logs/")))
    (values/events [{:event "unavailable", :data sentence}] (* 1000 (long response/retry-after-seconds)))
    answer))

(defn negotiate
  "`answer` in the form that the client of `request` accepts."
  [answer request]
  (response/as-asked (keep-streaming answer request) (:headers request)))

(defn- quick?
  "Whether a request is for a key, so that it may be handled on a thread that must not block."
  [^String uri]
  (not (or (str/starts-with? uri "/_") (.regionMatches uri true 0 "/%5f" 0 4) (= "/" uri) (= "/metrics" uri))))

(defn- data?
  "Whether a request reads or writes keys, and does not wait for news."
  [^String uri]
  (or (quick? uri) (contains? #{"/_txn" "/_keys"} uri)))

(defn- answer-later
  "Calls `finish` with the answer: on the thread that completes `future`, or, if `finish` may block, on a thread of `executor`."
  [^CompletableFuture future ^Executor executor blocks? finish]
  (let [both (reify BiConsumer
               (accept [_ answer thrown]
                 (finish (if thrown (response/failure thrown) answer))))]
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
  [{:keys [store-now registry executor] :as options} {:keys [request-method uri read-body] :as request} respond raise]
  (let [began   (metrics/began! registry)
        context (assoc options :store (store-now))
        finish  (fn [answer]
                  (metrics/ended! registry request-method (:status answer) began (data? uri))
                  (send-answer answer request respond raise))
        answer  (try (route context request)
                     (catch Throwable thrown (response/failure thrown)))]
    (if (instance? CompletableFuture answer)
      (answer-later answer executor (nil? read-body) finish)
      (finish answer))))

(defn handler
  "The asynchronous ring handler. Takes a map of

    :store-now           a function without arguments: the store, or nil while it is not open yet
    :tokens              a function: the tokens of clients, `quorate.ring.access/grants`, or `:unknown`. Without it, nobody needs one
    :tokens-known        a function: a CompletableFuture of them
    :tokens-offline      optional: the same for an argument from `quorate.ring.access/offline-purpose`
    :own-tokens          optional: grants that are valid on this server whatever the cluster's tokens are
    :sites               optional: `quorate.ring.sites/allowed`. Without it, any `Host` is served
    :waiting-for         optional, a function: why the store is not open yet, or nil
    :anybody?            whether clients on other machines need no token while there are none
    :anonymous-typed     optional: which admitted clients reach typed keys and locks without a token, `:all` or `:loopback`
    :operations-only?    optional: the node has no key-value store
    :members             a function: a CompletableFuture of the content of `/_cluster`
    :report              a function: the content of `/_node` for other servers, EDN
    :polls               optional: a `quorate.ring.long-polls/registry`
    :registry            counters of `quorate.ring.metrics`
    :trends              a function: the content of `/_trends`, see `quorate.ring.trends`
    :command-timeout-ms  how long a request may wait for the store
    :body-bytes-max      largest body of a PUT, in bytes
    :body-ms             how long a client may take to send it
    :executor            with `quorate.ring.server`, whose threads must not block, it handles all requests but those for a key; with other
                         adapters, it writes the responses to requests that waited"
  [{:keys [^Executor executor] :as options}]
  (let [options (map->Context (assoc options
                                     :body-budget (Semaphore. (int body-budget-bytes))
                                     :compaction  (atom nil)
                                     :tokens-fn   (:tokens options)))]
    (fn [{:keys [uri query-string read-body] :as request} respond raise]
      (if (or (nil? read-body) (and (quick? uri) (not (views/requested? query-string))))
        (handle options request respond raise)
        (.execute executor #(handle options request respond raise))))))
