(ns quorate.ring.access.known-tokens
  "The tokens by which a server admits requests: those under the engine's lease or, for the few requests that work
  without a quorum, those in the local state."
  (:require [quorate.common.text :as text]
            [quorate.impl.futures :refer [complete-after done otherwise then]]
            [quorate.kv :as kv]
            [quorate.ring.access :as access]
            [quorate.ring.access.redaction :as redaction]
            [quorate.ring.api.tokens :as api]
            [quorate.spi :as spi]
            [quorate.spi.tokens :as tokens])
  (:import (java.util.concurrent CompletableFuture)))

(set! *warn-on-reflection* true)

(def ^:private patience-ms "How long a request that can do without a quorum waits for one." 700)
(def ^:private outage-ns "How long later requests skip that wait, unless a quorum responds first." 30000000000)

;; `:state` has the last `:grants` that were read, whether a confirmation was ever `:tried?` or `:confirmed?`, and the
;; time at which a request last ran into an `:outage`.

(defn- remember! [{:keys [state]} grants]
  ;; Most requests get here, and must not contend for the atom.
  (let [{:keys [confirmed? outage] known :grants} @state]
    (when (or outage (not confirmed?) (not (identical? grants known)))
      (reset! state {:grants grants, :tried? true, :confirmed? true}))
    grants))

(defn- unconfirmed [{:keys [store state assume-no-tokens?]} reason]
  (let [{:keys [problem waiting-for role stalled]} (spi/status store)
        ;; A member loses its role when its consensus core stops. The engine's reason then names the cause.
        stopped? (and (= :waiting role) (or stalled (:confirmed? @state)))]
    (ex-info (text/distinct-sentences
              (if stopped?
                ["This server cannot check access." (redaction/without-keys reason)]
                [(str "This server cannot check access" (when-not stalled " without a majority of its cluster")
                      ", so the request has no effect; try again, or use another server.")
                 (redaction/without-keys (or problem reason)) waiting-for
                 (when (and (empty? (:grants @state)) (not assume-no-tokens?) (not stalled))
                   "A cluster that never uses tokens can skip this check with ASSUME_NO_TOKENS=true.")]))
             {:error :raft/unavailable})))

(defn confirmed
  "A future of grants that are valid for a request that began before this call."
  ^CompletableFuture [{:keys [lease state timeout-ms] :as known}]
  (-> (tokens/confirmed! lease timeout-ms)
      (then #(remember! known %))
      (otherwise (fn [thrown]
                   (swap! state assoc :tried? true)
                   (throw (unconfirmed known (:reason (ex-data thrown) (ex-message thrown))))))))

(defn current
  "The grants while the lease lasts, otherwise `:unknown`."
  [{:keys [lease] :as known}]
  (if-let [grants (tokens/leased lease)]
    (remember! known grants)
    :unknown))

;; --- without a quorum

(defn- read-locally!
  "A future of the grants in the local state. While that is unreadable, of `fallback`."
  [{:keys [store own state]} fallback]
  (-> (api/stored #(kv/raw-scan store %1 (assoc %2 :consistency :local, :timeout-ms patience-ms)))
      (then #(:grants (swap! state assoc :grants (merge (:grants %) own))))
      (otherwise (constantly fallback))))

(defn- voter? [{:keys [role]}]
  (contains? #{:leader :follower :candidate} role))

(defn- joining?
  "Whether the local state may be only the beginning of a cluster's history."
  [{:keys [state join? had-data?]} {:keys [role cluster-id] :as status}]
  (and (not (:confirmed? @state))
       (not (voter? status))
       (or (= :learner role)
           (and (not had-data?) (or join? cluster-id)))))

(defn- local-grants
  "A future of the local state's grants if they may decide on a request for `purpose`, otherwise of nil."
  [{:keys [state store assume-no-tokens?] :as known} purpose]
  (let [{:keys [apply-lag] :as status} (spi/status store)
        diagnosis? (= :diagnosis purpose)]
    (then (read-locally! known (when diagnosis? (:grants @state)))
          (fn [grants]
            (when (or (and diagnosis? (seq grants))
                      (and (or diagnosis? assume-no-tokens?) (empty? grants) (not (joining? known status)))
                      (and (= :rescue purpose) (spi/last-resort? store) (not (joining? known status)))
                      ;; The data must be no newer than the tokens, but partitions have logs of their own.
                      (and (= :local-read purpose) (voter? status) (zero? (long (or apply-lag 0)))
                           (not (spi/partitioned? store))))
              grants)))))

(defn- patience [{:keys [state store timeout-ms]}]
  (let [{:keys [leader cluster-id]} (spi/status store)
        {:keys [tried? outage]}     @state]
    ;; A member that has just started first gets the chance to hear what it missed.
    (cond (and cluster-id (not tried?))                                        timeout-ms
          (and outage (< (- (System/nanoTime) (long outage)) (long outage-ns))) 0
          leader                                                               patience-ms
          :else                                                                0)))

(defn best-effort
  "Like [[confirmed]], but falls back on the local state for `purpose`, the `:offline` of a route. For nil, it does so
  only with `:assume-no-tokens?`."
  ^CompletableFuture [{:keys [state] :as known} purpose]
  (let [asked   (delay (confirmed known))
        wait-ms (long (patience known))]
    (-> (if (pos? wait-ms)
          (then (complete-after (otherwise @asked (constantly nil)) nil wait-ms)
                #(or % (do (swap! state assoc :outage (System/nanoTime)) nil)))
          (done nil))
        (then #(or % (local-grants known purpose)))
        (then #(or % @asked)))))

(defn open
  "The tokens of `store`, of `quorate.kv`. `:had-data?` says whether the server started on an existing directory."
  [store {:keys [admin-token command-timeout-ms] :as config}]
  (let [own (access/administrator admin-token)]
    (doto (assoc (select-keys config [:join? :had-data? :assume-no-tokens?])
                 :store store, :own own, :lease (tokens/lease store own), :timeout-ms command-timeout-ms
                 :state (atom {}))
      confirmed)))
