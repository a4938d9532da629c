(ns quorate.impl.queues.opening.notes
  "What this process remembers about logs and queues, so as not to repeat a warning or a check. Forgetting a note is
  harmless."
  (:require [quorate.impl.per-node :refer [defstate]]))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const logs-max "Bounds the notes about logs that other processes have deleted." 8192)

(defstate all
  "An atom of a map from each note to `{id name}` of the logs that have it."
  [_]
  (atom {}))

(defn has?
  "True if the log has `note`."
  [{:keys [rt id]} note]
  (contains? (get @(all rt) note) id))

(defn add!
  "Adds `note` to `log`. Returns true if it is new."
  [{:keys [rt id name] :as log} note]
  (and (not (has? log note))
       (let [[old] (swap-vals! (all rt) update note #(assoc (when (< (count %) logs-max) %) id name))]
         (not (contains? (get old note) id)))))

(defn- without [notes note id]
  (if-let [left (not-empty (dissoc (get notes note) id))]
    (assoc notes note left)
    (dissoc notes note)))

(defn remove!
  "Removes `note`, or all notes, from the log."
  ([{:keys [rt id]}]
   (swap! (all rt) (fn [notes] (reduce #(without %1 %2 id) notes (keys notes)))))
  ([{:keys [rt id]} note]
   (swap! (all rt) without note id)))

(defn take-names!
  "Removes `note` from all logs and returns their names."
  [rt note]
  (vals (get (first (swap-vals! (all rt) dissoc note)) note)))
