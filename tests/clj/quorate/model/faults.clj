(ns quorate.model.faults
  "Steps that kill, restart and isolate servers. Between steps, at most one server is faulty."
  (:require [quorate.kv :as kv]
            [quorate.locks :as l]
            [quorate.model.world :as w]
            [quorate.raft :as raft]
            [quorate.test :as qt]))

(set! *warn-on-reflection* true)

(defn recover!
  "Heals the network and restarts the server that is down, if any."
  [{:keys [cluster faulty processes] :as world}]
  (when-let [server @faulty]
    (some-> (@processes server) :expired? (reset! false))
    (qt/heal! cluster)
    (when-not (@processes server)
      (qt/restart! cluster server)
      (w/start-process! world server))
    ;; Catch up first: a server that installs a snapshot never learns the results of the commands in it.
    (raft/sync (qt/node cluster server))
    ;; A barrier: commands that timed out on this server cannot take effect after it.
    (kv/delete!! (qt/node cluster server) :barrier)
    (reset! faulty nil)))

(defn- make-faulty! [{:keys [faulty] :as world} server]
  (when-not (= server @faulty)
    (recover! world))
  (reset! faulty server))

(defn- stop!
  "Ends the process on `server`, which may be isolated. All of its blocked threads must be released."
  [{:keys [cluster processes] :as world} server graceful?]
  (make-faulty! world server)
  (when-let [{:keys [store]} (@processes server)]
    (swap! processes dissoc server)
    (when graceful?
      (kv/close store))
    (qt/kill! cluster server)
    (w/await-none! world :handler-outlives-store #(w/hung world {:server server, :role :worker}))
    (w/stop-all! world {:server server})))

(defn partition! [world {:keys [server]}]
  (make-faulty! world server)
  (qt/partition! (:cluster world) server))

(defn- expire!
  "Isolates a server until the cluster has ended its session. Its work must then stop."
  [world {:keys [server] :as step}]
  (partition! world step)
  (when-let [{:keys [canary expired?]} (@(:processes world) server)]
    (when-let [grant (w/attempt world #(l/acquire!! (w/store world nil) [:canary server]))]
      (w/check! world (not (some-> @canary l/held?)) :two-lock-holders {:server server})
      (w/close! grant)
      (w/await-none! world :handler-outlives-session #(w/hung world {:server server, :role :worker}))
      (reset! expired? true)
      (w/wake! world {:server server, :role :reader}))))

(defn- outage!
  "Leaves the cluster without a quorum for `ms`."
  [{:keys [cluster] :as world} {:keys [ms]}]
  (recover! world)
  (apply qt/partition! cluster w/servers)
  (Thread/sleep (long ms))
  (qt/heal! cluster))

(def steps
  [{:op :kill, :weight 1, :run (fn [world {:keys [server]}] (stop! world server false))}
   {:op :restart, :weight 1, :run (fn [world {:keys [server]}] (stop! world server true) (recover! world))}
   {:op :partition, :weight 1, :run partition!}
   {:op :expire, :weight 1, :run expire!}
   {:op :outage, :weight 1, :run outage!, :args {:ms [200 1000 2500]}}
   {:op :recover, :weight 5, :run (fn [world _] (recover! world))}])
