(ns quorate.history.phases
  "What happens to the cluster under load. A phase ends with all processes working again. One that forces a cache to be
  reloaded fails unless that really happened."
  (:require [quorate.history.bank :as bank]
            [quorate.history.locks :as lock-load]
            [quorate.history.world :as w]
            [quorate.impl.data.cache :as cache]
            [quorate.impl.data.ref :as ref]
            [quorate.impl.testing.cluster :as test-cluster]
            [quorate.impl.testing.network :as network]
            [quorate.kv :as kv]
            [quorate.locks :as locks]
            [quorate.raft :as raft]
            [quorate.test :as qt]))

(set! *warn-on-reflection* true)

(def ^:private patient {:timeout-ms w/patience-ms})

(defn- store [world process-name]
  (:store (w/process world process-name)))

(defn- status [world process-name]
  (raft/status (store world process-name)))

(defn- await-writes!
  "Waits for `n` more acknowledged writes."
  [{:keys [ops]} n]
  (let [before (count @ops)]
    (w/await! "writes" #(<= n (count (filter (every-pred w/ok? w/wrote?) (subvec @ops before)))))))

(defn- await-op!
  "Performs operations of `kind` until one succeeds. All of them are part of the history."
  [world random process-name kind given]
  (w/await! (str kind " on " process-name)
            #(w/ok? (w/perform! world (w/process world process-name) (bank/random-op random kind given)))))

(defn recover!
  "Heals the network, and waits until every process can read all accounts."
  [world random]
  (qt/heal! (:cluster world))
  (doseq [process-name w/names]
    (await-op! world random process-name :audit {:level :linearizable}))
  (reset! (:cut-off world) #{}))

(defn- endpoint [world process-name]
  (if (w/clients process-name) (store world process-name) process-name))

(defn- drop-connections!
  "A partition only delays what was sent, so healing it could deliver everything that the process has missed."
  [{:keys [cluster] :as world} process-name]
  (let [id (test-cluster/endpoint cluster (endpoint world process-name))]
    (#'network/close-links! (:network cluster) #(some #{id} %))))

(defn- cut-off! [{:keys [cluster] :as world} process-name]
  (reset! (:cut-off world) (if (= "c" process-name) #{"c" "tied"} #{process-name}))
  (qt/partition! cluster (endpoint world process-name)))

(defn- restart! [{:keys [cluster] :as world} server]
  (w/start-process! world server (qt/restart! cluster server)))

(defn- check-outage!
  "Checks each level on a process that is cut off. By the time the first call has failed, it knows of no leader."
  [world random process-name]
  (let [read!  #(w/perform! world (w/process world process-name) (bank/random-op random :read (assoc % :from 0, :to 1)))
        strict (read! {:level :default})
        _      (w/await! (str process-name " to miss its leader")
                         #(let [{:keys [leader connected]} (status world process-name)]
                            (or (nil? leader) (false? connected))))
        usual  (read! {:level :prefer-linearizable, :api :clojure})
        local  (read! {:level :local})]
    (w/check! world (not (w/ok? strict)) :confirmed-without-a-quorum {:op strict})
    (w/check! world (and (w/ok? usual) (:unconfirmed? usual)) :no-counted-answer-from-the-cache {:op usual})
    (w/check! world (w/ok? local) :local-read-failed {:op local})))

;; ------------------------------------------------------------------------------------------------------ reloads

(defn- sources [world process-name]
  (update-vals (:refs (:clojure (w/process world process-name))) (comp second ref/inside)))

(defn- reloading
  "Calls `f` with a function that tells whether the process has begun to reload the structure `k`, which the public API
  does not show, and waits for the reload. That takes only milliseconds, so it reads many snapshots meanwhile."
  [world process-name k f]
  (let [process (w/process world process-name)
        sources (sources world process-name)
        before  (cache/ready (sources k))
        begun?  #(not (identical? before (cache/ready (sources k))))
        loaded? (fn [] (every? #(.isDone (cache/ready %)) (vals sources)))
        over    (promise)
        auditor (future
                  (while (not (deref over 1 false))
                    (when-not (loaded?)
                      (w/perform! world process {:kind :audit, :level :local, :api :clojure, :during-reload? true
                                                 :among (some #(when (some (set %) (bank/structures k)) %)
                                                              (bank/logs (count @(:splits world))))}))))]
    (try
      (f begun?)
      (w/await! (str process-name " to reload " k) #(and (begun?) (loaded?)))
      (finally
        (deliver over true)
        @auditor))))

(defn- overflow-history!
  "Makes more changes than a server keeps for watches, which is 65,536."
  [store]
  (let [writes (mapv (fn [n] [:put [:west :unwatched n] 0]) (range 1000))]
    (dotimes [_ 66]
      (kv/txn!! store {:then writes} patient))))

(defn- missing-events
  "Calls `f` while the process is cut off. Afterwards, it must get `:compacted` and reload. With `overflow?`, no server
  has the changes that it missed. Partitions always need that, since a watch can resume on any replica."
  [{:keys [cluster splits] :as world} process-name overflow? f]
  (let [{:keys [compactions]} (w/process world process-name)
        before @compactions]
    (reloading world process-name [:west :till]
               (fn [_]
                 (cut-off! world process-name)
                 (drop-connections! world process-name)
                 (let [writer   (store world (if (= "a" process-name) "b" "a"))
                       overflow (when (or overflow? (seq @splits)) (future (overflow-history! writer)))]
                   (f)
                   (some-> overflow deref))
                 (qt/heal! cluster)
                 (w/await! (str process-name " to get :compacted") #(< before @compactions))))))

(defn- whole-map!
  "The first write that depends on a whole map declares its prefix, and reloads the map unless it has just changed.
  Undeclaring the prefix makes the next such write a first one again."
  [{:keys [declared] :as world} random]
  (doseq [k (sort (keys bank/maps))
          :let [process-name (bank/pick random w/names)
                first-use!   #(do (kv/txn!! (store world process-name) {:then [[:undeclare k]]} patient)
                                  (await-op! world random process-name :whole-transfer
                                             {:from (first (bank/maps k)), :level :default}))]]
    (swap! declared disj k)
    (reloading world process-name k (fn [begun?] (w/await! "a reload" #(do (first-use!) (begun?)))))
    (swap! declared conj k)))

(defn- reconnect!
  "A client returns to a gateway that has restarted, and so has forgotten the changes that the client missed."
  [world _]
  (let [reconnects #(:reconnects (status world "tied"))
        before     (reconnects)]
    (missing-events world "tied" false
                    (fn []
                      (await-writes! world 5)
                      (kv/put!! (store world "c") [:west :missed] true patient)
                      (kv/compact!! (store world "c"))
                      (w/stop-process! world "c")
                      (restart! world "c")))
    (w/check! world (< before (reconnects)) :no-reconnect {})))

(defn- snapshot-install!
  "A member returns after the others have purged the entries that it lacks."
  [world random]
  (let [server  (bank/pick random w/members)
        others  (remove #{server} w/members)
        purged? #(< (:last-log-index (status world server)) (or (:purged-log-index (status world %)) 0))]
    (missing-events world server false
                    (fn []
                      (check-outage! world random server)
                      (await-op! world random (first others) :swap {:from 9})
                      (await-writes! world 5)
                      (run! deref (mapv #(kv/compact! (store world %)) others))
                      (w/await! "the logs to be purged" #(every? purged? others))))))

(defn- compacted!
  "A client stays away until its session has ended, with the lock, and the servers have dropped what it missed."
  [world random]
  (let [process (w/process world "roaming")
        fence   (str (random-uuid))
        grant   (locks/acquire!! (:store process) fence patient)
        absence (fn []
                  (check-outage! world random "roaming")
                  (lock-load/released-grant (store world "a") fence)
                  (w/await! "the next holder" #(lock-load/take-turn! world random (w/process world "a"))))]
    (w/await! "the lock" #(lock-load/hold! world process (bank/pick random lock-load/flavours) 2000
                                           (fn [] (missing-events world "roaming" true absence))))
    (lock-load/check-fence! world process grant)))

(defn- split!
  "Moves open structures to a new partition."
  [{:keys [splits] :as world} random]
  (let [k (bank/split-keys (count @splits))]
    (swap! splits conj (w/now world))
    (kv/split!! (store world (bank/pick random w/members)) k (assoc patient :force? true))
    (doseq [process-name w/names
            :let [cache (cache/of (:quorate.raft/runtime (store world process-name)))]]
      (w/await! (str process-name " to follow the split")
                (fn [] (= (inc (count @splits))
                          (count (into #{} (map #(cache/owner cache %)) (vals (sources world process-name))))))))))

;; ------------------------------------------------------------------------------------------------------- others

(defn- calm!
  "Checks a fence, and returns the results of handing a lock over between each two processes."
  [world random]
  (let [process (w/process world (bank/pick random w/names))]
    (lock-load/check-fence! world process (lock-load/released-grant (:store process) (str (random-uuid)))))
  (await-writes! world 40)
  {:handovers (vec (for [from w/names, to w/names :when (not= from to)]
                     (lock-load/hand-over! world (w/process world from) (w/process world to)
                                           (bank/pick random lock-load/flavours))))})

(defn- crash! [{:keys [cluster] :as world} _]
  (let [server (qt/until-leader cluster w/patience-ms)]
    (w/stop-process! world server)
    (qt/kill! cluster server)
    (await-writes! world 10)
    (restart! world server)))

(defn- isolate-leader! [{:keys [cluster] :as world} _]
  (cut-off! world (qt/until-leader cluster w/patience-ms))
  (await-writes! world 20))

(defn- outage! [{:keys [cluster] :as world} random]
  (apply qt/partition! cluster w/members)
  (Thread/sleep (long (bank/pick random [300 1500 4000]))))

(def phases
  "By name. `:run` takes the world and a SplittableRandom. A phase can run `:at-most` so often, and one that is
  `:healthy?` injects no fault."
  {:calm             {:run calm!, :healthy? true}
   :whole-map        {:run whole-map!, :healthy? true}
   :split            {:run split!, :healthy? true, :at-most (count bank/split-keys)}
   :reconnect        {:run reconnect!}
   :snapshot-install {:run snapshot-install!}
   :compacted        {:run compacted!}
   :crash            {:run crash!}
   :isolate-leader   {:run isolate-leader!}
   :outage           {:run outage!}})

(defn run-phase!
  "Returns the phase's times. It was `:calm?` if it injected no fault, and overload caused no election or failover."
  [world random phase]
  (let [{:keys [run healthy?]} (phases phase)
        epoch  (fn [] (mapv (comp (juxt :term :leader :reconnects :connected
                                        #(when-not (= :split phase) (mapv :leader (:partitions %))))
                                  #(status world %))
                            w/names))
        before (epoch)
        from   (w/now world)
        result (run world random)]
    (recover! world random)
    (await-writes! world 5)
    {:phase phase, :from from, :to (w/now world), :calm? (boolean (and healthy? (= before (epoch))))
     :handovers (when (= :calm phase) (:handovers result))}))
