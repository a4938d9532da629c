(ns quorate.impl.queues.registry
  "Caches open queues and logs, so that reopening one is cheap."
  (:require [quorate.impl.queues.log :as log]
            [quorate.impl.queues.trimming :as trimming]))

(set! *warn-on-reflection* true)

(defn intern!
  "Returns the object cached under `id`, calling `open!` to create it if needed."
  [{:keys [queues]} id open!]
  (or (get @queues id)
      (locking queues
        (or (get @queues id)
            (let [opened (open!)]
              (swap! queues assoc id opened)
              opened)))))

(defn intern-log!
  "Returns the cached log for `opts`. A new `:heft` function replaces the previous one."
  [store log-name timeout-ms opts]
  (let [found (intern! (:quorate.raft/runtime store) [:log log-name (dissoc opts :heft)]
                       #(let [opened (log/log store log-name timeout-ms opts)]
                          (trimming/start! (:inside opened))
                          opened))]
    (when-let [f (:heft opts)]
      (reset! (:heft (:inside found)) f))
    found))
