(ns quorate.cluster.upgrade-client
  "One of the two clients that work during `quorate.cluster.upgrade`. It must load on release 0.6.0.

  Each counts up a key, watches both counters, sends each number to the other as a job, and holds a lock and an
  ephemeral key. Nothing is retried: any error, gap or repetition is a failure."
  (:require [clojure.edn :as edn]
            [quorate.cluster.upgrade-worker :as worker]
            [quorate.kv :as kv]
            [quorate.locks :as l]
            [quorate.queues :as q]
            [quorate.raft :as raft]))

(set! *warn-on-reflection* true)

(def ^:private pause-ms 50)

(defn- fail! [state failure]
  (swap! state update :failures #(cond-> % (< (count %) 10) (conj failure))))

(defn- advance!
  "Records that the sequence at `path` has reached `n`, which must be its next number."
  [state path n]
  (let [before (get-in (first (swap-vals! state assoc-in path n)) path)]
    (when (not= (inc (long before)) n)
      (fail! state (str path " went from " before " to " n)))))

(defn- changed! [state {:keys [type key value] :as event}]
  (case type
    :put      (advance! state [:seen (second key)] value)
    :progress nil
    (fail! state (str "The watch got " event))))

(defn- work-once! [{:keys [store state own outbox grant]}]
  (let [n (:value (kv/add!! store [:counter own] 1))]
    (advance! state [:written] n)
    (q/put!! outbox n)
    (when-not (:succeeded? (kv/put!! store [:fenced own] n {:while grant, :keep-ttl? true}))
      (fail! state (str "Fenced write " n " was refused")))))

(defn- work! [{:keys [state] :as client}]
  (try (while (not (:stop? @state))
         (work-once! client)
         (Thread/sleep (long pause-ms)))
       (catch Exception e
         (fail! state (str e)))))

(defn- connect [options own other]
  (let [state (atom {:written 0, :seen {own 0, other 0}, :consumed 0, :failures []})
        store (kv/connect (assoc options :this-server own
                                 :error-fn #(fail! state (str (select-keys % [:where :error])))))
        inbox (q/queue store [:jobs own] {:attempts 1})]
    (kv/watch! store [:counter] {:prefix? true} #(changed! state %))
    (kv/put!! store [:alive own] true {:while-alive? true})
    {:store  store, :state state, :own own, :other other, :inbox inbox
     :outbox (q/queue store [:jobs other])
     :worker (q/work! inbox #(advance! state [:consumed] @%))
     :grant  (l/acquire!! store own {:on-lost (fn [_] (fail! state "The lock was lost"))})}))

(defn- report [{:keys [store state]}]
  (assoc (select-keys @state [:written :seen :consumed :failures]) :gateway (:gateway (raft/status store))))

(defn- final-state [{:keys [store state own other inbox worker grant]}]
  (.close ^java.io.Closeable worker)
  (raft/sync store)
  {:counter           (:value (kv/get!! store [:counter own]))
   :jobs-left         (reduce + ((juxt :count :dead) @inbox))
   :lock-held?        (l/held? grant)
   :others-lock-free? (some? (l/acquire!! store other {:timeout-ms 0}))
   :ephemeral?        (some? (kv/get!! store [:alive own]))
   :failures          (:failures @state)})

(defn -main
  "Connects with the EDN map `options`, and answers one command per line until its input ends."
  [options own other]
  (let [{:keys [store state] :as client} (connect (edn/read-string options) own other)
        working (delay (future (work! client)))
        execute (worker/worker store)]
    (try
      (doseq [line (take-while some? (repeatedly read-line))
              :let [command (edn/read-string line)]]
        (prn (case command
               :report (report client)
               :start  (do @working (report client))
               :stop   (do (swap! state assoc :stop? true) @@working (report client))
               :final  (final-state client)
               (execute command))))
      (finally
        (kv/close store)
        (shutdown-agents)))))
