(ns quorate.impl.locks.wait-queue
  "The line for a lock, as this process sees it: one watch for each name, however many threads wait.

  The members of a line are keys `[:quorate.locks/line name id]`, which end with the process that wrote them. Their order is that of
  their revisions. A line is loaded from the watch's beginning on; since no key is written twice, it does not matter in which order pages and
  events arrive, if those that left meanwhile are remembered.

  A command may be answered before the watch has told of earlier ones. So nothing is decided for a member until all is known that happened
  before it came."
  (:require [clojure.tools.logging :as log]
            [quorate.impl.node.kv-watches :as kv-watches]
            [quorate.impl.reloadable :refer [deftype-once]]
            [quorate.impl.threads.runner :as runner]
            [quorate.kv :as kv])
  (:import (java.util.function BiConsumer)
           (quorate.impl Answer)))

(set! *warn-on-reflection* true)

(def ^:private ^:const again-ms "The pause after a page could not be read." 500)

(def ^:private ^:const page-ms "How long reading one page may take." 10000)

(defn prefix
  "What the keys of all members of the line `lock-name` begin with."
  [lock-name]
  [:quorate.locks/line lock-name])

;; `state`, an atom, is only changed under the monitor of the line:
;;   :order    sorted map, revision -> {:key k, :value v}
;;   :places   key -> revision
;;   :seen     revision up to which all changes are known, once the line is loaded
;;   :left     keys that left while the line is being loaded; nil when it is loaded
;;   :load     number of the last load
;;   :members  key -> {:revision n, :permits n, :now? bool, :tell f, :has-turn? bool}, those of this process
;;   :watchers functions of the line's first member, by key
;;   :users    how many need this line
(deftype-once Line [store lock-name state watch])

