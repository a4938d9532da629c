(ns quorate.impl.testing.reducer
  "Checks a reducer: runs replicas for each seed, and explains the first difference between them."
  (:require [clojure.tools.logging :as log]
            [quorate.impl.codec :as codec]
            [quorate.impl.machine :as machine]
            [quorate.impl.machine.digests :as digests]
            [quorate.impl.testing.difference :as difference]
            [quorate.impl.testing.replica :as replica]
            [quorate.impl.testing.shrink :as shrink]))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const tries "Attempts to reproduce a nondeterministic difference." 10)
(def ^:private ^:const repeats "Runs used to distinguish external state from clocks and randomness." 12)
(def ^:private ^:const second-ms "Long enough for a clock that is read in seconds to advance." 1100)

;; ------------------------------------------------------------------------------------------------------ finding

(defn- differs
  "The first difference under `variant`. Sleeps first, so that the replicas see different clock values."
  [reference variant]
  (when (= :again variant)
    (Thread/sleep 1))
  (replica/difference reference variant))

(defn- encoded [rules entries]
  (mapv #(codec/encode (:entry-types rules) %) entries))

(defn- found-by
  "The difference that `variant` exposes for `entries`, or nil. `:again` is nondeterministic, so it runs up to `times`
  times."
  ([rules seed entries variant] (found-by rules seed entries variant tries))
  ([rules seed entries variant times]
   (let [bodies (encoded rules entries)]
     (some (fn [_] (differs (replica/reference rules seed bodies) variant))
           (range (if (= :again variant) times 1))))))

(defn- first-difference
  "`[variant difference]` for the first variant that shows a difference, or nil. Their order matters: a reducer that
  reads a clock differs in each of them."
  [reference]
  (some (fn [variant]
          (when-let [found (differs reference variant)]
            [variant found]))
        [:again :reordered :restored]))

(defn- minimize
  "Shrinks `entries` and returns `[entries difference]`. If the difference cannot be reproduced, as with a coarse clock
  or a one-off change to external state, keeps all entries up to `found`."
  [rules seed entries variant found]
  (let [entries (subvec entries 0 (inc (long (:at found))))
        shrunk  (fn [entries times]
                  (shrink/shortest #(some? (found-by rules seed % variant times)) entries))
        ;; Shrink cheaply with one run per candidate, then thoroughly on what remains.
        less    (cond-> (shrunk entries 1)
                  (= :again variant) (shrunk tries))]
    (if-let [again (found-by rules seed less variant)]
      [less again]
      [entries found])))

;; --------------------------------------------------------------------------------------------------- explaining

(defn- amount
  "A magnitude for detecting steady growth: an integer itself, the first number in a string, or a collection's size."
  [x]
  (cond
    (int? x)    x
    (string? x) (some-> (re-find #"\d{1,18}" x) parse-long)
    (coll? x)   (count x)))

(defn- steady?
  "True if the values `xs` of successive runs stay the same after the first one, or grow by the same amount."
  [xs]
  (let [amounts (map amount (rest xs))]
    (or (apply = (rest xs))
        (and (every? some? amounts)
             (apply = (map (fn [a b] (- (long b) (long a))) amounts (rest amounts)))))))

(defn- at-path [value path]
  (reduce (fn [x k]
            (cond
              (map? x)        (get x k difference/absent)
              (sequential? x) (nth x k difference/absent)
              :else           (reduced difference/absent)))
          value path))

(defn- outside?
  "True if external state explains the difference at `path`: the value depends on the number of runs, not on the time
  between them."
  [rules seed entries {:keys [at part]} path]
  (let [bodies (encoded rules entries)
        after  (fn [ms]
                 (Thread/sleep (long ms))
                 (-> (replica/reference rules seed bodies) :steps (get at) (get part) (at-path path)))
        values (mapv after (range repeats))]
    (and (steady? values)
         (steady? (conj values (after second-ms))))))

(def ^:private diagnoses
  {:clock-or-random "It probably uses a clock or random numbers: use :time-ms and :seed from its context instead."
   :outside-state
   "It probably uses something outside its state, such as an atom, or mutates a value; keep all data in the state."
   :order           "It depends on the order of a map or set: sort the keys, or keep a vector."
   :record          "A record in the state does not survive a snapshot round trip; check its :writers and :readers."
   :changed         "Part of the state changes in a snapshot round trip; check its :writers and :readers."
   :lost
   "It uses something that a snapshot does not keep, such as metadata, or the class of a number or a sequence."})

(defn- mistake [rules seed entries variant {:keys [at-once?] :as found} [path one]]
  (case variant
    :again     (if (outside? rules seed entries found path) :outside-state :clock-or-random)
    :reordered :order
    :restored  (cond
                 (not at-once?) :lost
                 (record? one)  :record   ; the value before
                 :else          :changed)))

(defn- same-as [{:keys [writers]}]
  (fn [a b]
    (try
      (= (digests/state-hash a writers) (digests/state-hash b writers))
      (catch Exception _ (= a b)))))

(defn- explained
  "Diagnoses a difference exposed by `variant`."
  [rules seed entries variant {:keys [at part values refusal migration?] :as found}]
  (cond
    migration?
    {:mistake    :migration
     :message    (str "The migration fails on the state after " at " of the entries: " (machine/said refusal))
     :difference [:state]}

    refusal
    (let [{:keys [path] c :class} (ex-data refusal)]
      {:mistake    (if (and c (isa? c clojure.lang.IRecord)) :record :unreadable)
       :message    (str "A snapshot cannot hold the state. " (machine/said refusal))
       :difference (into [:state] path)})

    :else
    (let [[path one other :as where] (difference/first-difference (same-as rules) (first values) (second values))
          mistake (mistake rules seed entries variant found where)]
      {:mistake    mistake
       :message    (diagnoses mistake)
       :difference (into [part] path)
       :values     [one other]})))

(defn- confirmed
  "The variant that reproduces the difference. `variant` may have hit it by chance, through a clock or randomness."
  [rules seed entries variant]
  (if (found-by rules seed entries :again)
    :again
    (if (found-by rules seed entries variant) variant :again)))

(defn- report [rules seed entries variant found]
  (let [variant         (confirmed rules seed entries variant)
        [entries found] (minimize rules seed entries variant found)
        thrown          (or (:refusal found) (ex-cause (:failure found)))]
    (merge {:ok? false, :seed seed, :entries entries}
           (when thrown {:exception thrown})
           (explained rules seed entries variant found))))

;; ---------------------------------------------------------------------------------------------------- the check

(defn- run
  "A reducing function that checks one seed, stopping with a report at the first difference."
  [rules entries-of {:keys [sound?] :as so-far} seed]
  (let [entries   (entries-of seed)
        reference (replica/reference rules seed (encoded rules entries))]
    (if-let [[variant found] (first-difference reference)]
      (reduced (report rules seed entries variant found))
      (let [{:keys [failure results?]} (replica/failures reference)]
        {:first-run (or (:first-run so-far) {:seed seed, :entries entries, :reference reference})
         :failure   (or (:failure so-far) failure)
         :sound?    (or sound? results?)}))))

(defn- recheck
  "Repeats the first run at the end of the check, to catch clocks read in whole seconds. Returns a report or nil."
  [rules {:keys [seed entries reference]}]
  (when-let [found (some-> reference (differs :again))]
    (report rules seed entries :again found)))

(defn check
  "Checks the reducer of `rules`, see [[replica/reference]], with the entries of each of `seeds`. `entries-of` is from
  [[entries/source]]. `:entry-types` in `rules` are [[codec/types]]. Returns what `quorate.test/check-reducer` does."
  [rules entries-of seeds]
  (let [{:keys [ok? first-run failure sound?] :as found} (reduce (partial run rules entries-of) nil seeds)]
    (if (false? ok?)
      found
      (do
        (when (and failure (not sound?))
          (log/warn "The reducer failed for every entry, so the check is inconclusive. First failure:"
                    (machine/said failure)))
        (or (recheck rules first-run)
            {:ok? true})))))
