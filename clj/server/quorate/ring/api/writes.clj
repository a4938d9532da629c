(ns quorate.ring.api.writes
  "Atomic PUT and DELETE with conditions: each transaction is guarded by the state of the key for which the condition
  was checked."
  (:require [quorate.impl.futures :refer [done then-compose]]
            [quorate.ring.http.conditions :as conditions]
            [quorate.ring.store :as store])
  (:import (java.util.concurrent CompletableFuture)))

(set! *warn-on-reflection* true)

(def ^:private attempts-max "How often a write is attempted while other clients change the key." 16)

(defn- opening
  "The guards of the first attempt, which suffices for most requests; nil if the key must be read first."
  [delete? k {:keys [match none-match]}]
  (cond (and match none-match)          nil
        (= :any match)                  [[:exists k]]
        (seq match)                     [[:mod-revision k (reduce max match)]]
        match                           nil
        (= :any none-match)             (when-not delete? [[:absent k]])
        none-match                      nil
        delete?                         [[:exists k]]
        :else                           []))

(defn- refusal
  "The outcome of [[write!]] if the key's `revision` forbids the write; nil if it is allowed."
  [delete? condition revision]
  (if (and delete? (nil? revision))
    ;; Conditions are ignored if the request would fail without them (RFC 9110, 13.2.1).
    {:absent? true}
    (when-let [header (conditions/failed condition revision)]
      {:failed header})))

(defn- unsettled []
  (throw (ex-info "Other clients keep changing this key; nothing was written. Try again." {:error :raft/unavailable})))

(declare attempt)

(defn- go-on
  "Writes if the condition allows it at `revision`, guarded by that revision."
  [store [kind k :as write] condition revision attempts]
  (or (some-> (refusal (= :delete kind) condition revision) done)
      (attempt store write condition [(if revision [:mod-revision k revision] [:absent k])] attempts)))

(defn- attempt [store write condition guards attempts]
  (when (zero? (long attempts))
    (unsettled))
  (then-compose (store/transact store {:if guards, :then [write], :else []})
                (fn [{:keys [succeeded? revision current]}]
                  (if succeeded?
                    (done {:revision revision})
                    (go-on store write condition (:revision current) (dec (long attempts)))))))

(defn write!
  "Carries out `write`, `[:put k v expiry]` or `[:delete k]`, if the `condition` from `conditions/of-headers` holds.
  Returns a future of `{:revision n}`, of `{:failed header}`, see `conditions/failed`, or of `{:absent? true}` if there
  was nothing to delete."
  ^CompletableFuture [store [kind k :as write] condition]
  (if-let [guards (opening (= :delete kind) k condition)]
    (attempt store write condition guards attempts-max)
    (then-compose (store/fetch store k :linearizable)
                  #(go-on store write condition (:revision %) attempts-max))))
