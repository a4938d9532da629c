(ns quorate.ring.api.removal
  "Checks whether a member can be removed from the cluster without losing the majority. Pure."
  (:require [clojure.string :as str]))

(set! *warn-on-reflection* true)

(defn- named [servers] (set (map :name servers)))

(defn unknown
  "An error message if `server` is not one of the `members`, `[{:name :voter} ...]`; nil if it is."
  [members server]
  (cond
    (empty? members)                            "This server has not joined a cluster yet."
    (not (contains? (named members) server))
    (str "There is no member \"" server "\"; the members are " (str/join ", " (sort (named members))) ".")))

(defn- stalled? [{:keys [status]}]
  (or (:stalled status) (seq (:stalled-partitions status))))

(defn objection
  "An error message if the voters that remain without `server`, and that are reachable and not stalled according to
  `seen`, `[{:name :reachable :status} ...]`, are no majority; nil if `server` can be removed."
  [members seen server]
  (let [left     (disj (named (filter :voter members)) server)
        here     (named (filter :reachable seen))
        silent   (sort (remove here left))
        stalled  (sort (filter left (named (filter stalled? seen))))
        answer   (- (count left) (count silent) (count stalled))
        votes?   (contains? (named (filter :voter members)) server)
        causes   (cond-> []
                   (seq silent)  (conj (str "no answer from " (str/join ", " silent)))
                   (seq stalled) (conj (str "a stalled disk on " (str/join ", " stalled))))]
    (when (and votes? (seq left) (<= (* 2 answer) (count left)))
      (str "Without " server " only " answer " of " (count left) " servers would be "
           (if (seq stalled) "working" "reachable") " (" (str/join "; " causes)
           "). That is not a quorum, so writes would stop; add ?force=true to remove it anyway."))))

(defn shrinking
  "An error message if an even number of voters would be left when `by` takes the place of `server`; otherwise nil. A
  new server is a member before it replaces one, and clusters have an odd size, so only the number tells that `by` is
  probably an old one."
  [members server by]
  (let [voters (named (filter :voter members))]
    (when (and (odd? (count voters)) (contains? voters server))
      (str "Only " (dec (count voters)) " of " (count voters)
           " servers would remain, tolerating one failure fewer: name a new server that has joined, "
           "or add ?force=true if " by " is one."))))
