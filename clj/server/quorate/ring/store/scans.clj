(ns quorate.ring.store.scans
  "Scans that hide reserved keys."
  (:require [quorate.impl.futures :refer [done then then-compose]]
            [quorate.ring.store :as store]
            [quorate.ring.store.keyspaces :as keyspaces])
  (:import (java.util Arrays)))

(set! *warn-on-reflection* true)

(defn past-reserved
  "Moves the cursor `k` past the reserved keys, so that it reveals neither a token's name nor a lock's ticket."
  ^bytes [context ^bytes k]
  (let [end (byte-array (conj (vec (keyspaces/reserved-prefix context)) -1))]
    (if (and (keyspaces/reserved? context k) (neg? (Arrays/compareUnsigned k end))) end k)))

(defn visible
  "The entries or changes whose keys are not reserved."
  [context entries]
  (filterv #(not (keyspaces/reserved? context (:key %))) entries))

(defn- filtered-page [context prefix opts]
  (then (store/scan (:store context) prefix opts)
        (fn [{:keys [entries next] :as page}]
          (assoc page :entries (visible context entries), :next (some->> next (past-reserved context))))))

(defn- nonempty-page [context prefix opts]
  (then-compose (filtered-page context prefix opts)
                (fn [{:keys [entries next] :as page}]
                  (if (and next (empty? entries))
                    (filtered-page context prefix (assoc opts :after next))
                    (done page)))))

(defn page
  "`store/scan` without reserved keys. Among typed or partitioned keys they often fill a page, which is skipped."
  [{:keys [keyspace store] :as context} prefix opts]
  ((if (or keyspace (store/partitioned? store)) nonempty-page filtered-page) context prefix opts))

(defn any-key?
  "A future of whether this server knows of an unreserved key under `prefix`."
  [context prefix]
  (then (nonempty-page context prefix {:limit 1, :keys-only? true, :consistency :local}) (comp some? first :entries)))
