(ns quorate.ring.token-cache
  "A server's copy of the cluster's tokens, valid under a lease.

  The local state may be empty or stale, so only a linearizable read confirms the copy, for `tokens/lease-ms` from the
  read's start. A change that takes access away waits that long before it is acknowledged. No request that begins
  afterwards is admitted by an older copy, yet a busy server pays for only two reads per lease."
  (:require [quorate.common.text :as text]
            [quorate.impl.futures :refer [complete-after done otherwise then then-compose]]
            [quorate.kv :as kv]
            [quorate.ring.access :as access]
            [quorate.ring.api.tokens :as tokens]
            [quorate.ring.request :as request]
            [quorate.spi :as spi])
  (:import (java.util.concurrent CompletableFuture)))

(set! *warn-on-reflection* true)

(def ^:private patience-ms "How long a request that can do without a quorum waits for one." 700)
(def ^:private outage-ms "How long later requests skip that wait, unless a quorum responds first." 30000)

(defn- now []
  {:nanos (System/nanoTime), :wall-ms (System/currentTimeMillis)})

(defn- younger?
  "Checks both clocks: the monotonic one stops while the machine is suspended, and the wall clock can be set back."
  [{:keys [nanos wall-ms]} ms]
  (and nanos
       (< (- (System/nanoTime) (long nanos)) (* 1000000 (long ms)))
       (< (- (System/currentTimeMillis) (long wall-ms)) (long ms))))

(defn- status [{:keys [store]}]
  (spi/status store))

(defn- read!
  "A future of the grants after a read with `opts`. A read that finishes late never replaces a newer one."
  ^CompletableFuture [{:keys [store own state]} opts]
  (then (tokens/stored #(kv/raw-scan store %1 (merge opts %2)))
        (fn [{:keys [revision grants]}]
          (:grants (swap! state #(cond-> %
                                   (<= (long (:revision % 0)) (long revision))
                                   (assoc :revision revision, :grants (merge grants own))))))))

(defn- read-locally!
  "A future of the grants in the local state. While that is unreadable, of `fallback`."
  [cache fallback]
  (otherwise (read! cache {:consistency :local, :timeout-ms patience-ms}) (constantly fallback)))

(defn- unconfirmed [cache reason]
  (let [{:keys [problem waiting-for]} (status cache)]
    (ex-info (text/distinct-sentences
              ["This server cannot check access without a majority of its cluster, so the request has no effect;"
               "try again, or use another server." (or problem reason) waiting-for
               (when (and (empty? (:grants @(:state cache))) (not (:assume-no-tokens? cache)))
                 "A cluster that never uses tokens can skip this check with ASSUME_NO_TOKENS=true.")])
             {:error :raft/unavailable})))

(defn- confirm! [{:keys [state timeout-ms] :as cache}]
  (let [began (now)]
    (assoc began :grants
           (-> (read! cache {:timeout-ms timeout-ms})
               (then (fn [_] (:grants (swap! state assoc :confirmed began, :tried? true, :outage nil))))
               (otherwise (fn [thrown]
                            (swap! state assoc :tried? true)
                            (throw (unconfirmed cache (:reason (ex-data thrown) (ex-message thrown))))))))))

(def ^:private renew-ms (quot (long tokens/lease-ms) 2))

(defn confirmed
  "A future of grants that are valid for a request that began before this call. Concurrent callers share one read."
  ^CompletableFuture [{:keys [attempt] :as cache}]
  (locking attempt
    (when (or (not (younger? @attempt renew-ms))
              (.isCompletedExceptionally ^CompletableFuture (:grants @attempt)))
      (reset! attempt (confirm! cache)))
    (:grants @attempt)))

(defn current
  "The grants while the lease lasts, otherwise `:unknown`. Renews a lease that is half over."
  [{:keys [state] :as cache}]
  (let [{:keys [grants] since :confirmed} @state]
    (cond (younger? since renew-ms)        grants
          (younger? since tokens/lease-ms) (do (confirmed cache) grants)
          :else                            :unknown)))

;; --- without a quorum

(defn- voter? [{:keys [role]}]
  (contains? #{:leader :follower :candidate} role))

(defn- joining?
  "Whether the local state may be only the beginning of a cluster's history."
  [{:keys [state join? had-data?]} {:keys [role cluster-id] :as status}]
  (and (not (:confirmed @state))
       (not (voter? status))
       (or (= :learner role)
           (and (not had-data?) (or join? cluster-id)))))

(defn- local-grants
  "A future of the local state's grants if they may decide on a request for `purpose`, otherwise of nil."
  [{:keys [state store assume-no-tokens?] :as cache} purpose]
  (let [{:keys [apply-lag] :as status} (status cache)
        diagnosis? (= :diagnosis purpose)]
    (then (read-locally! cache (when diagnosis? (:grants @state)))
          (fn [grants]
            (when (or (and diagnosis? (seq grants))
                      (and (or diagnosis? assume-no-tokens?) (empty? grants) (not (joining? cache status)))
                      ;; The data must be no newer than the tokens, but partitions have logs of their own.
                      (and (= :local-read purpose) (voter? status) (zero? (long (or apply-lag 0)))
                           (not (spi/partitioned? store))))
              grants)))))

(defn best-effort
  "Like [[confirmed]], but falls back on the local state for `purpose`, the `:offline` of a route.
  For nil, it does so only with `:assume-no-tokens?`."
  ^CompletableFuture [{:keys [state timeout-ms] :as cache} purpose]
  (let [asked   (confirmed cache)
        {:keys [leader cluster-id]} (status cache)
        ;; A member that has just started first gets the chance to hear what it missed.
        wait-ms (cond (and cluster-id (not (:tried? @state))) timeout-ms
                      (younger? (:outage @state) outage-ms)   0
                      leader                                  patience-ms
                      :else                                   0)]
    (-> (otherwise asked (constantly nil))
        (complete-after nil (long wait-ms))
        (then-compose (fn [grants]
                        (when (and (nil? grants) (pos? (long wait-ms)))
                          (swap! state assoc :outage (now)))
                        (if grants (done grants) (local-grants cache purpose))))
        (then-compose #(if % (done %) asked)))))

(defn open
  "The cache for `store`, of `quorate.kv`. `:had-data?` says whether the server started on an existing directory."
  [store {:keys [admin-token command-timeout-ms join? had-data? assume-no-tokens?]}]
  (let [cache {:store store, :own (access/administrator admin-token), :timeout-ms command-timeout-ms
               :join? join?, :had-data? had-data?, :assume-no-tokens? assume-no-tokens?
               :state (atom {}), :attempt (atom nil)}]
    (confirmed cache)
    ;; Makes a new token usable before the lease is renewed. Safety does not depend on it.
    (assoc cache :unwatch
           (spi/watch-prefix! store (request/key-bytes access/prefix) (fn [_] (read-locally! cache nil))))))

(defn close
  "Stops following changes of the tokens."
  [cache]
  ((:unwatch cache)))
