(ns quorate.impl.queues.consuming.holdings
  "The jobs of one queue that this process knows it holds, and their reconciliation with the store. Polling the local
  replica, unlike a watch, costs nothing per job."
  (:require [quorate.impl.futures :as futures]
            [quorate.impl.queues.consuming.job :as job]
            [quorate.impl.queues.storage.catalog :as catalog]
            [quorate.impl.queues.storage.layout :as layout]
            [quorate.impl.queues.storage.ops :as ops])
  (:import (java.util LinkedHashMap Map)
           (quorate.impl Answer)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const checks-max "Jobs looked up per [[check!]]." 256)
(def ^:private ^:const lookup-timeout-ms 10000)

(defn holdings
  "Jobs by their state atom, least recently checked first."
  []
  (LinkedHashMap. 16 (float 0.75) true))

(defn- id [job]
  (:state (:inside job)))

(defn jobs [^Map holdings]
  (locking holdings (vec (.toArray (.values holdings)))))

(defn size ^long [^Map holdings]
  (long (locking holdings (.size holdings))))

(defn none? [^Map holdings]
  (locking holdings (.isEmpty holdings)))

(defn add!
  "Registers and returns the jobs for the claimed `entries`."
  [^Map holdings queue entries token sent-ns]
  (let [claim {:token token, :sent-ns sent-ns, :forget! #(locking holdings (.remove holdings (id %)))}
        jobs  (mapv #(job/job queue % claim) entries)]
    (locking holdings
      (run! #(.put holdings (id %) %) jobs))
    jobs))

(defn- look-up!
  "Only a scan leaves out the job's value."
  [queue {{:keys [held token]} :inside, :as job}]
  (futures/then (futures/attempt #(layout/page! queue :local held {:limit 1, :keys-only? true}))
                (fn [{:keys [revision entries]}]
                  (when (and (>= (long revision) (long token)) (not= token (:mod-revision (first entries))))
                    (job/gone! job)))))

(defn check!
  "Looks for lost jobs among those held for `min-ms`. Returns a future. A later check repeats a failed lookup."
  ^Answer [^Map holdings queue ^long min-ms]
  (let [old? #(<= (* 1000000 min-ms) (- (System/nanoTime) (long (:sent-ns (:inside %)))))]
    (futures/all (vec (for [job   (take checks-max (filter old? (jobs holdings)))
                            :when (locking holdings (.get holdings (id job)))]
                        (look-up! (assoc queue :timeout-ms lookup-timeout-ms) job))))))

(defn release-unknown!
  "Releases the jobs that this session took with a claim whose result never arrived. No claim may be in flight. Tokens
  identify the known jobs, because that claim may have retaken the place of one that is still registered."
  ^Answer [holdings {:keys [held] :as queue}]
  (let [tokens (into #{} (map (comp :token :inside)) (jobs holdings))
        known  (comp (filter (comp tokens :mod-revision)) (map #(layout/suffix-of held (:key %))))]
    (futures/then (layout/reduce-pages! queue :linearizable held {:keys-only? true} #(into %1 known %2) [])
                  #(catalog/remove-all! queue :release (ops/release-except queue %)))))
