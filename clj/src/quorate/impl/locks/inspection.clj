(ns quorate.impl.locks.inspection
  "Lists locks, their holders and their waiters."
  (:require [quorate.impl.codec.keys :as keys]
            [quorate.impl.locks.entries :as entries]))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(defn- scan-into [xform rt prefix opts]
  (into [] (comp cat xform)
        (iteration (fn [after] @(entries/scan rt prefix (cond-> opts after (assoc :after after))))
                   :vf :entries, :kf :next)))

(defn- internal? [lock-name]
  (and (vector? lock-name) (= :quorate.queues/reader (first lock-name))))

(defn names
  "See [[quorate.locks/locks]]."
  [rt opts]
  (scan-into (comp (map :key)
                   (filter entries/key-id)
                   (partition-by (comp entries/lock-of entries/key-id))
                   (map (comp second keys/decode first))
                   (remove internal?))
             rt entries/root (assoc opts :keys-only? true)))

(defn info
  "See [[quorate.locks/info]]."
  [store lock-name opts]
  (let [prefix (entries/prefix (entries/lock-id lock-name))
        line   (sort-by :token (scan-into (comp (keep entries/entry) (map (partial entries/describe store)))
                                          (:quorate.raft/runtime store) prefix opts))
        ;; Release 0.3.0 does not store its permits, but all callers use the same number.
        [holders waiters] (split-at (or (some :permits line) 1) (map #(dissoc % :permits) line))]
    {:holders (vec holders), :waiters (vec waiters)}))
