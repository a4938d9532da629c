(ns quorate.impl.data.sends
  "Changes for which nobody waits. They happen in the order in which they were sent; all that are waiting become one change."
  (:require [quorate.impl.codec.errors :as errors]
            [quorate.impl.data.change :as change]
            [quorate.impl.reloadable :refer [deftype-once]]
            [quorate.impl.threads.runner :as runner]
            [quorate.impl.threads.task-queues :as task-queues])
  (:import (java.util ArrayList)
           (java.util.concurrent LinkedBlockingQueue)
           (quorate.impl Answer)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const waiting-max "Changes of one reference that wait." 65536)

(deftype-once Sends [lane callbacks ^LinkedBlockingQueue waiting])

(deftype-once ^:private Sent [f ^Answer answer])

(defn sends
  "An empty queue, worked off on the pool of the node `rt`."
  [{:keys [pool callbacks] :as _rt}]
  (Sends. (task-queues/lane pool) callbacks (LinkedBlockingQueue. (int waiting-max))))

(defn- one-after-another
  "`[value results]` after the functions of `all`, beginning with `value`. The results are pairs of a new value and an exception, one of them
  nil; a function that throws changes nothing."
  [all check value]
  (reduce (fn [[value results] ^Sent sent]
            (try
              (let [new ((.-f sent) value)]
                (check new)
                [new (conj results [new nil])])
              (catch Throwable t
                [value (conj results [nil t])])))
          [value []] all))

(defn- answer!
  "Completes the answers of `all` with `results`, pairs of a value and an exception. Not on this thread: what depends on one may wait for the next change."
  [^Sends sends all results]
  (runner/offer-each! (.-callbacks sends)
                      (fn [[^Sent sent [value failure]]]
                        (if failure
                          (.completeExceptionally ^Answer (.-answer sent) failure)
                          (.complete ^Answer (.-answer sent) value)))
                      (mapv vector all results)))

(defn- make!
  "Makes the changes `all`, a vector, as one. If they are too large for that, makes the first half and then the second. `(change! f)` changes the
  reference by `(f look)`, `check` is its validator, and `plain` ends the notes of a value."
  [sends all change! check plain]
  (let [results (volatile! nil)]
    (try
      (change! (fn [look]
                 (let [[value found] (one-after-another all check (look))]
                   (vreset! results found)
                   (if (every? second found) change/same value))))
      (answer! sends all (map (fn [[value failure]] [(when-not failure (plain value)) failure]) @results))
      (catch Throwable t
        (let [half (quot (count all) 2)]
          (if (and (pos? half) (= :raft/too-large (:error (ex-data t))))
            (do (make! sends (subvec all 0 half) change! check plain)
                (make! sends (subvec all half) change! check plain))
            (answer! sends all (repeat [nil t]))))))))

(defn- work-off!
  "Makes all waiting changes. For the rest see [[make!]]."
  [^Sends sends change! check plain]
  (let [all (ArrayList.)]
    (.drainTo ^LinkedBlockingQueue (.-waiting sends) all)
    (when-not (.isEmpty all)
      (make! sends (vec (.toArray all)) change! check plain))))

(defn send!
  "Queues the change by `f`, a function of the present value. Returns a CompletableFuture of the new value. For the rest see [[make!]].
  Throws ex-info `:raft/overloaded`, `:raft/shutdown`."
  ^Answer [^Sends sends f change! check plain]
  (let [answer (Answer.)]
    (when-not (.offer ^LinkedBlockingQueue (.-waiting sends) (Sent. f answer))
      (throw (errors/error :raft/overloaded
                           (str waiting-max " changes of this reference wait already. Wait for some to finish, then retry.")
                           {:limit waiting-max})))
    ;; A full lane has enough tasks, since each of them takes all that waits.
    (when (= :ended (task-queues/offer! (.-lane sends) (fn [] (work-off! sends change! check plain))))
      (throw (errors/error :raft/shutdown "The store was closed.")))
    answer))