(def ^:private empty-line {:order (sorted-map), :places {}, :seen 0, :left #{}, :load 0, :members {}, :watchers {}, :users 0, :version 0})

;; ------------------------------------------------------------------------------------------------ pure changes

(defn- joined [{:keys [left] :as state} k revision value]
  (if (contains? left k)
    state
    (-> state
        (assoc-in [:order revision] {:key k, :value value})
        (assoc-in [:places k] revision))))

(defn- without [{:keys [places] :as state} k]
  (cond-> (-> state
              (update :order dissoc (get places k))
              (update :places dissoc k))
    (:left state) (update :left conj k)))

(defn- seen [state revision]
  (update state :seen max revision))

(defn- settled
  "`state` and what its members must be told, `[f what]`: `:turn`, `:lost`, `:not-now`."
  [{:keys [order places left members] known :seen :as state}]
  (if (or left (empty? members))
    [state nil]
    (let [most  (transduce (map :permits) max 0 (vals members))
          ahead (zipmap (map :key (take most (vals order))) (range))]
      (reduce-kv (fn [[state news] k {:keys [revision permits now? tell has-turn?]}]
                   (let [place (get ahead k)]
                     (cond
                       (< (long known) (long revision))
                       [state news]

                       (not (contains? places k))
                       [(update state :members dissoc k) (conj news [tell :lost])]

                       (and (not has-turn?) place (< (long place) (long permits)))
                       [(assoc-in state [:members k :has-turn?] true) (conj news [tell :turn])]

                       (and now? (not has-turn?))
                       [(update state :members dissoc k) (conj news [tell :not-now])]

                       :else [state news])))
                 [state []]
                 members))))

(defn- first-of [{:keys [order left]}]
  (when-not left
    (when-let [[revision {:keys [value]}] (first order)]
      (assoc value :token revision))))

;; ----------------------------------------------------------------------------------------------------- changes

(defn- change!
  "Changes the line's state by `f`, then tells its members and watchers what follows."
  [^Line line f]
  (let [[news version watchers leader]
        (locking line
          (let [[state news] (settled (update (f @(.-state line)) :version inc))]
            (reset! (.-state line) state)
            [news (:version state) (when-not (:left state) (vals (:watchers state))) (first-of state)]))]
    (doseq [[tell what] news]
      (tell what))
    (doseq [watcher watchers]
      (watcher version leader))))

(declare load!)

(defn- event! [line {:keys [type key value revision create-revision]}]
  (case type
    :put       (change! line #(-> % (joined key create-revision value) (seen revision)))
    :delete    (change! line #(-> % (without key) (seen revision)))
    :compacted (load! line)
    nil))

(defn- load-page! [^Line line number after]
  (let [opts (cond-> {:consistency :local, :timeout-ms page-ms} after (assoc :after after))]
    (.whenComplete
     ^Answer (kv/scan (.-store line) (prefix (.-lock-name line)) opts)
     (reify BiConsumer
       (accept [_ page failure]
         (cond
           (not= number (:load @(.-state line)))
           nil

           failure
           (do (log/debug failure "A lock's line could not be read.")
               (runner/later! again-ms (fn [] (load! line))))

           :else
           (do (change! line (fn [state]
                               (cond-> (reduce (fn [state {:keys [key value create-revision]}] (joined state key create-revision value))
                                               state (:entries page))
                                 ;; What came after the first page may be missing in it.
                                 (nil? after)        (seen (:revision page))
                                 (not (:more? page)) (assoc :left nil))))
               (when (:more? page)
                 (load-page! line number (:next page))))))))))

(defn- load!
  "Reads the whole line again."
  [^Line line]
  (when-not (:closed? @(.-state line))
    (let [number (locking line
                   (:load (swap! (.-state line) #(-> %
                                                     (merge (select-keys empty-line [:order :places :left]))
                                                     (update :load inc)))))]
      (try
        (load-page! line number nil)
        (catch clojure.lang.ExceptionInfo e
          (when-not (= :raft/shutdown (:error (ex-data e)))
            (runner/later! again-ms (fn [] (load! line)))))))))

;; ------------------------------------------------------------------------------------------------ using a line

(defn- lines-of
  "The atom with the lines that this process uses of `store`, by name."
  [store]
  (:lines (:quorate.raft/runtime store)))

(defn- open-line [store lock-name]
  (let [line (Line. store lock-name (atom empty-line) (atom nil))]
    (reset! (.-watch line) (kv-watches/watch! (:quorate.raft/runtime store) (::kv/coder store) (prefix lock-name) true 0
                                              (fn [event] (event! line event))))
    (load! line)
    line))

(defn use!
  "The line for `lock-name`, until [[leave!]]. Throws ex-info `:raft/overloaded` when the node has too many watches."
  ^Line [store lock-name]
  (let [lines (lines-of store)]
    (locking lines
      (let [^Line line (or (get @lines lock-name) (open-line store lock-name))]
        (locking line
          (swap! (.-state line) update :users inc))
        (swap! lines assoc lock-name line)
        line))))

(defn leave!
  "Ends a [[use!]]."
  [^Line line]
  (let [lines (lines-of (.-store line))]
    (locking lines
      (when (zero? (long (:users (locking line (swap! (.-state line) update :users dec)))))
        (swap! lines dissoc (.-lock-name line))
        (locking line (swap! (.-state line) assoc :closed? true))
        (try
          (kv/unwatch! (.-store line) @(.-watch line))
          (catch clojure.lang.ExceptionInfo e
            (log/debug e "The node was closed before a lock's watch.")))))))

(defn join!
  "This process wrote the member `k` at `revision`. Calls `(tell what)` without blocking: `:turn` when fewer than `permits` are before it, `:lost`
  when it is no longer in the line; with `now?`, `:not-now` instead of waiting."
  [line k revision permits now? tell]
  (change! line #(assoc-in % [:members k] {:revision revision, :permits permits, :now? now?, :tell tell, :has-turn? false})))

(defn forget!
  "Tells the member `k` nothing more."
  [^Line line k]
  (locking line
    (swap! (.-state line) update :members dissoc k)))

(defn watch!
  "Calls `(f version leader)` with the first member's value and `:token`, or nil, now and after each change of the line; the highest version is the
  latest."
  [line k f]
  (change! line #(assoc-in % [:watchers k] f)))

(defn unwatch! [^Line line k]
  (locking line
    (swap! (.-state line) update :watchers dissoc k)))
