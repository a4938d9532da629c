(ns quorate.ring.api.pages
  "Health, status and metrics."
  (:require [quorate.common.text :as text]
            [quorate.impl.futures :refer [done fail-after handle otherwise then then-compose]]
            [quorate.ring.access :as access]
            [quorate.ring.access.redaction :as redaction]
            [quorate.ring.access.sites :as sites]
            [quorate.ring.api.unconfigured-logs :as unconfigured-logs]
            [quorate.ring.http.request :as request]
            [quorate.ring.http.response :as response]
            [quorate.ring.kv-store :as kv-store]
            [quorate.ring.monitoring.metrics :as metrics]
            [quorate.ring.monitoring.queue-metrics :as queue-metrics]
            [quorate.ring.store :as store]
            [quorate.spi.inspection :as inspection])
  (:import (java.nio.charset StandardCharsets)
           (java.util.concurrent CompletableFuture Executor)))

(set! *warn-on-reflection* true)

(def ^:private health-ms
  "How long a quorum may take to confirm a leader; long enough for an election."
  700)

(defn- unhealthy
  "503 with the problems that the node reports, if any."
  [{:keys [store] :as context} ms]
  (let [{:keys [problem waiting-for out-of-service leader index latest-index]}
        (redaction/status (store/status store) context)
        cause (if (and leader latest-index (< (long index) (long latest-index)))
                (str "This server did not catch up with its leader within " ms " ms; it is at index " index ".")
                (str "This server could not confirm a leader within " ms " ms."))]
    (response/unavailable (text/distinct-sentences [(or out-of-service cause) problem waiting-for]))))

(defn- with-quorum
  "The health of a server that has a quorum. That may be a quorum of one, in the wrong cluster."
  [store host-problem]
  (let [{:keys [writes-refused foreign-peers out-of-space]} (store/status store)]
    (if writes-refused
      (response/unavailable writes-refused)
      (response/text 200 (apply str "ok\n" (when host-problem (str "warning: " host-problem "\n"))
                                (when out-of-space
                                  (str "warning: this server is out of space, so writes that add data may be refused; "
                                       "see quorate status.\n"))
                                (for [{:keys [name]} foreign-peers]
                                  (str "warning: " (pr-str name) " is listed in CLUSTER but belongs to "
                                       "another cluster; see quorate status.\n")))))))

(defn- host-problem
  "A future of why other requests with this `Host` get 403, or of nil. It is `:unknown` if the tokens are."
  [{:keys [sites tokens-fn tokens-known] :as context} request ms]
  (if (and tokens-fn (sites/unknown-host? sites request) (access/anonymous-client? context request))
    ;; Not the context's :tokens: on a public route, those are only this server's own while the rest are unknown.
    (-> (let [tokens (tokens-fn)]
          (if (= :unknown tokens) (.copy ^CompletableFuture (tokens-known)) (done tokens)))
        (fail-after ms)
        (then #(when (= {} %) (sites/report-host! sites request)))
        (otherwise (constantly :unknown)))
    (done nil)))

(defn- check-host?
  "Other parameters are ignored, because probes may have any."
  [{:keys [query-string]}]
  (request/flag "check_host" (second (re-find #"(?<![^&])check_host=([^&]*)" (or query-string "")))))

(defn- probe
  "A future of 200 if the future `(confirm-fn ms)` succeeds in time, and `(problem-fn)` then returns nil.
  A refused `Host` is only a warning by default, because probes may use a name that no client does."
  [{:keys [store command-timeout-ms ^Executor executor] :as context} request confirm-fn problem-fn]
  (let [ms      (min (long health-ms) (long command-timeout-ms))
        strict? (check-host? request)
        host    (host-problem context request (+ ms 100))
        answer  (fn [problem]
                  (cond (not (and strict? problem)) (with-quorum store (when (string? problem) problem))
                        (string? problem)           (response/unavailable problem)
                        :else                       (unhealthy context ms)))]
    (-> (.copy ^CompletableFuture (confirm-fn ms))
        (fail-after (+ ms 100))
        (handle (fn [_ failure] failure))
        (.thenApplyAsync #(if % (unhealthy context ms) (some-> (problem-fn) response/unavailable)) executor)
        (then-compose #(if % (done %) (then host answer))))))

(defn health
  "200 if a majority confirms a leader, in the root group and in every partition, and this node has caught up. A lack
  of space is only a warning, because reads and deletes still work."
  [{:keys [store] :as context} request]
  (probe context request #(store/confirm store %) (constantly nil)))

(defn ready
  "200 if this server has caught up with the root group's leader, and its disk and replicas work; see
  `quorate.ring.cluster.readiness`."
  [{:keys [store] :as context} request]
  (probe context request #(store/confirm-root store %) #(kv-store/own-problem store)))

(defn alive
  "200 if this process responds, whatever the state of the cluster. For supervisors that restart dead processes."
  [_ _]
  (response/text 200 "ok\n"))

(defn cluster
  "A future of the response with every member's status."
  [{:keys [members grant] :as context} _]
  (let [logs (unconfigured-logs/report context)]
    (then-compose (inspection/with-visible-keys #(access/may-typed? grant :read %) members)
                  (fn [overview] (then logs #(response/json 200 (merge (redaction/for-token overview grant) %)))))))

(defn own-report
  "The response with what this server tells other servers about itself."
  [{:keys [report] :as context} _]
  (let [report (report)
        public (cond-> report (:status report) (update :status redaction/status context))]
    (response/answer 200 "application/edn" (.getBytes (pr-str public) StandardCharsets/UTF_8))))

(defn metrics
  "A future of the response with the metrics that the client may see."
  [{:keys [store registry grant] :as context} _]
  (let [page (str (metrics/exposition registry)
                  (inspection/with-visible-logs #(access/may-use? grant :monitor :logs %)
                                                #(some-> store store/metrics)))]
    (then (queue-metrics/exposition context)
          #(response/answer 200 metrics/content-type (.getBytes (str page %) StandardCharsets/UTF_8)))))

(defn explain
  "The response with this node's recent events."
  [{:keys [store grant]} _]
  (response/json 200 {:events (mapv #(update % :text inspection/name-keys)
                                    (redaction/for-token (store/events store) grant))}))

(defn trends
  "The response with this server's recent rates and latencies."
  [{:keys [trends]} _]
  (response/json 200 (if trends (trends) {})))

(defn description
  "The response with the OpenAPI description."
  [{:keys [description]} _]
  (-> (response/answer 200 "application/json" @description)
      (response/header "X-Content-Type-Options" "nosniff")
      (response/header "Cache-Control" "no-cache")))
