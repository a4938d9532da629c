(ns quorate.model.logs
  "The model of logs: a reader processes every entry appended since it was registered, and `:keep` retains entries.

  A log is modeled as `{:options m, :kept [id], :owed {reader [id]}}`. Each reader name stands for a way to consume:
  `:atomic` commits each entry in a transaction, `:batch` commits several manually, and `:auto` relies on auto-commit."
  (:require [quorate.data :as d]
            [quorate.model.faults :as faults]
            [quorate.model.world :as w]
            [quorate.queues :as q]
            [quorate.raft :as raft]))

(set! *warn-on-reflection* true)

(def ^:private names [:events :audit])
(def ^:private batch-size 5)

(defn- model [world log] (get-in @(:model world) [:logs log]))

(defn- update-model! [world log f & args]
  (apply swap! (:model world) update-in [:logs log] f args))

(defn- handle [world {:keys [server log]}]
  (q/log (w/store world server) log))

(defn- open! [world {:keys [server log options configure?] :as step}]
  (if configure?
    (q/configure!! (handle world step) options)
    (q/log (w/store world server) log options))
  (update-model! world log update :options merge options))

(defn- inspect! [world {:keys [server log] :as step}]
  (raft/sync (w/store world server))
  (let [opened (handle world step)
        stats  @opened
        {:keys [options kept owed] :as expected} (model world log)]
    (w/check! world (>= (:count stats) (count kept)) :retained-entries-lost {:kept (count kept), :stats stats})
    (w/expect! world :log-existence (some? expected) (q/exists? opened))
    (w/expect! world :log-readers (set (keys owed)) (set (keys (:readers stats))))
    (when options
      (w/expect! world :log-options options (select-keys (q/options opened) (keys options))))))

(defn- with-entry [log id]
  (cond-> (update log :owed update-vals #(conj % id))
    (:keep (:options log)) (update :kept (fnil conj []) id)))

(defn- append! [world {:keys [server log scripts] :as step}]
  (let [opened  (handle world step)
        entries (mapv (fn [script] {:id (w/next-id! world), :script script}) scripts)]
    (if (next entries)
      (d/dosync (w/store world server) (run! #(q/append! opened %) entries))
      (q/append!! opened (first entries)))
    (update-model! world log #(reduce with-entry % (map :id entries)))))

;; ------------------------------------------------------------------------------------------------------- readers

(defn- commit! [world process reader tags ids]
  (d/dosync (:store process)
    (run! #(w/book! world process (assoc tags :kind :entry, :id %)) ids)
    (q/seen! reader)))

(defn- handler
  "Returns the function that processes one traversal of `reader`. Entries in `tried` no longer throw or hang."
  [world process reader tags tried]
  (let [batch (atom []), late (atom 0)]
    (fn [{:keys [id script]}]
      ;; One entry may already have been on its way to this function.
      (w/check! world (<= (swap! late #(if @(:expired? process) (inc %) 0)) 1) :reader-outlives-session tags)
      (when-not (contains? (first (swap-vals! tried conj id)) id)
        (case script
          :throw (w/fail!)
          :hang  (w/hang! world tags)
          nil))
      (case (:reader tags)
        :auto   (w/record! world (assoc tags :kind :entry, :id id))
        :atomic (commit! world process reader tags [id])
        :batch  (when (or (<= batch-size (count (swap! batch conj id))) (= :flush script))
                  (commit! world process reader tags @batch)
                  (reset! batch []))))))

(defn- consume!
  "Reduces `reader` until it is closed, resuming after each exception as an application would."
  [world process reader tags stop]
  (let [tried (atom #{})]
    (while (not (or (w/attempt world #(do (run! (handler world process reader tags tried) reader) true))
                    (deref stop 10 false))))))

(defn- read! [world {:keys [server log], reader-name :reader, :as step}]
  (let [process (w/process world server)
        reader  (q/reader (handle world step) reader-name (when (= :batch reader-name) {:auto-commit? false}))
        tags    {:role :reader, :server (:server process), :log log, :reader reader-name, :actor (w/next-id! world)}]
    (update-model! world log (fn [m] (update-in m [:owed reader-name] #(or % (:kept m) []))))
    (w/spawn! world tags
              (fn [stop]
                (let [consumer (future (consume! world process reader tags stop))]
                  @stop
                  (w/close! reader)
                  (while (= ::running (deref consumer 10 ::running))
                    (w/wake! world tags)))))))

;; --------------------------------------------------------------------------------------------------------- audit

(defn- processed [world log reader]
  (let [pattern {:kind :entry, :log log, :reader reader}]
    (map :id (if (= :auto reader) (w/matching pattern @(:history world)) (w/booked world pattern)))))

(defn- audit! [world {:keys [log] :as step}]
  (append! world (assoc step :scripts [:flush]))
  (doseq [[reader owed] (:owed (model world log))]
    (read! world (assoc step :reader reader))
    (when (w/await-none! world :reader-stuck
                         (fn []
                           (w/wake! world {:log log})
                           (when-not (some #{(peek owed)} (processed world log reader))
                             [log reader @(handle world step)])))
      (let [missing (remove (set (processed world log reader)) owed)]
        (w/check! world (empty? missing) :entry-skipped {:log log, :reader reader, :missing missing}))))
  (inspect! world step))

(defn- delete!
  "Audits a log, then deletes it from under its readers."
  [world {:keys [log] :as step}]
  (faults/recover! world)
  (audit! world step)
  (w/expect! world :log-existence true (q/delete!! (handle world step)))
  (w/stop-all! world {:log log})
  (swap! (:model world) update :logs dissoc log)
  (inspect! world step))

(defn finish! [world]
  (doseq [log names]
    (delete! world {:log log})
    (doseq [reader [:atomic :batch]
            :let [ids (processed world log reader)]]
      (w/check! world (apply < 0 ids) :entry-committed-twice-or-out-of-order {:log log, :reader reader, :ids ids}))))

(def steps
  (map #(assoc-in % [:args :log] names)
       [{:op   :open-log, :weight 3, :run open!
         :args {:options    [{:keep {:ms 604800000}} {:keep {:count 100000}} {:limit {:count 100000}}]
                :configure? [false true]}}
        {:op :inspect-log, :weight 4, :run inspect!}
        {:op   :append, :weight 16, :run append!
         :args {:scripts [[:succeed] [:succeed] [:throw] [:succeed :throw :succeed] [:hang :succeed :succeed]]}}
        {:op :read, :weight 8, :run read!, :args {:reader [:atomic :batch :auto]}}
        {:op :close-reader, :weight 4, :run #(w/stop-oldest! %1 {:log (:log %2)})}
        {:op :wake-readers, :weight 4, :run #(w/wake! %1 {:log (:log %2)})}
        {:op :delete-log, :weight 1, :run delete!}]))
