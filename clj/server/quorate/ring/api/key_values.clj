(ns quorate.ring.api.key-values
  "Reads, writes and deletes one key."
  (:require [quorate.impl.futures :refer [done then then-compose]]
            [quorate.ring.access.admission :refer [in-time]]
            [quorate.ring.access.audit :as audit]
            [quorate.ring.api.writes :as writes]
            [quorate.ring.formats.times :as times]
            [quorate.ring.http.conditions :as conditions]
            [quorate.ring.http.request :as request]
            [quorate.ring.http.response :as response]
            [quorate.ring.http.uploads :as uploads]
            [quorate.ring.store :as store]
            [quorate.ring.store.hints :as hints]
            [quorate.ring.store.keyspaces :as keyspaces])
  (:import (java.util.concurrent CompletableFuture)))

(set! *warn-on-reflection* true)

(defn- value-response [context condition {:keys [value revision]}]
  (-> (case (conditions/failed condition revision)
        :match      (response/sentence 412 (conditions/sentence condition :match))
        :none-match (response/empty-body 304)
        nil         (keyspaces/value-response context value))
      (response/header "Cache-Control" "no-cache")
      (response/header "X-Content-Type-Options" "nosniff")
      (response/header "ETag" (conditions/etag revision))))

(defn get-key
  "A future of the response with a key's value."
  [{:keys [store] :as context} {{k :key} :path-params, :keys [headers query-string] :as request}]
  (let [consistency (request/consistency query-string)
        condition   (conditions/of-headers headers)]
    (then-compose (store/fetch store (keyspaces/checked-key context :read k) consistency)
                  ;; A missing key is 404 whatever the conditions are (RFC 9110, 13.2.1).
                  #(if % (done (value-response context condition %)) (hints/no-such-key context request k)))))

(defn- written
  "The response to a write: `(well revision)` if it took effect, and nil if there was no key to delete."
  [^CompletableFuture outcome context condition well]
  (then outcome (fn [{:keys [revision failed]}]
                  (cond revision (do (audit/note! context :revision revision)
                                     (well revision))
                        failed   (response/sentence 412 (conditions/sentence condition failed))))))

(def ^:private created (response/text 201 "created"))

(defn- created-at [revision]
  (response/header created "ETag" (conditions/etag revision)))

(defn- put-value [{:keys [store] :as context} k condition life value]
  (in-time context (written (writes/write! store [:put k value life] condition) context condition created-at)))

(defn put-key
  "Checks everything that does not need the body before asking the client to send it (RFC 9110, 10.1.1)."
  [{:keys [store] :as context} {{k :key} :path-params, :keys [headers query-string] :as request}]
  (request/no-part headers)
  (uploads/check-headers context headers)
  (keyspaces/check-content-type context headers)
  (let [k         (keyspaces/checked-key context :write k)
        condition (conditions/of-headers headers)
        life      (times/query-expiry query-string)
        put       (fn [] (uploads/with-body context request
                           #(put-value context k condition life (keyspaces/sent-value context request %))))]
    ;; In other adapters reading blocks, which the thread that completes the check must not do.
    (if (and condition (:read-body request) (request/expects-continue? headers))
      (then-compose (in-time context (store/fetch store k :linearizable))
                    (fn [{:keys [revision]}]
                      (if-let [failed (conditions/failed condition revision)]
                        (done (response/sentence 412 (conditions/sentence condition failed)))
                        (put))))
      (put))))

(defn delete-key
  "A future of the response to a key's deletion."
  [{:keys [store] :as context} {{k :key} :path-params, :keys [headers] :as request}]
  (-> (writes/write! store [:delete (keyspaces/checked-key context :write k)] (conditions/of-headers headers))
      (written context (conditions/of-headers headers) (constantly (response/empty-body 204)))
      (then-compose #(if % (done %) (hints/no-such-key context request k)))))

(defn no-key
  "The response at the root, except to browsers."
  [_ _]
  (response/sentence 400 "The path has no key; write it like /mykey."))

(defn reserved
  "The response at an unknown path that starts with an underscore."
  [_ _]
  (response/sentence 400 "Keys that start with _ are reserved."))
