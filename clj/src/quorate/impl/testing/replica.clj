(ns quorate.impl.testing.replica
  "Runs a reducer as a node would, but without an engine: encoded entries go through the real state machine, and
  snapshots are kept in memory.

  A *reference* replica applies all entries. A second replica repeats them while its state is perturbed in ways that
  must not matter; see [[variants]]. The two are compared with the hash that clusters use to detect divergence."
  (:require [quorate.impl.codec :as codec]
            [quorate.impl.machine :as machine]
            [quorate.impl.machine.digests :as digests]
            [quorate.impl.testing.reordered :as reordered])
  (:import (java.util Random)
           (quorate.impl Span)
           (quorate.impl.codec.records Entry)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:const state-bytes-max "Largest state, as EDN, that a check accepts." (* 16 1024 1024))

(def ^:private ^:const checkpoints-max
  "Maximum comparison points. In longer sequences, they are sampled using the seed."
  64)

;; ----------------------------------------------------------------------------------------------------- entries

(def ^:private ^:const first-time-ms "The leader's clock at the first entry, 2024-01-01." 1704067200000)

(defn- committed
  "The encoded entries `bodies` as a node gets them from its engine. The seed determines terms, times and submitters. A
  new leader's clock may be behind the last one's."
  [^long seed bodies]
  (let [random (Random. seed)]
    (loop [index 1, term 1, time-ms (long first-time-ms), bodies (seq bodies), found (transient [])]
      (if-let [[^bytes body & more] bodies]
        (let [elected? (zero? (.nextInt random 16))
              term     (if elected? (inc term) term)
              time-ms  (+ time-ms (.nextInt random 1000) (if elected? -1000 0))
              entry    (Entry. index term time-ms (.nextLong random) false (inc (.nextInt random 3)) 1 index
                               (Span. body 0 (alength body)))]
          (recur (inc index) term time-ms more (conj! found entry)))
        (persistent! found)))))

(defn- checkpoints
  "The positions at which replicas are compared: the last entry and up to [[checkpoints-max]] others."
  [^long seed ^long n]
  (if (<= n (long checkpoints-max))
    (set (range n))
    (let [random (Random. seed)]
      (into #{(dec n)} (repeatedly checkpoints-max #(.nextInt random (int n)))))))

;; ---------------------------------------------------------------------------------------------------- comparing

(defn- snapshot [{:keys [types]} state]
  (codec/through-snapshot types state state-bytes-max))

(defn- checked-hash
  "The hash of `state`. Throws ex-info `:raft/unreadable` or `:raft/too-large` if a snapshot cannot hold it."
  ^long [{:keys [writers] :as rules} state]
  (snapshot rules state)
  (digests/state-hash state writers))

(def variants
  "Perturbations applied to the second replica's state after an entry."
  {:again     (fn [_ state] state)                       ; a plain rerun
   :reordered (fn [_ state] (reordered/reordered state)) ; reversed maps and sets
   :restored  snapshot})                                 ; a snapshot round trip

(defn- machine-with [{:keys [reducer types migrate]} state version]
  (doto (machine/reducer-machine "test" reducer state types (fn [_ _]) migrate)
    (machine/set-version! version)))

(defn- first-machine [{:keys [initial-state versions] :as rules}]
  (machine-with rules initial-state (:from versions 0)))

;; ----------------------------------------------------------------------------------------------------- replicas

(defn- applied
  "Applies entry `i`. Returns the state and result, with their hashes at a checkpoint, or a difference if the state
  cannot be serialized."
  [{:keys [rules entries checkpoint?]} machine i]
  (let [result (machine/step! machine (nth entries i))
        state  (machine/current machine)
        done   {:state state, :result result}]
    (if (checkpoint? i)
      (try
        (assoc done :state-hash (checked-hash rules state), :result-hash (digests/result-hash rules result))
        (catch Exception e {:at i, :part :state, :refusal e}))
      done)))

(defn- step
  "Like [[applied]], after the upgrade if that precedes entry `i`."
  [{:keys [rules upgrade-at] :as run} machine i]
  (if-let [failure (when (= i upgrade-at)
                     (machine/failure-of #(machine/migrate! machine (:to (:versions rules) 0))))]
    {:at i, :part :state, :refusal failure, :migration? true}
    (applied run machine i)))

(defn reference
  "Applies the encoded `entries` with contexts derived from `seed`. Returns the input for [[difference]], which
  includes a `:difference` if the state cannot be serialized. `rules` has `:reducer`, `:initial-state`, `:writers`,
  `:types` (see [[codec/machine-types]]), `:migrate`, and the machine `:versions`, `{:from :to}`."
  [rules seed entries]
  (let [run     {:rules       rules
                 :entries     (committed seed entries)
                 :checkpoint? (checkpoints seed (count entries))
                 :upgrade-at  (mod seed (max 1 (count entries)))}
        machine (first-machine rules)]
    (loop [i 0, steps []]
      (if (= i (count entries))
        (assoc run :steps steps)
        (let [done (step run machine i)]
          (if (:refusal done)
            (assoc run :steps steps, :difference done)
            (recur (inc i) (conj steps done))))))))

(defn- differs
  "The difference at the entry `i` between the steps of two replicas, or nil."
  [i one other]
  (when-let [part (cond
                    (not= (:state-hash one) (:state-hash other))   :state
                    (not= (:result-hash one) (:result-hash other)) :result)]
    {:at      i
     :part    part
     :values  [(part one) (part other)]
     :failure (first (filter machine/failure? [(:result other) (:result one)]))}))

(defn- changed-state
  "Applies `variant` and returns `[state' difference]`; the difference is nil if the hash is unchanged."
  [{:keys [writers] :as rules} variant i {:keys [state state-hash]}]
  (let [state' ((variants variant) rules state)]
    [state' (when (not= state-hash (digests/state-hash state' writers))
              {:at i, :part :state, :values [state state'], :at-once? true})]))

(defn difference
  "Replays `reference` on a second replica under `variant`. Returns nil or the first difference: `:at` (the entry's
  position), `:part` (`:state` or `:result`), both `:values`, the entry's `:failure` on either replica, and
  `:at-once? true` if the variant itself changed the state. If the state cannot be serialized, `:refusal`, an ex-info,
  replaces `:values`."
  [{:keys [rules steps checkpoint?] :as reference} variant]
  (or (:difference reference)
      (loop [i 0, machine (first-machine rules)]
        (when (< i (count steps))
          (let [own   (step reference machine i)
                found (if (:refusal own) own (differs i (nth steps i) own))]
            (cond
              found                                         found
              (or (= :again variant) (not (checkpoint? i))) (recur (inc i) machine)
              :else (let [[state found] (changed-state rules variant i own)]
                      (or found
                          (recur (inc i) (machine-with rules state (machine/version machine)))))))))))

(defn failures
  "Returns the reducer's first `:failure`, and `:results?`, which is true if any entry succeeded."
  [reference]
  (let [results (map :result (:steps reference))]
    {:failure  (first (filter machine/failure? results))
     :results? (boolean (some (complement machine/failure?) results))}))
