(ns quorate.history
  "A history test of transactions, updates, cached reads and locks, through the Clojure and Java APIs of members and
  clients. `make history` runs it.

  A seed determines the phases and each thread's choices, but not thread scheduling."
  (:require [clojure.java.io :as io]
            [clojure.pprint :as pprint]
            [quorate.clusters :as clusters]
            [quorate.history.bank :as bank]
            [quorate.history.check :as check]
            [quorate.history.load :as load]
            [quorate.history.locks :as locks]
            [quorate.history.phases :as phases]
            [quorate.history.world :as w])
  (:import (java.io Closeable)
           (java.util ArrayList Collections Random SplittableRandom)
           (java.util.logging Level Logger)))

(set! *warn-on-reflection* true)

(defn plan
  "Every phase once, and then `more`. The first is calm, and the order of the rest depends on `seed`."
  [seed more]
  (let [random (SplittableRandom. (long seed))
        add    (fn [plan _]
                 (conj plan (bank/pick random (for [[phase {:keys [at-most]}] (sort-by key phases/phases)
                                                    :when (not= at-most (count (filter #{phase} plan)))]
                                                phase))))
        all    (ArrayList. ^java.util.Collection (reduce add (vec (sort (keys phases/phases))) (range more)))]
    (Collections/shuffle all (Random. (.nextLong random)))
    (into [:calm] all)))

;; ----------------------------------------------------------------------------------------------------- coverage

(def ^:private required
  "What members and clients must each have done several times for a run to count."
  (concat (for [[kind {:keys [writes]}] bank/operations] [kind (if writes :wrote :read)])
          (for [kind [:refusal :thrown-refusal :compare-and-set]] [kind :read])
          (for [api [:clojure :java], level bank/levels, outcome [:wrote :read]]
            [api level outcome])
          (for [[thrower {:keys [clojure?]}] bank/throwers, api (if clojure? [:clojure] [:clojure :java])]
            [api thrower])
          (for [flavour locks/flavours] [:lock flavour])))

(defn- coverage
  "How often each role did each of the `required` things successfully."
  [world]
  (frequencies
   (concat (for [{:keys [role kind api level] :as op} (filter w/ok? @(:ops world))
                 :let [outcome (if (w/wrote? op) :wrote :read)]
                 what [[kind outcome] [api level outcome] [api (:thrower (bank/operations kind))]]]
             [role what])
           (for [{:keys [role flavour]} (locks/kept @(:holds world) @(:reports world))]
             [role [:lock flavour]]))))

(defn- lacking [world]
  (let [counts (coverage world)]
    (for [role [:member :client], what required :when (< (counts [role what] 0) 3)]
      [role what])))

(defn- handovers [done]
  (remove nil? (mapcat :handovers (filter :calm? done))))

;; ------------------------------------------------------------------------------------------------------ running

(defn- execute!
  "Runs the phases under load, and adds them to the atom `done`. Calm ones follow until everything has been covered,
  which takes longer on a slow machine."
  [world seed plan done]
  (let [random (SplittableRandom. (long seed))
        stop!  (load/start! world (.split random))
        phase! #(swap! done conj (phases/run-phase! world (.split random) %))]
    (try
      (run! phase! plan)
      (loop [left 30]
        (let [missing (cond-> (lacking world) (< (count (handovers @done)) 10) (conj :handovers))]
          (when (and (seq missing) (w/check! world (pos? left) :too-few-operations {:lacking missing}))
            (phase! :calm)
            (recur (dec left)))))
      (finally (stop!)))))

(defn- quietly
  "Calls `f` without logging what :error-fn gets, which [[run]] checks instead."
  [f]
  (let [logger (Logger/getLogger "quorate.impl.threads.report")
        level  (.getLevel logger)]
    (.setLevel logger Level/OFF)
    (try (f)
         (finally (.setLevel logger level)))))

(defn- unexpected? [{:keys [ended error]}]
  (not (or ended (#{:raft/unavailable :kv/session-expired :locks/lost} (bank/error-of error)))))

(defn run
  "Executes `plan` on a new cluster. Returns the `:violations`, the `:phases` that were completed, and how many outcomes
  were `:checked` against each model. After a violation, `target/history/SEED` has the history."
  [seed plan]
  (let [world     (w/world)
        done      (atom [])
        directory (doto (io/file "target" "history" (str seed)) clusters/delete-tree)]
    (quietly #(with-open [^Closeable _ (:cluster world)]
                (try
                  (w/populate! world)
                  (execute! world seed plan done)
                  (catch Exception e
                    (w/check! world false :phase-failed {:phase (get plan (count @done)), :exception e})))))
    (doseq [report @(:reports world)]
      (w/check! world (not (unexpected? report)) :unexpected-report report))
    (w/check! world (every? true? (handovers @done)) :still-locked-after-unlock {})
    (let [[ops holds reports splits] (map (comp deref world) [:ops :holds :reports :splits])
          violations (vec (concat @(:violations world)
                                  (check/violations directory ops @done splits)
                                  (locks/violations holds reports)))]
      (if (seq violations)
        (doseq [[file lines] {"ops.edn" ops, "holds.edn" holds, "reports.edn" reports, "phases.edn" @done}]
          (spit (io/file directory file) (apply str (map prn-str lines))))
        (clusters/delete-tree directory))
      {:violations violations
       :phases     @done
       :checked    (assoc (frequencies (map #(check/model @done %) (filter w/ok? ops)))
                          :during-reload (count (filter (every-pred w/ok? :during-reload?) ops))
                          :holds (count (locks/kept holds reports))
                          :overtaken-holds (count (locks/overtaken holds))
                          :handovers (count (handovers @done)))})))

(defn examples
  "One violation of each kind, since a fault tends to cause many."
  [violations]
  (map first (vals (group-by (juxt :violation :kind) violations))))

(defn- passes? [seed more]
  (let [{:keys [violations phases checked]} (run seed (plan seed more))]
    (println "Seed" seed (if (seq violations) "FAILED" "passed") "after" (frequencies (map :phase phases))
             "with" checked)
    (when (seq violations)
      (run! pprint/pprint (examples violations))
      (println (str "To repeat it: make history SEEDS=1 FROM=" seed " PHASES=" more)))
    (empty? violations)))

(defn -main
  "Takes the first seed, the number of seeds, and the number of phases that each runs in addition to one of each kind."
  [& args]
  (let [[from seeds more] (map parse-long args)
        failed (count (remove #(passes? % more) (range from (+ from seeds))))]
    (println (- seeds failed) "passed," failed "failed")
    (System/exit (min 1 failed))))
