(ns quorate.history.load
  "The threads that use the bank and the lock while the phases run."
  (:require [quorate.history.bank :as bank]
            [quorate.history.locks :as locks]
            [quorate.history.world :as w])
  (:import (java.util SplittableRandom)))

(set! *warn-on-reflection* true)

(def ^:private kinds
  (into [:transfer :transfer :skewed-transfer :whole-transfer :refusal :thrown-refusal :rollback :read :whole-read
         :audit :swap :throwing-swap :invalid-swap :compare-and-set :timed-deref]
        (keys bank/catching-operations)))

(def ^:private follow-up-kinds
  (into [:refusal :refusal :thrown-refusal :rollback :read :throwing-swap :invalid-swap :compare-and-set :timed-deref]
        (keys bank/catching-operations)))

(defn- any-operation!
  "Leaves the first transfer that reads a whole map to the phase :whole-map."
  [world random process]
  (let [kind     (bank/pick random kinds)
        declared @(:declared world)]
    (w/perform! world process
                (cond
                  (not= :whole-transfer kind) (bank/random-op random kind nil)
                  (empty? declared)           (bank/random-op random :transfer nil)
                  :else (bank/random-op random kind {:from (first (bank/maps (bank/pick random declared)))})))))

(defn- cached-read!
  "Has its own thread, so that it goes on while the other operations wait for a reload or a leader."
  [world random process]
  (w/perform! world process
              (if (bank/pick random [true false])
                (bank/random-op random :deref nil)
                (bank/random-op random :audit {:level :local
                                               :among (bank/pick random (bank/logs (count @(:splits world))))}))))

(defn- follow-up!
  "Deposits through one process, and at once relies on the deposit in another, whose cache is likely to lack it."
  [world random]
  (let [reachable (vals (sort-by key (apply dissoc @(:processes world) @(:cut-off world))))
        kind      (bank/pick random follow-up-kinds)
        {:keys [from to] :as op} (bank/random-op random kind nil)]
    (when (next reachable)
      (let [one     (bank/pick random reachable)
            deposit (w/perform! world one (bank/random-op random :transfer {:from to, :to from}))
            number  (:number (peek (:steps deposit)))]
        (when (w/ok? deposit)
          (w/perform! world (bank/pick random (remove #(identical? one %) reachable))
                      (assoc op :minimum (bank/balance number), :expected number)))))))

(defn start!
  "Starts the load. Returns a function that stops it and waits for the threads."
  [world ^SplittableRandom seeds]
  (let [over    (promise)
        repeat! (fn [pause-ms f]
                  (let [random (.split seeds)]
                    (future
                      (while (not (deref over (.nextLong random (* 2 (long pause-ms))) false))
                        (f random)))))
        threads (into [(repeat! 15 #(follow-up! world %))]
                      (for [process-name w/names
                            [pause-ms f] [[100 any-operation!] [15 cached-read!] [200 locks/take-turn!]]]
                        (repeat! pause-ms #(some->> (w/process world process-name) (f world %)))))]
    (fn []
      (deliver over true)
      (doseq [thread threads]
        (w/check! world (not= ::hangs (deref thread w/patience-ms ::hangs)) :operation-hangs {})))))
