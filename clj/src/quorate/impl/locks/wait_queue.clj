(ns quorate.impl.locks.wait-queue
  "The wait queues of all locks, built from a scan and watch events, and the decisions for this node's waiters. Does no
  I/O and is not thread-safe; see `quorate.impl.locks.tracker`.

  The scan starts after the watch. No key is created twice, so pages and events can be merged in any order as long as
  deletions during the scan are remembered. A write can be acknowledged before the watch has delivered earlier events,
  so nothing is decided for a waiter until the queues have caught up with its token."
  (:require [quorate.impl.locks.entries :as entries]
            [quorate.impl.reloadable :refer [defrecord-once deftype-once]])
  (:import (java.util ArrayList HashMap HashSet Map TreeMap)
           (java.util.concurrent.atomic AtomicLong)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

;; A key of this node. `notify` receives :turn once fewer than `permits` keys are ahead, :lost if the key is deleted,
;; or, with `now?`, :not-now if it would have to wait.
(defrecord-once Claim [id token permits now? notify])

(deftype-once Line [^TreeMap order      ; token -> Entry
                    ^HashMap waiting    ; token -> Claim that has not had its turn
                    ^AtomicLong reach]) ; at least the permits of every waiting claim

(deftype-once Queues [^HashMap lines      ; lock id -> Line, never empty
                      ^HashMap entries    ; key id -> Entry
                      ^HashMap claims     ; key id -> Claim
                      ^TreeMap undecided  ; token -> Claim that the queues have not caught up with
                      ^HashMap watchers   ; lock id -> key -> function
                      ^ArrayList notices
                      ^AtomicLong scanned ; the revision of the scan's first page
                      ^AtomicLong seen    ; the revision up to which the queues are complete, once loaded
                      deleted])           ; volatile: the ids deleted during the scan, or nil once loaded

(defn queues []
  (->Queues (HashMap.) (HashMap.) (HashMap.) (TreeMap.) (HashMap.) (ArrayList.) (AtomicLong.) (AtomicLong.)
            (volatile! (HashSet.))))

(defn- loaded? [^Queues q]
  (nil? @(.-deleted q)))

(defn- line-of ^Line [^Queues q lock-id]
  (.get ^Map (.-lines q) lock-id))

(defn size
  "The number of holders and waiters in the cluster."
  ^long [^Queues q]
  (.size ^Map (.-entries q)))

(defn in-use? [^Queues q]
  (not (and (.isEmpty ^Map (.-claims q)) (.isEmpty ^Map (.-watchers q)))))

;; ---------------------------------------------------------------------------------------------------- decisions

(defn- notice! [^Queues q claim what]
  (.add ^ArrayList (.-notices q) [(:notify claim) what]))

(defn take-notices!
  "Removes and returns the pending `[notify what]` pairs."
  [^Queues q]
  (let [^ArrayList notices (.-notices q)]
    (when-not (.isEmpty notices)
      (let [taken (vec (.toArray notices))]
        (.clear notices)
        taken))))

(defn forget!
  "Removes and returns the claim for the key `id`, if there is one."
  [^Queues q id]
  (when-let [claim (.remove ^Map (.-claims q) id)]
    (.remove ^Map (.-undecided q) (:token claim))
    (when-let [line (line-of q (entries/lock-of id))]
      (.remove ^Map (.-waiting line) (:token claim)))
    claim))

(defn- dismiss! [q id what]
  (when-let [claim (forget! q id)]
    (notice! q claim what)))

(defn- promote!
  "Gives waiting claims their turn. Looks only at the front of the line, however many are waiting."
  [q ^Line line]
  (let [^Map waiting (.-waiting line)
        reach        (.get ^AtomicLong (.-reach line))
        tokens       (.iterator (.keySet ^Map (.-order line)))]
    (loop [position 0]
      (when (and (< position reach) (.hasNext tokens) (not (.isEmpty waiting)))
        (let [token (.next tokens)
              claim (.get waiting token)]
          (when (and claim (< position (long (:permits claim))))
            (.remove waiting token)
            (notice! q claim :turn)))
        (recur (inc position))))))

(defn- raise! [^AtomicLong n ^long to]
  (.setPlain n (max to (.getPlain n))))

(defn- decide! [^Queues q claim]
  (let [id (:id claim)]
    (if (.containsKey ^Map (.-entries q) id)
      (let [line         (line-of q (entries/lock-of id))
            ^Map waiting (.-waiting line)]
        (.put waiting (:token claim) claim)
        (raise! (.-reach line) (long (:permits claim)))
        (promote! q line)
        (when (and (:now? claim) (.containsKey waiting (:token claim)))
          (dismiss! q id :not-now)))
      (dismiss! q id :lost))))

(defn- catch-up! [^Queues q]
  (let [^TreeMap undecided (.-undecided q)
        seen               (.get ^AtomicLong (.-seen q))]
    (while (and (not (.isEmpty undecided)) (loaded? q) (<= (long (.firstKey undecided)) seen))
      (decide! q (.getValue (.pollFirstEntry undecided))))))

(defn join!
  "Adds `claim`, whose key has been committed. After a reload, it may be told of its turn again."
  [^Queues q claim]
  (.put ^Map (.-claims q) (:id claim) claim)
  (.put ^Map (.-undecided q) (:token claim) claim)
  (catch-up! q))

;; ----------------------------------------------------------------------------------------------------- watchers

(defn- publish! [^Queues q lock-id]
  (when-let [watchers (and (loaded? q) (.get ^Map (.-watchers q) lock-id))]
    (let [head (when-let [line (line-of q lock-id)]
                 (.getValue (.firstEntry ^TreeMap (.-order line))))]
      (run! (fn [f] (f head)) (vals watchers)))))

(defn watch!
  "Calls `f`, which must not block, with the lock's first Entry or nil: once loaded, and whenever it may have changed."
  [^Queues q lock-id k f]
  (let [^Map watchers (.-watchers q)]
    (.put watchers lock-id (assoc (.get watchers lock-id) k f))
    (publish! q lock-id)))

(defn unwatch! [^Queues q lock-id k]
  (let [^Map watchers (.-watchers q)]
    (if-let [others (not-empty (dissoc (.get watchers lock-id) k))]
      (.put watchers lock-id others)
      (.remove watchers lock-id))))

;; ------------------------------------------------------------------------------------------------------ changes

(defn- add! [^Queues q entry]
  (let [lock-id    (entries/lock-of (:id entry))
        ^Line line (or (line-of q lock-id)
                       (let [line (->Line (TreeMap.) (HashMap. 2) (AtomicLong.))]
                         (.put ^Map (.-lines q) lock-id line)
                         line))]
    (.put ^Map (.-entries q) (:id entry) entry)
    (.put ^Map (.-order line) (:token entry) entry)
    (publish! q lock-id)))

(defn- remove! [^Queues q id]
  (let [entry   (.remove ^Map (.-entries q) id)
        lock-id (entries/lock-of id)]
    (when-let [^Line line (and entry (line-of q lock-id))]
      (.remove ^Map (.-order line) (:token entry))
      (if (.isEmpty ^Map (.-order line))
        (.remove ^Map (.-lines q) lock-id)
        (promote! q line))
      (publish! q lock-id))))

(defn put!
  "Applies the event that `entry` was created."
  [^Queues q entry]
  (let [token (long (:token entry))]
    (when (< (.get ^AtomicLong (.-scanned q)) token)
      (add! q entry)
      (raise! (.-seen q) token)
      (catch-up! q))))

(defn delete!
  "Applies the event that the key `id` was deleted."
  [^Queues q id]
  (when-let [^HashSet deleted @(.-deleted q)]
    (.add deleted id))
  (dismiss! q id :lost)
  (remove! q id))

(defn begin-load!
  "Discards the queues and suspends all decisions until the last page of a new scan."
  [^Queues q]
  (.clear ^Map (.-lines q))
  (.clear ^Map (.-entries q))
  (vreset! (.-deleted q) (HashSet.))
  (doseq [claim (vals (.-claims q))]
    (.put ^Map (.-undecided q) (:token claim) claim)))

(defn page!
  "Applies a page of the scan, whose `:entries` are Entries."
  [^Queues q first? {:keys [revision entries more?]}]
  (when first?
    ;; The scan supersedes earlier events, whose keys may have been deleted without the watch having said so yet.
    (doseq [{:keys [id token]} (vec (vals (.-entries q)))
            :when (<= (long token) (long revision))]
      (remove! q id))
    (.set ^AtomicLong (.-scanned q) (long revision))
    (raise! (.-seen q) (long revision)))
  (doseq [entry entries
          :when (not (.contains ^HashSet @(.-deleted q) (:id entry)))]
    (add! q entry))
  (when-not more?
    (vreset! (.-deleted q) nil)
    (catch-up! q)
    (run! (partial publish! q) (keys (.-watchers q)))))
