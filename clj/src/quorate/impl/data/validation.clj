(ns quorate.impl.data.validation
  "Decides whether the outcome of a transaction that writes nothing stands.

  Within one partition, that costs one barrier. If the reads have changed, the body runs again on the snapshot behind
  the barrier, which needs no further check, so writers cannot starve it. Across partitions it runs again on a cut.

  Such a snapshot is the *basis* of the next attempt: either the `:states` that are current for a `:partition` under
  some `:routes`, or a `:cut`. Outside the root group, a barrier vouches only for the `:sources` in its scope."
  (:require [quorate.impl.data.cache :as cache]
            [quorate.impl.data.confirmation :as confirmation]
            [quorate.impl.data.cut :as cut]
            [quorate.impl.data.lagging :as lagging]
            [quorate.impl.data.subscription :as subscription]
            [quorate.impl.node :as node]
            [quorate.impl.node.partitions :as partitions])
  (:import (quorate.impl.data Notes)
           (quorate.impl.data.cache Cache State)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(defn stricter
  "The stricter of two consistency levels."
  [a b]
  (max-key {:local 0, :prefer-linearizable 1, :lease 2, :linearizable 3} a b))

(defn level
  "The consistency level of a transaction that asks for `consistency`, which may be nil, and is fenced by `grant`."
  [rt consistency grant]
  (if grant
    :linearizable
    (or consistency (confirmation/default-level rt))))

(defn snapshot!
  "The states for an attempt on `basis`, which may be nil. They include the `needed` sources, even if that takes an
  older snapshot or, where there is none, the end of their reloads."
  [^Cache cache {:keys [states cut]} needed timeout-ms]
  (or states
      (let [needed (remove cache/evicted? needed)
            ;; Taken first, since a source can catch up just after the snapshot.
            behind (lagging/sources cache)
            states (or (cache/snapshot cache needed)
                       (do (run! #(subscription/await! % timeout-ms) needed)
                           (when (node/closed? (.-rt cache))
                             (throw (node/closed-error (.-rt cache))))
                           (or (cache/snapshot cache needed) (cache/states cache))))]
        (cond-> (reduce dissoc states behind)
          cut (into cut)))))

(defn- scalar? [x]
  (or (nil? x) (number? x) (boolean? x) (string? x) (ident? x)))

(defn detached?
  "True if `outcome` cannot contain a map or set of the snapshot, in which the caller could look up further entries."
  [outcome]
  (or (scalar? outcome) (and (vector? outcome) (every? scalar? outcome))))

(defn- entries-unchanged? [^State now ^Notes notes]
  (and (not (.isWhole notes))
       ;; An entry that is still absent may have existed in between.
       (every? (fn [[entry cell]] (and cell (identical? cell (get (.-cells now) entry)))) (.read notes))))

(defn- unchanged?
  "True if the snapshot `now` has the same data as `states`, as far as `reads` and `outcome` depend on it."
  [states now reads outcome]
  (every? (fn [[source notes]]
            (when-let [state (get now source)]
              (or (identical? state (get states source))
                  (and (detached? outcome) (every? #(entries-unchanged? state %) notes)))))
          reads))

(defn- confirmed
  "Those of `sources` for which `basis` needs no further check."
  [^Cache cache {:keys [cut partition routes states] :as basis} sources]
  (cond
    cut    (when (every? #(contains? cut %) sources) sources)
    states (when (and (every? #(= partition (cache/owner cache %)) sources)
                      (identical? routes (partitions/routes (.-rt cache))))
             (if (zero? (long partition)) sources (filter (:sources basis) sources)))))

(defn- read-options [{:keys [consistency timeout-ms]}]
  {:consistency (if (= :lease consistency) :lease :linearizable), :timeout-ms timeout-ms})

(defn- cut!
  "A consistent cut of `sources`, or nil."
  [cache sources {:keys [timeout-ms]}]
  (cut/take! cache (into [] (remove cache/evicted?) sources) timeout-ms))

(defn- across-partitions! [cache basis states reads outcome opts]
  (let [current? #(unchanged? states (cache/states cache) reads outcome)]
    (when-not (and (current?) (confirmation/sync! cache (keys reads) (read-options opts)) (current?))
      ;; Cuts only grow, so a body that chooses what to read by what it has read finishes too.
      (if-let [cut (cut! cache (into (set (keys (:cut basis))) (keys reads)) opts)]
        {:retry :stale, :basis {:cut cut}}
        {:retry :conflict}))))

(defn validate!
  "Checks the `outcome`, a value or an exception, of an attempt on `states` with `basis`. `reads` maps the sources that
  it read to their Notes. Returns nil if the outcome stands, and otherwise the reason to `:retry`, perhaps with a new
  `:basis`. Blocks, and throws like a read if the `:consistency` demands an answer that the cluster does not give."
  [^Cache cache basis states reads outcome {:keys [consistency] :as opts}]
  (let [sources   (keys reads)
        routes    (partitions/routes (.-rt cache))
        unchecked (reduce dissoc reads (confirmed cache basis sources))]
    (cond
      (or (empty? unchecked) (= :local consistency))
      nil

      ;; A cut is older than the rest of the snapshot, even within one partition.
      (or (:cut basis) (cut/spanning? cache sources))
      (across-partitions! cache basis states reads outcome opts)

      :else
      (let [partition (cache/owner cache (first sources))
            ;; Scopes only grow, like cuts.
            scope     (into (set sources) (filter #(= partition (cache/owner cache %))) (:sources basis))]
        (when (confirmation/confirm! cache (vec scope) opts)
          (let [now (cache/snapshot cache sources)]
            (cond
              (not (identical? routes (partitions/routes (.-rt cache)))) (recur cache basis states reads outcome opts)
              (unchanged? states now unchecked outcome)                  nil
              :else
              {:retry :stale
               :basis (when now {:states now, :sources scope, :partition partition, :routes routes})})))))))
