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

(def ^:private ^:const tries "How often a difference that chance decides is looked for, before it counts as absent." 10)
(def ^:private ^:const repeats "Runs that tell a state outside the reducer's from a clock or random numbers." 12)
(def ^:private ^:const second-ms "Long enough for a clock that is read in seconds to advance." 1100)

;; ------------------------------------------------------------------------------------------------------ finding

(defn- differs
  "The first difference of `variant`. Lets the clock advance before, so that no two replicas read the same time."
  [reference variant]
  (when (= :again variant)
    (Thread/sleep 1))
  (replica/difference reference variant))

(defn- encoded [rules entries]
  (mapv #(codec/encode (:entry-types rules) %) entries))

(defn- found-by
  "The difference that `variant` shows for `entries`, or nil. Chance may decide it with `:again`, so that gets up to `times` runs."
  ([rules seed entries variant] (found-by rules seed entries variant tries))
  ([rules seed entries variant times]
   (let [bodies (encoded rules entries)]
     (some (fn [_] (differs (replica/reference rules seed bodies) variant))
           (range (if (= :again variant) times 1))))))

(defn- first-difference
  "`[variant difference]` for the first variant that shows a difference, or nil. Their order matters: a reducer that reads a clock differs in each
  of them."
  [reference]
  (some (fn [variant]
          (when-let [found (differs reference variant)]
            [variant found]))
        [:again :reordered :restored]))

(defn- shortened
  "The shortest part of `entries` for which `variant` shows a difference, and that difference. If it does not show again, as with a clock that is
  read in seconds, or a state outside that has changed for good, all entries up to the difference `found` stay."
  [rules seed entries variant found]
  (let [entries (subvec entries 0 (inc (long (:at found))))
        shrunk  (fn [entries times]
                  (shrink/shortest #(some? (found-by rules seed % variant times)) entries))
        ;; One run for each of many sequences first, which is quick; then several for each of the few that are left.
        less    (cond-> (shrunk entries 1)
                  (= :again variant) (shrunk tries))]
    (if-let [again (found-by rules seed less variant)]
      [less again]
      [entries found])))

;; --------------------------------------------------------------------------------------------------- explaining

(defn- amount
  "A number that shows whether `x` grows evenly from call to call: itself, the number in a text, or the size of a collection."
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
  "True if a state that the reducer keeps somewhere else explains the difference `found` at `path`: it changes with each run, but not with the
  time between two runs, as a clock does."
  [rules seed entries {:keys [at part]} path]
  (let [bodies (encoded rules entries)
        after  (fn [ms]
                 (Thread/sleep (long ms))
                 (-> (replica/reference rules seed bodies) :steps (get at) (get part) (at-path path)))
        values (mapv after (range repeats))]
    (and (steady? values)
         (steady? (conj values (after second-ms))))))

(def ^:private said
  {:clock-or-random "It probably uses a clock or random numbers: use :time-ms and :seed of its context."
   :outside-state   "It probably keeps something outside its state, such as an atom, or changes a value in place: the state must hold all that it needs."
   :order           "It depends on the order of a map or set: sort the keys, or keep a vector."
   :record          "A record in the state does not come back as that record from a snapshot: look at its :writers and :readers."
   :changed         "A part of the state comes back from a snapshot as something else: look at its :writers and :readers."
   :lost            "It uses something that a snapshot does not keep, such as metadata, or the class of a number or a sequence."})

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
  "The keys that tell what is wrong, from a difference that `variant` showed."
  [rules seed entries variant {:keys [part values refusal] :as found}]
  (if refusal
    (let [{:keys [path] c :class} (ex-data refusal)]
      {:mistake    (if (and c (isa? c clojure.lang.IRecord)) :record :unreadable)
       :message    (str "A snapshot cannot hold the state. " (machine/said refusal))
       :difference (into [:state] path)})
    (let [[path one other :as where] (difference/first-difference (same-as rules) (first values) (second values))
          mistake (mistake rules seed entries variant found where)]
      {:mistake    mistake
       :message    (said mistake)
       :difference (into [part] path)
       :values     [one other]})))

(defn- confirmed
  "The variant that shows a difference again. `variant` may have shown it by chance, if a clock advanced or a random number was another one."
  [rules seed entries variant]
  (if (found-by rules seed entries :again)
    :again
    (if (found-by rules seed entries variant) variant :again)))

(defn- report [rules seed entries variant found]
  (let [variant         (confirmed rules seed entries variant)
        [entries found] (shortened rules seed entries variant found)]
    (merge {:ok? false, :seed seed, :entries entries}
           (explained rules seed entries variant found))))

;; -------------------------------------------------------------------------------------------------------- whole

(defn- run
  "Adds the run of a seed to `so-far`; ends with a report of the first difference."
  [rules entries-of {:keys [sound?] :as so-far} seed]
  (let [entries   (entries-of seed)
        reference (replica/reference rules seed (encoded rules entries))]
    (if-let [[variant found] (first-difference reference)]
      (reduced (report rules seed entries variant found))
      (let [{:keys [failure results?]} (replica/failures reference)]
        {:first-run (or (:first-run so-far) {:seed seed, :entries entries, :reference reference})
         :failure   (or (:failure so-far) failure)
         :sound?    (or sound? results?)}))))

(defn- looked-at-again
  "A report if the first run gives something else at the end of the check: then a clock has advanced that is read in seconds."
  [rules {:keys [seed entries reference]}]
  (when-let [found (some-> reference (differs :again))]
    (report rules seed entries :again found)))

(defn check
  "Checks the reducer of `rules`, see [[replica/reference]], with the entries of each of `seeds`. `entries-of` is from [[entries/source]].
  `:entry-types` in `rules` are [[codec/types]]. Returns what `quorate.test/check-reducer` does."
  [rules entries-of seeds]
  (let [{:keys [ok? first-run failure sound?] :as found} (reduce (partial run rules entries-of) nil seeds)]
    (if (false? ok?)
      found
      (do
        (when (and failure (not sound?))
          (log/warn "The reducer failed for every entry, so the check says little. The first failure:" (machine/said failure)))
        (or (looked-at-again rules first-run)
            {:ok? true})))))
