(ns quorate.impl.queues.backpressure
  "Writes that wait because a queue or log has reached its limit. When something has left, some of them are tried again; the cluster decides whether
  there is room, never this process."
  (:require [quorate.impl.codec.errors :as errors]
            [quorate.impl.reloadable :refer [deftype-once]]
            [quorate.impl.threads.task-queues :as task-queues])
  (:import (java.util LinkedHashSet)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const waiting-max "Writes of one process that wait for room." 65536)
(def ^:private ^:const at-once "Writes that are tried again when something has left." 64)

;; `waiting` are functions without arguments. `state`, an atom, has `:unhang!`, the result of `(hang! ring)`, after which `ring` is called whenever something
;; has left, until that is called, `:rings`, how often it was, and `:closed?`. Both are used under the monitor of the room.
(deftype-once Room [^LinkedHashSet waiting state hang! lane])

(defn- close!
  "The node is closed: all try again, and so learn that."
  [^Room room]
  (run! (fn [again] (again))
        (locking room
          (swap! (.-state room) assoc :closed? true)
          (vec (.toArray ^LinkedHashSet (.-waiting room))))))

(defn room
  "`(hang! ring)` begins to call `ring` when something leaves, and returns a function that ends that."
  [rt hang!]
  (let [room (Room. (LinkedHashSet.) (atom {:rings 0}) hang! (task-queues/lane (:pool rt)))]
    (swap! (:at-close rt) conj (fn [] (close! room)))
    room))

(defn seen
  "For [[wait!]]: to be read before an attempt."
  [^Room room]
  (:rings @(.-state room)))

(defn- next-ones!
  "Some of those that wait. If there are none, nobody needs to know any more when something leaves."
  [^Room room]
  (locking room
    (let [^LinkedHashSet waiting (.-waiting room)
          {:keys [unhang!]}   (swap! (.-state room) update :rings inc)]
      (when (and unhang! (.isEmpty waiting))
        (swap! (.-state room) dissoc :unhang!)
        (unhang!))
      (let [found (into [] (take at-once) waiting)]
        (run! #(.remove waiting %) found)
        found))))

(defn ring!
  "Something has left, or may have."
  [^Room room]
  (task-queues/offer! (.-lane room) (fn [] (run! (fn [again] (again)) (next-ones! room)))))

(defn wait!
  "Calls `again` when there may be room: now, if something has left since [[seen]] returned `seen-before`. Throws ex-info `:raft/overloaded`."
  [^Room room seen-before again]
  (let [now? (locking room
               (let [{:keys [unhang! rings closed?]} @(.-state room)]
                 (cond
                   closed?
                   true

                   (nil? unhang!)
                   (swap! (.-state room) assoc :unhang! ((.-hang! room) (fn [] (ring! room))))

                   (not= rings seen-before)
                   true

                   (>= (.size ^LinkedHashSet (.-waiting room)) (long waiting-max))
                   (throw (errors/error :raft/overloaded (str waiting-max " writes wait for room already. Wait for some to finish, then retry.")
                                        {:limit waiting-max}))

                   :else
                   (do (.add ^LinkedHashSet (.-waiting room) again)
                       false))))]
    (when now?
      (again))))

(defn leave!
  "`again` waits no longer, so it must not take the turn of those behind it."
  [^Room room again]
  (locking room
    (.remove ^LinkedHashSet (.-waiting room) again)))
