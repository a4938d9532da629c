(ns quorate.impl.locks.permits
  "Callers of one lock that name different numbers of permits, as they do while a deploy changes that number. Each is
  admitted only within the smallest number among itself and those ahead of it. The engine applies that rule to waiting
  claims, in `coordination/wait_queues/admission.rs`."
  (:require [clojure.tools.logging :as log]
            [quorate.impl.futures :as futures]
            [quorate.impl.locks.entries :as entries]
            [quorate.impl.per-node :refer [defstate]]))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const interval-ns "How often a process compares its number for one semaphore." 60000000000)
(def ^:private ^:const remembered-max "Bounds the memory for semaphores that are no longer used." 4096)

(defn holders
  "How many of a lock's callers hold it, given the `numbers` that they named, in order of arrival."
  ^long [numbers]
  (->> (rest (reductions min Long/MAX_VALUE numbers))
       (map-indexed #(< (long %1) (long %2)))
       (take-while true?)
       count))

(defstate ^:private compared
  "An atom of a map from `[lock-id permits]` to the time of the last comparison, or to `:warned`."
  [_]
  (atom {}))

(defn- due! [rt k]
  (let [now    (System/nanoTime)
        due?   #(let [at (get % k)] (or (nil? at) (and (number? at) (< interval-ns (- now (long at))))))
        record #(if (due? %) (assoc (when (< (count %) remembered-max) %) k now) %)]
    (due? (first (swap-vals! (compared rt) record)))))

(defn compare!
  "Warns once if another caller of the semaphore names another number than `permits`. Does not block. A plain lock costs
  nothing: of two numbers that differ, one is a semaphore's."
  [rt lock-name permits]
  (when-let [lock-id (when (< 1 (long permits)) (entries/lock-id lock-name))]
    (when (due! rt [lock-id permits])
      (futures/on-complete!
       (futures/attempt #(entries/scan rt (entries/prefix lock-id) {:consistency :local}))
       (fn [page failure]
         (some-> failure (log/debug "Failed to compare the permits of a semaphore's callers."))
         (when-let [other (first (remove #{permits} (keep (comp entries/permits :value) (:entries page))))]
           (swap! (compared rt) assoc [lock-id permits] :warned)
           (log/warn (str "The lock " (pr-str lock-name) " is acquired with " permits " permits here, and with " other
                          " by another caller. Each caller is admitted only within the smallest number among itself"
                          " and those ahead of it. Use the same number everywhere."))))))))
