(ns quorate.impl.data.turns
  "Fairness between servers that update the same key. With optimistic retries alone, the leader nearly always wins.

  An update that keeps conflicting writes a ticket for the contended key. Servers take turns in ticket order, and one
  that sees another's ticket queues up instead of racing it. A server's threads share its turn. Without contention
  there are no tickets.

  Turns are advisory: guards alone make updates safe. Every wait and every turn can therefore simply time out."
  (:require [clojure.tools.logging :as log]
            [quorate.impl.codec :as codec]
            [quorate.impl.codec.keys :as keys]
            [quorate.impl.codec.kv-op :as kv-op]
            [quorate.impl.codec.kv-watch :as watch]
            [quorate.impl.data.cache :as cache]
            [quorate.impl.data.change :as change]
            [quorate.impl.data.subscription :as subscription]
            [quorate.impl.futures :as futures]
            [quorate.impl.reloadable :refer [deftype-once]]
            [quorate.impl.threads.background :as background])
  (:import (clojure.lang ExceptionInfo)
           (java.util.concurrent Future)
           (java.util.zip CRC32)
           (quorate.impl Answer)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const conflicts-min "Conflicts before an update queues. A stale cache alone can cause one." 2)
(def ^:private ^:const keys-max "Keys that one update queues for." 8)
(def ^:private ^:const rounds "Updates per turn for each thread that waited. They amortize the handover." 8)
(def ^:private ^:const admit-ns "How long a turn admits new updates." 200000000)
(def ^:private ^:const linger-ms "How long an idle turn waits for the next update." 2)
(def ^:private hold-ms "The longest turn, even if an update function hangs." 500)
(def ^:private wait-ms "The longest wait for a turn." 1000)
(def ^:private ticket-ms "The TTL that removes a dead server's ticket." 2000)

;; ------------------------------------------------------------------------------------------------------- tickets

(defn- new-turns
  "`:queues` maps a key's id to its tickets in order, each `{:ticket [:quorate.data/turn id server n], :gone future}`.
  `:mine` maps it to this server's newest turn. Changes require the monitor of the whole map."
  [rt]
  {:rt rt, :server (random-uuid), :issued (volatile! 0), :queues (volatile! {}), :mine (volatile! {})})

(defn- of [cache]
  (cache/part cache ::turns new-turns))

(defn- id-of
  "Keys that collide merely share a queue."
  [^bytes k]
  (.getValue (doto (CRC32.) (.update k))))

(defn- signal! [^Answer answer]
  (.complete answer true))

(defn- ticket-changed! [{:keys [queues mine]} [_ id :as ticket] added?]
  (let [{gone true, kept false} (group-by #(= ticket (:ticket %)) (get @queues id))
        queue (cond-> (vec kept) added? (conj {:ticket ticket, :gone (Answer.)}))
        turn  (get @mine id)]
    (vreset! queues (if (seq queue) (assoc @queues id queue) (dissoc @queues id)))
    (run! (comp signal! :gone) gone)
    (when (and turn (= (:ticket turn) (:ticket (first queue))))
      (signal! (:granted turn)))))

(defn watch!
  "Starts following tickets and returns the watch's id. Existing tickets are too short-lived to be worth loading."
  [cache]
  (let [{:keys [rt queues] :as turns} (of cache)]
    (locking turns (vreset! queues {}))
    (subscription/watch! rt (keys/encode-prefix kv-op/typed-space [:quorate.data/turn]) true false
                         (fn [event]
                           (let [{:keys [type key]} (watch/event kv-op/typed event)]
                             (locking turns
                               (case type
                                 (:put :delete) (ticket-changed! turns key (= :put type))
                                 :compacted     (vreset! queues {})
                                 nil)))))))

(defn- write!
  "Puts or deletes the ticket of `turn`. On failure its updates proceed, and meet the cause themselves."
  [{:keys [rt]} {:keys [ticket granted]} put?]
  (let [k      (keys/encode kv-op/typed-space ticket)
        write  (if put? [:put k (codec/encode true) {:ttl-ms ticket-ms}] [:delete k])
        failed (fn [e]
                 (log/debug e "Writing a ticket failed; continuing without it.")
                 (signal! granted))]
    (try
      (futures/on-complete! (change/send! rt :turn [] [write] ticket-ms) (fn [_ failure] (some-> failure failed)))
      (catch ExceptionInfo e
        (failed e)))))

(defn- last-rival
  "The last ticket of another server for the key `id`, or nil."
  [{:keys [queues server]} id]
  (last (remove #(= server (nth (:ticket %) 2 nil)) (get @queues id))))

;; --------------------------------------------------------------------------------------------------------- turns

(defn- end! [{:keys [mine] :as turns} {:keys [id state] :as turn}]
  (locking turns
    (when-not (:ended? @state)
      (vswap! state assoc :ended? true)
      (some-> ^Future (:timer @state) (.cancel false))
      (when (identical? turn (get @mine id))
        (vswap! mine dissoc id))
      (write! turns turn false))))

(defn- admitting? [{:keys [since budget ended?]}]
  (and since (not ended?) (pos? (long budget)) (< (- (System/nanoTime) (long since)) admit-ns)))

(defn- count-in! [{:keys [state] :as turn} budget-change]
  (vreset! state (merge-with + @state {:active 1, :budget budget-change}))
  turn)

(defn- join!
  "Joins and returns this server's running turn for `id`, or returns nil if there is none or it is used up."
  [{:keys [mine] :as turns} id]
  (locking turns
    (when-let [turn (get @mine id)]
      (when (admitting? @(:state turn))
        (count-in! turn -1)))))

(defn- queue!
  "Joins and returns this server's next turn for `id`, writing its ticket if it is new."
  [{:keys [mine server issued] :as turns} id]
  (locking turns
    (let [newest (get @mine id)]
      (when (or (nil? newest) (:since @(:state newest)))
        (let [turn {:id      id
                    :ticket  [:quorate.data/turn id server (vreset! issued (inc (long @issued)))]
                    :granted (Answer.)
                    :state   (volatile! {:active 0, :budget 0})}]
          (vswap! mine assoc id turn)
          (write! turns turn true))))
    (count-in! (get @mine id) (dec rounds))))

(defn- begin! [{:keys [rt] :as turns} {:keys [state granted] :as turn}]
  (locking turns
    (when-not (:since @state)
      (let [timer (background/later! rt hold-ms #(end! turns turn))]
        (vswap! state assoc :since (System/nanoTime), :timer timer))
      (signal! granted))))

(defn- leave! [{:keys [rt] :as turns} {:keys [state] :as turn}]
  (locking turns
    (let [{:keys [active] :as left} (vswap! state update :active dec)]
      (when (zero? (long active))
        (if (admitting? left)
          (background/later! rt linger-ms #(locking turns (when (identical? left @state) (end! turns turn))))
          (end! turns turn))))))

;; ------------------------------------------------------------------------------------------------------- updates

;; One update across its attempts, confined to its thread. `state` has the ids that it has `:wanted` a turn for, the
;; turns `:held` by id, the tickets that it stays `:behind`, its `:conflicts`, and whether it has `:yielded?`.
(deftype-once Contender [turns ^long deadline-ns state])

(defn contender
  "Tracks an update that must finish by `deadline-ns`."
  [cache deadline-ns]
  (Contender. (of cache) deadline-ns (volatile! nil)))

(defn- wanting
  "Turns are taken in the order of their ids, so that updates of several keys do not wait for each other in a cycle."
  [wanted ids]
  (into (sorted-set) (comp (distinct) (take keys-max)) (concat wanted ids)))

(defn conflict!
  "Records that an attempt failed because the encoded key or prefix `k` had changed."
  [^Contender c k]
  (let [state (.-state c)]
    (when (<= conflicts-min (long (:conflicts (vswap! state update :conflicts (fnil inc 0)))))
      (vswap! state update :wanted wanting [(id-of k)]))))

(defn yield?
  "True, at most once per update, if this attempt must be discarded because other servers are queued for a key that it
  writes. `(accessed)` returns the encoded keys and prefixes `[read written]`. A blind write needs no turn of its own;
  it only lets those pass that are already queued."
  [^Contender c accessed]
  (let [turns (.-turns c)
        state (.-state c)]
    (when (and (seq @(:queues turns)) (not (:yielded? @state)))
      (let [[read written] (map #(into #{} (map id-of) %) (accessed))
            {updated true, blind false} (group-by #(contains? read %) (filter #(last-rival turns %) written))
            held? (fn [id]
                    (or (get-in @state [:held id])
                        (when-let [turn (join! turns id)]
                          (vswap! state assoc-in [:held id] turn))))]
        (when-not (every? held? (concat updated blind))
          (vswap! state assoc
                  :yielded? true
                  :wanted   (wanting (:wanted @state) updated)
                  :behind   (into [] (keep #(last-rival turns %)) blind))
          true)))))

(defn- await-turns!
  "Uses at most half of the update's remaining time."
  [^Contender c]
  (let [turns    (.-turns c)
        state    (.-state c)
        now      (System/nanoTime)
        until-ns (+ now (min (* 1000000 (long wait-ms)) (quot (- (.-deadline-ns c) now) 2)))
        await!   #(deref % (quot (- until-ns (System/nanoTime)) 1000000) nil)]
    (run! (comp await! :gone) (:behind @state))
    (doseq [id (:wanted @state)]
      (let [turn (locking turns (or (join! turns id) (queue! turns id)))]
        (vswap! state assoc-in [:held id] turn)
        (await! (:granted turn))
        (begin! turns turn)))))

(defn in-turn
  "Calls `attempt` once the update has the turns that it needs, if any, and returns its result."
  [^Contender c attempt]
  (let [state (.-state c)]
    (try
      (when @state
        (await-turns! c))
      (attempt)
      (finally
        (when-let [{:keys [held]} @state]
          (vswap! state dissoc :held :behind)
          (run! #(leave! (.-turns c) %) (vals held)))))))
