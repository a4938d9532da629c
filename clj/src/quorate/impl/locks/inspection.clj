(ns quorate.impl.locks.inspection
  "Lists locks, their holders and their waiters."
  (:require [quorate.impl.codec.keys :as keys]
            [quorate.impl.locks.entries :as entries]
            [quorate.impl.locks.permits :as permits]))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(defn- scanned [rt prefix opts]
  (eduction cat (iteration (fn [after] @(entries/scan rt prefix (cond-> opts after (assoc :after after))))
                           :vf :entries, :kf :next)))

(defn names-after
  "A reducible of the names of held locks; reducing it blocks. `:after` is a name, encoded as an element of a key."
  [rt {:keys [after] :as opts}]
  (eduction (map :key)
            (filter entries/key-id)
            (partition-by (comp entries/lock-of entries/key-id))
            (map (comp second keys/decode first))
            (remove entries/internal?)
            (scanned rt entries/root (cond-> (assoc (dissoc opts :after) :keys-only? true)
                                       ;; Above any element's tag, but below the 0xff that would continue the name.
                                       after (assoc :after (byte-array (concat entries/root after [-2])))))))

(defn held
  "See `quorate.spi.inspection/held-locks`."
  [rt opts]
  (eduction (filter (comp entries/key-id :key))
            (partition-by (comp entries/lock-of entries/key-id :key))
            (map #(apply min-key :create-revision %))
            (keep (fn [{k :key, :keys [value]}]
                    (when-let [since-ms (when-not (entries/election? value) (entries/since-ms value))]
                      (let [lock-name (second (keys/decode k))]
                        (when-not (entries/internal? lock-name)
                          {:name lock-name, :held-ms (max 0 (- (System/currentTimeMillis) (long since-ms)))})))))
            (scanned rt entries/root opts)))

(defn names
  "See [[quorate.locks/locks]]."
  [rt opts]
  (into [] (names-after rt opts)))

(defn locked?
  "See [[quorate.locks/locked?]]."
  [rt lock-name opts]
  (let [found (scanned rt (entries/prefix (entries/lock-id lock-name)) (assoc opts :keys-only? true))]
    (reduce (fn [_ _] (reduced true)) false found)))

(defn contenders
  "See `quorate.spi.inspection/contenders`. Keys are not in line order, so a part of them does not tell who holds."
  [store lock-name {:keys [limit] :or {limit Integer/MAX_VALUE} :as opts}]
  (let [found (into [] (comp (keep entries/entry) (take (inc (long limit))))
                    (scanned (:quorate.raft/runtime store) (entries/prefix (entries/lock-id lock-name)) opts))]
    (if (< (long limit) (count found))
      {:capped? true}
      (let [found   (sort-by :token found)
            line    (map #(assoc (entries/describe store %) :since-ms (entries/since-ms (:value %))) found)
            usual   (or (some :permits line) 1)
            numbers (map #(or (entries/permits (:value %)) usual) found)
            [holders waiters] (split-at (permits/holders numbers) (map #(dissoc % :permits) line))]
        {:holders (vec holders), :waiters (vec waiters)}))))

(defn info
  "See [[quorate.locks/info]]."
  [store lock-name opts]
  (update-vals (contenders store lock-name opts) (partial mapv #(dissoc % :since-ms))))
