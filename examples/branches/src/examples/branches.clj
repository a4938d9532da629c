(ns examples.branches
  "A bank with eight branches. It was written for one log, and knows nothing about partitions."
  (:require [quorate.data :as d]
            [quorate.locks :as locks]
            [quorate.queues :as q])
  (:import (java.io Closeable)))

(set! *warn-on-reflection* true)

(def branches [:athens :berlin :dublin :lisbon :madrid :oslo :prague :vienna])

(defn open
  "Opens the bank in `store`. An account is `[branch number]`."
  [store]
  {:store      store
   :balances   (into {} (map (juxt identity #(d/map store %))) branches)
   :in-transit (d/map store :in-transit)
   :statements (d/map store :statements)
   :payments   (q/queue store :payments)})

(defn deposit! [{:keys [balances]} [branch number] amount]
  (swap! (balances branch) update number (fnil + 0) amount)
  nil)

(defn- withdraw! [{:keys [balances] :as bank} [branch number :as account] amount]
  (when (<= amount (get @(balances branch) number 0))
    (deposit! bank account (- amount))
    true))

(defn transfer!
  "Moves `amount` at once. Returns true, or nil if the funds are insufficient."
  [{:keys [store] :as bank} from to amount]
  (d/dosync [store {:consistency :linearizable}]
    (when (withdraw! bank from amount)
      (deposit! bank to amount)
      true)))

(defn pay!
  "Like [[transfer!]], but the money is in transit until a worker credits it."
  [{:keys [store in-transit payments] :as bank} from to amount]
  (let [id (random-uuid)]
    (d/dosync [store {:consistency :linearizable}]
      (when (withdraw! bank from amount)
        (swap! in-transit assoc id amount)
        (q/put! payments {:id id, :to to})
        true))))

(defn start-clearing!
  "Starts a worker that credits each payment exactly once."
  ^Closeable [{:keys [store in-transit payments] :as bank}]
  (q/work! payments
           (fn [job]
             (let [{:keys [id to]} @job]
               (d/dosync store
                 (deposit! bank to (get @in-transit id))
                 (swap! in-transit dissoc id)
                 (q/done! job))))))

(defn total
  "All the money in the bank."
  [{:keys [store balances in-transit]}]
  (d/dosync store
    (transduce (mapcat (comp vals deref)) + (cons in-transit (vals balances)))))

(defn issue-statement!
  "Records the total under the next statement number, and returns that number. The lock keeps the numbers unique."
  [{:keys [store statements] :as bank}]
  (with-open [^Closeable grant (locks/acquire!! store :statements)]
    (let [number (inc (count @statements))
          sum    (total bank)]
      (d/dosync [store {:while grant}]
        (swap! statements assoc number sum))
      number)))
