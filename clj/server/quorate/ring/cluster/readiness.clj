(ns quorate.ring.cluster.readiness
  "Whether a server's own disk and partition replicas let it count as ready.

  A rolling restart stops the next server once this one is ready, so after a start its replicas must catch up first.
  From then on, only a replica that has failed counts. Mere lag, or a partition without a quorum, can affect all
  servers at once, and would leave a load balancer with none."
  (:require [clojure.string :as str]))

(set! *warn-on-reflection* true)

(def ^:private stall-ms "How long a replica with a problem may stay behind without any progress." 3000)

(defn- with-progress
  "The partitions of `status`, with the `:index` that the local replica has applied, if it runs, and whether it is
  `:current?`."
  [{:keys [partitions local-replicas]}]
  (let [local (into {} (map (juxt :partition identity)) local-replicas)]
    (for [{number :partition, :keys [leader revision] :as one} partitions
          :let [{index :revision, :keys [has-leader]} (local number)]]
      (assoc one :index index, :current? (boolean (and leader has-leader (<= (long revision) (long index))))))))

(defn- numbers [partitions]
  (str/join ", " (sort (map :partition partitions))))

(defn- held-by?
  "A partition that has not been placed yet may be placed on any server."
  [server {:keys [servers leaving]}]
  (and (or (empty? servers) (some #{server} servers))
       (not-any? #{server} leaving)))

(defn- starting
  "A partition that seems to have no leader may be electing one, or its leader has yet to report to this server."
  [{:keys [grace-ms since caught-up] :as state} {:keys [name] :as status} now-ms]
  (let [since   (long (or since now-ms))
        open    (filter #(and (held-by? name %) (not (caught-up (:partition %)))) (with-progress status))
        early?  (< (- (long now-ms) since) (long grace-ms))
        awaited (filter #(and (not (:current? %)) (or (:leader %) early?)) open)]
    (assoc state
           :since     since
           :caught-up (into caught-up (comp (filter :current?) (map :partition)) open)
           :started?  (empty? awaited)
           :problem   (when (seq awaited)
                        (str "This server's replicas of these partitions have not caught up since it started: "
                             (numbers awaited) ". Wait, or see quorate status.")))))

(defn- running
  "A reported problem alone does not show that a replica has failed: some, such as slow round trips, are advice."
  [{:keys [stalls] :as state} {:keys [name] :as status} now-ms]
  (let [suspect? (fn [{:keys [leader joining problems] :as one}]
                   (and leader (held-by? name one) (not-any? #{name} joining) (some #(= name (:server %)) problems)))
        behind   (remove :current? (filter suspect? (with-progress status)))
        position (juxt :partition :index)
        stalls   (into {} (for [at (map position behind)] [at (get stalls at now-ms)]))
        failed   (filter #(<= (long stall-ms) (- (long now-ms) (long (stalls (position %))))) behind)]
    (assoc state
           :stalls  stalls
           :problem (when (seq failed)
                      (str "This server's replicas of these partitions have failed: " (numbers failed)
                           ". See quorate status for the cause.")))))

(defn- stalled?
  "A follower whose disk hangs still passes a read barrier, and an idle root group does not notice the disk at all. A
  partition counts only if another server leads it: one that fails everywhere must leave some server ready."
  [{:keys [name stalled stalled-partitions partitions]}]
  (or stalled
      (some (fn [{number :partition, :keys [leader]}]
              (and (some #{number} stalled-partitions) leader (not= name leader)))
            partitions)))

(defn initial
  "The state of a server that has just started, and has this election timeout."
  [election-timeout-ms]
  {:grace-ms (max 5000 (* 5 (long election-timeout-ms))), :caught-up #{}})

(defn advance
  "`state` after a check at `now-ms`, with the `:problem` that keeps the server from being ready, or nil. `status` must
  be from after the root group confirmed a leader."
  [state status now-ms]
  (cond (stalled? status) (assoc state :problem "This server's disk is stalled or failing; see its status.")
        (:started? state) (running state status now-ms)
        :else             (starting state status now-ms)))
