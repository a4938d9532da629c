(ns quorate.ring.access.admission
  "Applies `quorate.ring.access` to a routed request: waits until the tokens are known, and checks again whenever the
  request has waited, which it may do only for a limited time."
  (:require [quorate.impl.futures :refer [done fail-after otherwise then then-compose]]
            [quorate.ring.access :as access]
            [quorate.ring.http.long-polls :as long-polls]
            [quorate.ring.http.response :as response])
  (:import (java.io Closeable)
           (java.util.concurrent CompletableFuture Executor TimeoutException)))

(set! *warn-on-reflection* true)

(def ^:private grace-ms
  "The store should answer within the command timeout; a request fails if there is still no answer this much later."
  500)

(defn in-time
  "A copy of the future `answer` that fails if the store does not answer in time."
  ^CompletableFuture [{:keys [command-timeout-ms]} ^CompletableFuture answer]
  (fail-after (.copy answer) (+ (long command-timeout-ms) (long grace-ms))))

(defn- as-future ^CompletableFuture [answer]
  (if (instance? CompletableFuture answer) answer (done answer)))

(defn starting
  "The response while the store is not open."
  [{:keys [waiting-for]}]
  (response/unavailable (str "This server is starting." (some->> (when waiting-for (waiting-for)) (str " ")))))

(defn- tokens-now [{:keys [store tokens-fn]}]
  (when tokens-fn
    (if store (tokens-fn) :unknown)))

(defn- access-unchecked
  "Unlike other timeouts, this one cannot have written anything."
  [thrown]
  (throw (if (instance? TimeoutException thrown)
           (ex-info (str "This server cannot check access in time, so the request has no effect; try again, or use "
                         "another server.")
                    {:error :raft/unavailable})
           thrown)))

(defn- offline-purpose
  "Why `request` should work without a quorum: `:diagnosis`, `:local-read`, `:rescue`, or nil."
  [{{:keys [offline]} :route, :keys [query-string]}]
  (when (or (not= :local-read offline)
            (= ["consistency=local"] (re-seq #"(?<![^&])consistency=[^&]*" (or query-string ""))))
    offline))

(defn- tokens-later ^CompletableFuture [{:keys [tokens-known tokens-offline polls] :as context} request]
  (if-let [purpose (when tokens-offline (offline-purpose request))]
    (tokens-offline purpose)
    (let [known (otherwise (in-time context (as-future (tokens-known))) access-unchecked)]
      ;; Without a quorum, this is where long polls wait.
      (when (:long-poll? (:route request))
        (long-polls/try-begin! request)
        (long-polls/track polls known))
      known)))

(defn- admit-by [{:keys [store tokens executor] :as context} request proceed]
  (let [{:keys [grant refusal wait?]} (access/decide context request)]
    (cond refusal      refusal
          (not wait?)  (proceed (cond-> context
                                  grant               (assoc :grant grant)
                                  (= :unknown tokens) (assoc :tokens (:own-tokens context)))
                                request)
          (nil? store) (starting context)
          :else        (.thenComposeAsync (tokens-later context request)
                                          #(as-future (admit-by (assoc context :tokens %) request proceed))
                                          ^Executor executor))))

(defn admit
  "`(proceed context request)` with the client's `:grant` in the context, or a refusal; perhaps as a future."
  [context request proceed]
  (admit-by (assoc context :tokens (tokens-now context)) request proceed))

(defn readmit
  "A future of `(proceed)`, or of a refusal if the client lost its access while the request waited."
  [context request proceed]
  (let [tokens (tokens-now context)]
    (as-future (if (identical? tokens (:tokens context))
                 (proceed)
                 (admit-by (assoc context :tokens tokens) request (fn [_ _] (proceed)))))))

(defn- release [context request {:keys [body] :as answer}]
  (if (instance? Closeable body)
    (then (otherwise (readmit context request (constantly answer)) response/failure)
          (fn [sent]
            (when-not (identical? answer sent)
              (.close ^Closeable body))
            sent))
    (readmit context request (constantly answer))))

(defn withhold-if-revoked
  "`answer`, a future, if the client may still see it. That of a read may hold data written while it waited, and can be
  withheld without hiding a write."
  [context {{:keys [method right offline]} :route, :as request} answer]
  (if (and (= :get method) (not= :public right) (not= :diagnosis offline))
    (then-compose answer #(release context request %))
    answer))
