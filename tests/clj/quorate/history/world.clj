(ns quorate.history.world
  "The processes of a history test, three members and two clients, and the record of what they did."
  (:require [quorate.clusters :as clusters]
            [quorate.data :as d]
            [quorate.history.bank :as bank]
            [quorate.kv :as kv]
            [quorate.raft :as raft]
            [quorate.test :as qt]))

(set! *warn-on-reflection* true)

(def members ["a" "b" "c"])
(def clients "The gateways of each client." {"roaming" members, "tied" ["c"]})
(def names (into members (keys clients)))

(def patience-ms "How long anything that must happen may take on an overloaded machine." 90000)

(defn now
  "Nanoseconds since the world began."
  [world]
  (- (System/nanoTime) (:began world)))

(defn check!
  "Records a `violation` unless `ok?`, and returns `ok?`."
  [world ok? violation details]
  (when-not ok?
    (swap! (:violations world) conj (assoc details :violation violation)))
  ok?)

(defn await!
  "Returns the first true value of `(f)`. Throws if there is none in time."
  [what f]
  (clusters/poll what (quot patience-ms 1000) f))

(def ^:private outcomes
  "What the errors that a fault or an overloaded machine can cause say about a write."
  {:raft/unavailable :fail, :data/contended :fail, :locks/lost :fail, :locks/timeout :fail
   :raft/command-timeout :unknown, :raft/shutdown :unknown})

(defn attempt
  "Returns `{:status :ok, :value (f)}`, or the `:error` and whether the `:status` is `:fail` or `:unknown`. Any other
  exception is a violation."
  [world context f]
  (try
    {:status :ok, :value (f)}
    (catch Exception e
      (let [error (bank/error-of e)]
        (check! world (outcomes error) :unexpected-exception {:context context, :exception e})
        {:status (outcomes error :unknown), :error error}))))

;; ---------------------------------------------------------------------------------------------------- processes

(defn report!
  "Records that the process `process-name` was told of an error, or has ended."
  [world process-name report]
  (swap! (:reports world) conj (assoc report :name process-name, :at (now world))))

(defn process [world process-name]
  (@(:processes world) process-name))

(defn start-process!
  "Opens the structures on `store`. A restarted member is a new process, with a new `:id`."
  [world process-name store]
  (let [compactions (atom 0)
        open!       #(await! (str process-name " to open its structures")
                             (fn [] (:value (attempt world :opening %))))
        started     {:name    process-name
                     :id      (swap! (:last-id world) inc)
                     :role    (if (clients process-name) :client :member)
                     :store   store
                     :clojure (open! #(bank/clojure-teller store))
                     :java    (open! #(bank/java-teller store))
                     :guarded (open! #(d/atom store [:west :guarded] 0))
                     :compactions compactions}]
    (kv/watch! store [:west :till] nil #(when (= :compacted (:type %)) (swap! compactions inc)))
    (swap! (:processes world) assoc process-name started)))

(defn stop-process! [world process-name]
  (report! world process-name {:ended (:id (process world process-name))})
  (swap! (:processes world) dissoc process-name))

(defn world
  "Starts a cluster, which the caller must close."
  []
  (let [world {:began (System/nanoTime), :last-id (atom 0), :processes (atom {}), :ops (atom []), :holds (atom [])
               :reports (atom []), :violations (atom []), :splits (atom []), :declared (atom (sorted-set))
               :cut-off (atom #{})}]
    (assoc world :cluster (clusters/start 3 (fn [server]
                                              {:timeout-ms 1000, :heartbeat-ms 200, :session-ms 2500
                                               :default-command-timeout bank/timeout-ms
                                               :error-fn #(report! world server %)})))))

(defn populate! [{:keys [cluster] :as world}]
  (bank/create! (qt/node cluster "a") {:timeout-ms patience-ms})
  (doseq [server members]
    (start-process! world server (qt/node cluster server)))
  (doseq [[client servers] clients]
    (start-process! world client (qt/client cluster {:servers servers, :error-fn #(report! world client %)}))))

;; --------------------------------------------------------------------------------------------------- operations

(defn- unconfirmed [{:keys [store]}]
  (:unconfirmed-transactions (raft/status store)))

(defn perform!
  "Performs `op` on `process`. Records and returns it with its times, `:status` and `:steps`. It is `:unconfirmed?` if
  the process answered any transaction from its cache meanwhile."
  [world process op]
  (let [counted? (= :prefer-linearizable (:level op))
        before   (when counted? (unconfirmed process))
        call     (now world)
        {:keys [status value error]} (attempt world op #(bank/perform! (process (:api op)) op))
        return   (now world)
        done     (cond-> (assoc op :process (:id process), :name (:name process), :role (:role process)
                                :call call, :return return, :status status, :steps (or value (bank/possible-writes op)))
                   error                                              (assoc :error error)
                   (and counted? (not= before (unconfirmed process))) (assoc :unconfirmed? true))]
    (swap! (:ops world) conj done)
    done))

(defn ok? [op]
  (= :ok (:status op)))

(defn wrote? [op]
  (boolean (some :amount (:steps op))))
