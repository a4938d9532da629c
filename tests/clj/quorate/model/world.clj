(ns quorate.model.world
  "The state of one model test run: a cluster, the application process on each server, and the violations found.

  One driver thread executes the steps. *Actors* (workers, readers, job and lock holders) run concurrently with it and
  keep running through faults. They record each commit under a unique key in the *ledger*, a distributed map, in the
  transaction that their ownership guards. The ledger therefore shows what took effect, even if the actor never
  learned the outcome."
  (:require [quorate.clusters :as clusters]
            [quorate.data :as d]
            [quorate.kv :as kv]
            [quorate.locks :as l]
            [quorate.test :as qt])
  (:import (java.lang AutoCloseable)))

(set! *warn-on-reflection* true)

(def servers ["a" "b" "c"])

(def ^:private ledger-name "Unpartitioned, like the locks and queues that guard it." [:quorate/everywhere :ledger])

(defn world
  "A new world on `cluster`. Anything that must happen eventually gets `patience` seconds."
  [cluster patience]
  {:cluster    cluster
   :patience   patience
   :processes  (atom {})     ; by server: {:server :store :ledger :canary :expired?}
   :faulty     (atom nil)    ; the server that is down or isolated
   :actors     (atom [])
   :model      (atom {})     ; the expected state; written only by the driver
   :history    (atom [])     ; what the actors observed
   :hung       (atom #{})
   :ids        (atom 0)
   :step       (atom nil)
   :violations (atom [])})

(defn next-id! [world] (swap! (:ids world) inc))

(defn record! [world event] (swap! (:history world) conj event))

(defn matching
  "The maps in `xs` that contain all entries of `pattern`."
  [pattern xs]
  (filterv #(= pattern (select-keys % (keys pattern))) xs))

;; ---------------------------------------------------------------------------------------------------- violations

(defn check!
  "Records a `violation` unless `ok?`. Returns `ok?`."
  [world ok? violation details]
  (when-not ok?
    (swap! (:violations world) conj (assoc details :violation violation, :step @(:step world))))
  ok?)

(defn expect! [world violation expected actual]
  (check! world (= expected actual) violation {:expected expected, :actual actual}))

(defn await-none!
  "Waits for `(remaining)` to be empty, and records a `violation` if it never is."
  [world violation remaining]
  (or (clusters/in-time? (:patience world) #(empty? (remaining)))
      (check! world false violation {:remaining (vec (take 10 (remaining)))})))

(def ^:private fault-errors #{:raft/unavailable :raft/command-timeout :raft/shutdown :queues/lost :locks/lost})

(defn check-failure!
  "Records a violation unless a fault or a scripted failure explains the exception `e`."
  [world e]
  (check! world (or (instance? InterruptedException e) (::scripted (ex-data e)) (fault-errors (:error (ex-data e))))
          :unexpected-exception {:exception e}))

(defn attempt
  "Returns `(f)`, or nil if it throws; see [[check-failure!]]."
  [world f]
  (try (f)
       (catch Throwable e
         (check-failure! world e)
         nil)))

(defn fail! []
  (throw (ex-info "Scripted failure" {::scripted true})))

;; ----------------------------------------------------------------------------------------------------- processes

(defn healthy-servers [world]
  (remove #{@(:faulty world)} servers))

(defn process
  "The process on `server`, or another one if that server is down or isolated."
  [world server]
  (let [healthy (healthy-servers world)]
    (@(:processes world) (or (some #{server} healthy) (first healthy)))))

(defn store [world server]
  (:store (process world server)))

(defn start-process! [world server]
  (let [store (qt/node (:cluster world) server)]
    (swap! (:processes world) assoc server
           {:server server, :store store, :ledger (d/map store ledger-name)
            :canary (atom nil), :expired? (atom false)})))

(defn renew-canaries!
  "Makes each healthy process hold a lock of its own, which reveals whether its session has survived."
  [world]
  (doseq [{:keys [server store canary]} (map #(process world %) (healthy-servers world))
          :when (not (some-> @canary l/held?))]
    (reset! canary (attempt world #(l/acquire!! store [:canary server])))))

(defn sessions
  "Identifies the live sessions, or returns nil if one is in doubt. If two calls return the same value, no session
  ended in between. An overloaded machine can end one without any injected fault."
  [world]
  (let [grants (map (comp deref :canary) (vals @(:processes world)))]
    (when (every? #(some-> % l/held?) grants)
      (set (map :token grants)))))

(defn close! [^AutoCloseable x]
  (some-> x .close))

;; -------------------------------------------------------------------------------------------------------- ledger

(defn book!
  "Adds the map `entry` to the ledger. Call it in a transaction."
  [world {:keys [server ledger]} entry]
  (swap! ledger assoc (next-id! world) (assoc entry :server server))
  nil)

(defn booked
  "The ledger entries that match `pattern`, in commit order."
  [world pattern]
  (->> (into [] (kv/entries (store world nil) ledger-name))
       (sort-by (juxt :create-revision :key))
       (map :value)
       (matching pattern)))

;; -------------------------------------------------------------------------------------------------------- actors

(defn spawn!
  "Calls `(f stop)` on a new thread. `stop` is a promise that asks it to finish. `tags` must include `:server`."
  [world tags f]
  (let [stop   (promise)
        thread (doto (Thread. ^Runnable (fn [] (attempt world #(f stop))) (str "model-" tags))
                 (.setDaemon true))]
    (swap! (:actors world) conj (assoc tags :stop stop, :thread thread))
    (.start thread)))

(defn actors
  "The running actors that match `pattern`, oldest first."
  [world pattern]
  (filter #(.isAlive ^Thread (:thread %)) (matching pattern @(:actors world))))

(defn stop-oldest!
  "Asks one matching actor to finish, without waiting: it may be cut off from the cluster."
  [world pattern]
  (some #(deliver (:stop %) true) (actors world pattern)))

(defn stop-all! [world pattern]
  (run! #(deliver (:stop %) true) (actors world pattern))
  (await-none! world :thread-still-blocked
               #(for [{:keys [^Thread thread]} (actors world pattern)]
                  [(.getName thread) (mapv str (take 16 (.getStackTrace thread)))])))

(defn hang!
  "Blocks until this thread is interrupted or [[wake!]] matches `tags`."
  [world tags]
  (let [entry (assoc tags :wake (promise))]
    (swap! (:hung world) conj entry)
    (try @(:wake entry)
         (finally (swap! (:hung world) disj entry)))))

(defn hung [world pattern]
  (matching pattern @(:hung world)))

(defn wake! [world pattern]
  (run! #(deliver (:wake %) true) (hung world pattern)))
