(ns quorate.cluster.outbox-history
  "Checks what the servers of `quorate.cluster.outbox-test` have shown against one history.

  The history is a journal of numbers: a payment's id, its negative for the settlement, and 0 for the conversion from
  euros to cents. Each payment is one euro. A server shows a state as `{:length :hash :balance :outbox}`, where the
  first two are those of its journal."
  (:require [clojure.test :refer [is]]))

(set! *warn-on-reflection* true)

(def opening-balance 1000000)

(defn- step [{:keys [euro] :as state} item]
  (let [state (-> state
                  (update :length inc)
                  (update :hash #(unchecked-int (+ (* 31 %) (Long/hashCode item)))))]
    (cond
      (pos? item) (-> state (update :balance - euro) (update :outbox conj item))
      (neg? item) (update state :outbox disj (- item))
      :else       (-> state (update :balance * 100) (assoc :euro 100)))))

(defn- states
  "The state for each length of `journal`."
  [journal]
  (mapv #(dissoc % :euro)
        (reductions step {:length 0, :hash 1, :balance opening-balance, :outbox #{}, :euro 1} journal)))

(defn- none [what violations]
  (is (= [] (take 5 violations)) what))

(defn- check-answers [lengths states answers]
  (none "each confirmed payment is in the history, with the balance that its caller was told"
        (filter (fn [[id {:keys [result]}]] (and result (not= result (:balance (get states (lengths id)))))) answers))
  (none "no payment that was reported as failed is in the history"
        (filter (fn [[id {:keys [error]}]] (and error (not (#{:raft/command-timeout :killed} error)) (lengths id)))
                answers)))

(defn- check-reads [lengths reads]
  (none "a linearizable read has each payment that was confirmed before it"
        (filter (fn [{:keys [state after]}] (< (:length state) (lengths after 0))) reads)))

(defn- check-process [states {:keys [server floor local watched]}]
  (doseq [[what shown] {"local reads" local, "watched states" watched}]
    (none (str "the " what " of " server " are in the history")
          (remove #(= % (get states (:length %))) shown))
    (none (str "the " what " of " server " never go back, not even to before its restart")
          (filter #(apply > %) (partition 2 1 (cons floor (map :length shown)))))))

(defn check
  "Checks the observations so far against `journal`, through `clojure.test`:

      :answers    from the ids of payments to their `{:result balance}` or `{:error code}`
      :reads      linearizable ones, `{:state :after}`, with the id of the payment that was last confirmed before
      :processes  `{:server :floor :local :watched}`: the length that its disk had, and the states that it showed
      :sent       how often each payment was sent
      :earlier    the `:journal` and `:sent` of the last check, when every payment had been settled"
  [journal {:keys [answers reads processes sent earlier]}]
  (let [states  (states journal)
        lengths (into {} (keep-indexed #(when (pos? %2) [%2 (inc %1)])) journal)]
    (none "the history is never rewritten"
          (remove #(apply = %) (map vector (:journal earlier) (concat journal (repeat nil)))))
    (none "no payment or migration happens twice"
          (filter (fn [[item n]] (and (not (neg? item)) (< 1 n))) (frequencies journal)))
    (check-answers lengths states answers)
    (check-reads lengths reads)
    (none "linearizable reads are in the history" (remove #(= % (get states (:length %))) (map :state reads)))
    (run! #(check-process states %) processes)
    (none "exactly the payments of the history were sent"
          (remove #(and (lengths %) (sent %)) (concat (keys lengths) (keys sent))))
    (none "no settled payment is sent again" (remove (fn [[id n]] (= n (sent id))) (:sent earlier)))))
