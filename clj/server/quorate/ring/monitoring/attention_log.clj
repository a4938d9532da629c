(ns quorate.ring.monitoring.attention-log
  "Logs the queues and locks that need attention. A queue without workers, or a lock whose holder hangs, has no other
  process that could say so."
  (:require [clojure.tools.logging :as log]
            [quorate.common.controls :as controls]
            [quorate.impl.futures :refer [daemon-threads]]
            [quorate.spi :as spi]
            [quorate.spi.inspection :as inspection])
  (:import (java.util.concurrent Executors TimeUnit)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private every-ms 60000)
(def ^:private lock-held-ms "As in the alert QuorateLockHeldTooLong." 3600000)
(def ^:private ^:const lines-max "Further findings are left to the next check." 50)
(def ^:private local {:consistency :local, :timeout-ms 10000})

(def ^:private advice
  {"failing"       "fails every job; quorate queues jobs shows the errors."
   "no_worker"     "has ready jobs, but no worker; start one, or check the name of the queue."
   "held_too_long" "has a job that has been held for over an hour; quorate queues jobs --state held shows by whom."
   "stalled"       "has a job that has waited for over 15 minutes; its workers are too few, or they hang."
   "dead_letters"  "has dead letters; quorate dead list shows them."
   "paused"        "is paused; quorate queues resume ends that."})

(defn- findings [kv]
  (-> []
      (into (mapcat (fn [queue]
                      (for [reason (:attention (inspection/summary kv :queues queue))]
                        (str "The queue " (spi/write-edn kv queue) " " (advice reason)))))
            (inspection/names kv :queues local))
      (into (keep (fn [{:keys [name held-ms]}]
                    (when (<= (long lock-held-ms) (long held-ms))
                      (str "The lock " (spi/write-edn kv name) " has been held for over an hour; quorate locks shows"
                           " by whom."))))
            (inspection/held-locks kv local))))

(defn check!
  "Logs each finding that is not in the set `logged`. Returns those that are logged and still apply. Blocks."
  [kv logged]
  (let [found (findings kv)
        fresh (take lines-max (remove logged found))]
    (run! #(log/warn (controls/safe-line %)) fresh)
    (into (set fresh) (filter logged) found)))

(defn start
  "Checks the store that `(store-now)` returns once a minute. Returns a function that stops this."
  [store-now]
  (let [scheduler (Executors/newSingleThreadScheduledExecutor (daemon-threads "attention"))
        logged    (atom #{})
        check     (fn []
                    (try
                      (when-let [kv (:kv (store-now))]
                        (reset! logged (check! kv @logged)))
                      (catch Exception thrown
                        ;; An exception would end the schedule. The status says why the store is unreadable.
                        (log/debug thrown "Failed to check the queues and locks."))))]
    (.scheduleWithFixedDelay scheduler ^Runnable check (long every-ms) (long every-ms) TimeUnit/MILLISECONDS)
    #(.shutdownNow scheduler)))
