(ns quorate.impl.node.claims
  "Takes back the jobs, locks and places in line whose futures a program has dropped; see [[Handover]].

  Only the garbage collector can tell that a future was dropped, and an idle JVM may not run it for hours. So it is
  asked to run when a future that timed out is holding something, or when such futures pile up."
  (:require [clojure.tools.logging :as log]
            [quorate.impl.node :as node]
            [quorate.impl.per-node :refer [defstate]]
            [quorate.impl.threads.background :as background]
            [quorate.impl.threads.runner :as runner])
  (:import (java.util Map)
           (java.util.concurrent ConcurrentHashMap)
           (java.util.concurrent.atomic AtomicBoolean AtomicLong)
           (quorate.impl Handover Handover$Owner)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const sweep-ms "The interval between sweeps, while any future is watched." 250)
(def ^:private ^:const finalizers-ms "The delay of the sweep that follows a collection." 20)
(def ^:private ^:const unread-ns "How long a value is unread before the first collection." 1000000000)
(def ^:private ^:const recheck-ns-max "The longest time between collections for one value." 600000000000)
(def ^:private ^:const pile-min "This many watched futures are worth a collection." 1024)
(def ^:private ^:const rest-factor "Collections are this many times their duration apart." 20)
(def ^:private ^:const rest-ns-min "The shortest time between collections." 1000000000)

(def ^:private grace-ns
  "How long timed waits for locks go on after a collection that may have freed one. The pause would otherwise use up a
  short timeout, so a program that retries with a new future would abandon each one just before its turn."
  500000000)

(defstate registry
  "`:watched` maps handovers to their descriptions, and `:survivors` counts those that the last collection left.
  `:grace` is an atom of when [[grace-ns]] began, or :collecting."
  [_]
  {:watched (ConcurrentHashMap.), :sweeping (AtomicBoolean.), :survivors (AtomicLong.), :grace (atom nil)})

(defn- watched ^Map [rt]
  (:watched (registry rt)))

;; --------------------------------------------------------------------------------------------------- collecting

(defonce ^:private collections
  ;; When the last one began, and when the next may. All nodes share the heap.
  (atom (let [now (System/nanoTime)] {:last now, :next now})))

(defn- collect-garbage! []
  (System/gc))

(defn- overdue?
  "True if the value of `handover` is worth a collection. One that it survives doubles its time until the next."
  [^Handover handover ^long now ^long last-ns]
  (when-let [since (.unreadSince handover)]
    (let [survived (- last-ns (long since))]
      (and (<= unread-ns (- now (long since)))
           (<= (min survived recheck-ns-max) (- now last-ns))))))

(defn- grace-left ^long [{:keys [grace]}]
  (let [began @grace]
    (case began
      nil         0
      :collecting (long grace-ns)
      (max 0 (- (long grace-ns) (- (System/nanoTime) (long began)))))))

(defn- collect-if-needed!
  "Returns true after a collection."
  [{:keys [^Map watched ^AtomicLong survivors grace]}]
  (locking collections
    (let [{:keys [last next]} @collections
          now                 (System/nanoTime)
          n                   (.size watched)
          overdue             (delay (into #{} (keep #(when (overdue? (key %) now (long last)) (:kind (val %))))
                                           watched))]
      (.set survivors (min n (.get survivors)))
      (when (and (<= 0 (- now (long next)))
                 (or (seq @overdue) (<= (max pile-min (* 2 (.get survivors))) n)))
        (when (:lock @overdue)
          (reset! grace :collecting))
        (collect-garbage!)
        (let [end (System/nanoTime)]
          (compare-and-set! grace :collecting end)
          (reset! collections {:last now, :next (+ end (max rest-ns-min (* rest-factor (- end now))))}))
        (.set survivors n)
        true))))

;; ----------------------------------------------------------------------------------------------------- sweeping

(def ^:private advice
  {:queue (str "To wait for a job with a timeout, use poll(Duration) in Java or take! with :timeout-ms in Clojure, or"
               " cancel the future.")
   :lock  (str "To wait for a lock with a timeout, use LockOption.timeout in Java or acquire! with :timeout-ms in"
               " Clojure, or cancel the future.")})

(defn- warn! [kind descriptions]
  (let [n (count descriptions)]
    (log/warn (str "A future for the " (name kind) " " (pr-str (:name (first descriptions)))
                   " was dropped without being read, so its claim was released"
                   (when (< 1 n) (str " (and " (dec n) " more)")) ". " (advice kind)))))

(defn- take-back! [^Map watched]
  ;; Waiters first, or they would be given what the others release.
  (let [abandoned (group-by #(some? (.unreadSince ^Handover (key %)))
                            (filterv #(.abandoned ^Handover (key %)) watched))
        released  (filterv #(.takeBack ^Handover (key %)) (concat (abandoned false) (abandoned true)))]
    (doseq [[kind descriptions] (group-by :kind (map val released))]
      (warn! kind descriptions))))

(declare sweep!)

(defn- start-sweeping! [rt ms]
  (let [{:keys [^Map watched ^AtomicBoolean sweeping]} (registry rt)]
    (when (and (not (.isEmpty watched)) (not (node/closed? rt)) (.compareAndSet sweeping false true))
      (background/later! rt ms #(sweep! rt)))))

(defn- sweep! [rt]
  (when-not (node/closed? rt)
    (let [{:keys [watched ^AtomicBoolean sweeping] :as claims} (registry rt)
          collected? (runner/guarded "Failed to release the claims of dropped futures."
                       (take-back! watched)
                       (collect-if-needed! claims))]
      (.set sweeping false)
      (start-sweeping! rt (if collected? finalizers-ms sweep-ms)))))

(defn handover
  "A handover of what the future `source` yields. `description` has its `:kind`, :queue or :lock, and `:name`, and
  optionally `:received!`, which is called with the value whenever the calling thread reads it. `(release! value)` must
  not block, and returns nil if the value is no longer held."
  ^Handover [rt source {:keys [kind received!] :as description} release!]
  (let [caller (Thread/currentThread)]
    (Handover. source
               (reify Handover$Owner
                 (watch [_ handover]
                   (.put (watched rt) handover description)
                   (start-sweeping! rt sweep-ms))
                 (unwatch [_ handover] (.remove (watched rt) handover))
                 (release [_ value] (some? (release! value)))
                 (received [_ value]
                   (when (and received! (identical? caller (Thread/currentThread)))
                     (received! value)))
                 (graceNanos [_] (if (= :lock kind) (grace-left (registry rt)) 0))
                 (execute [_ task] (runner/later! 0 #(.run task))))
               (= :lock kind))))
