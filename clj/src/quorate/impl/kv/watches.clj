(ns quorate.impl.kv.watches
  "Watches of the key-value store on the JVM side: each has a bounded queue, which the watches thread empties.

  The engine limits the events that wait for a poll, but the polling thread never stops polling; so the limit for a
  watch with a slow function is here. When the queue is full, or `quorate.impl.threads.backlogs` trims it, events are
  dropped and the watch gets `{:type :compacted :oldest n}`, the same event as for a start revision that is too old.
  After that it continues with the changes from `n`."
  (:require [quorate.impl.codec.abi :as abi]
            [quorate.impl.codec.kv-op :as kv-op]
            [quorate.impl.codec.kv-watch :as watch]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.failures :as failures]
            [quorate.impl.kv.ranges :as ranges]
            [quorate.impl.node :as node]
            [quorate.impl.reloadable :refer [defprotocol-once deftype-once]]
            [quorate.impl.threads.backlogs :as backlogs]
            [quorate.impl.threads.pending :as pending]
            [quorate.impl.threads.report :as report]
            [quorate.impl.threads.runner :as runner])
  (:import (java.util ArrayDeque)
           (quorate.impl.threads.backlogs Backlog)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:const events-max "Events in the queue of one watch." 16384)
(def ^:const event-bytes-max "Bytes of events in the queue of one watch." (* 64 1024 1024))

(defprotocol-once Inbox
  (put! [_ event] "Queues `event`, or records its loss. Returns true if the caller must start emptying the queue.")
  (take! [_]
    "The next event, or a map for lost ones. nil if the queue is empty; then the caller must stop emptying it."))

(deftype-once Queue [^ArrayDeque events
                ^:unsynchronized-mutable ^long size
                ^:unsynchronized-mutable ^long lost-to
                ^:unsynchronized-mutable busy]
  Backlog
  (origin [this] this)
  (retained [this]
    (locking this
      (- size (count (.peekFirst events)))))
  (trim [this most]
    (locking this
      (loop []
        (when (< most (.retained this))
          (let [^bytes event (.pollLast events)]
            (set! size (- size (alength event)))
            (set! lost-to (max lost-to (watch/revision-of event)))
            (recur))))))

  Inbox
  (put! [this event]
    (locking this
      (let [n (alength ^bytes event)]
        (if (or (>= lost-to 0) (>= (.size events) events-max) (> (+ size n) event-bytes-max))
          (set! lost-to (max lost-to (watch/revision-of event)))
          (do (.add events event)
              (set! size (+ size n))))
        (when-not busy
          (set! busy true)
          true))))
  (take! [this]
    (locking this
      (if-let [event (.poll events)]
        (do (set! size (- size (alength ^bytes event)))
            event)
        (if (>= lost-to 0)
          (let [oldest (inc lost-to)]
            (set! lost-to -1)
            {:type :compacted, :oldest oldest})
          (do (set! busy false)
              nil))))))

(defn queue
  "An empty queue for one watch."
  []
  (Queue. (ArrayDeque.) 0 -1 false))

(defn decoded
  "The `event` of a watch as a map. A change for which the heap has no room becomes a gap."
  [coder event]
  (if (map? event)
    event
    (try
      (watch/event coder event)
      (catch OutOfMemoryError _
        (failures/patiently (fn [] {:type :compacted, :oldest (inc (watch/revision-of event))}))))))

(defn- drain!
  "Calls `f` with the events in `q`, until that is empty or the watch has ended."
  [rt watch q coder f]
  (loop []
    (when-let [event (and (contains? @(:kv-watches rt) watch) (take! q))]
      (report/reported [rt :watch]
        (f (decoded coder event)))
      (recur))))

(defn- deliverer
  "The function that takes the events of one watch, on the events thread. `others` are those of its prefix, see
  [[kv-op/others]]."
  [rt watch coder others f]
  (let [q     (queue)
        fixed (backlogs/generous-bound rt)
        ;; Once the queue is busy, nobody else empties it, so a full heap must not stop either step.
        drain #(drain! rt watch q coder f)
        start #(runner/offer! (:watches rt) (fn [] (failures/patiently drain)))]
    (fn [^bytes event]
      (when (watch/concerns? others event)
        (if (put! q event)
          (failures/patiently start)
          (backlogs/grew! q (alength event) fixed))))))

(defn- merged
  "`f` for a watch of the encoded `prefix`. Once that spans partitions, no revision says which changes are lost."
  [f rt prefix]
  (fn [event]
    (f (cond-> event (and (= :compacted (:type event)) (ranges/split-key-within rt prefix)) (assoc :oldest 0)))))

(defn register!
  "Starts the watch that `request` describes, and returns its number. `(receiver number)` is the function that gets its
  encoded events, on the events thread, which waits for this registration if an event is faster. Throws ex-info."
  [{:keys [kv-watches pending] :as rt} request receiver]
  (pending/shared pending
                  (fn []
                    (let [watch (.getLong (wire/buffer (node/control rt abi/op-watch request)))]
                      (swap! kv-watches assoc watch (receiver watch))
                      watch))))

(defn watch!
  "Starts a watch; returns its number. With `progress?`, `f` also gets `{:type :progress :revision n}` after the changes
  of one or more whole transactions: what one transaction changed can then be shown at once. Throws ex-info."
  ([rt coder k prefix? from-revision f] (watch! rt coder k prefix? from-revision false f))
  ([rt coder k prefix? from-revision progress? f]
   (let [request (watch/watch-request coder from-revision prefix? progress? k)
         f       (cond-> f prefix? (merged rt (kv-op/prefix-bytes coder k)))
         others  (when prefix? (kv-op/others coder k))]
     (register! rt request #(deliverer rt % coder others f)))))

(defn unwatch!
  "Ends a watch. Returns true, or false if there is none with that number."
  [rt watch]
  (let [[before _] (swap-vals! (:kv-watches rt) dissoc watch)]
    (if (contains? before watch)
      (do (when-not (node/closed? rt)
            (node/control rt abi/op-unwatch (wire/built (wire/u64! (wire/sink) watch))))
          true)
      false)))
