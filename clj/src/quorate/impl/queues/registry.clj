(ns quorate.impl.queues.registry
  "The queues and logs that this process has opened, so that opening one again costs nothing."
  (:require [quorate.impl.queues.log :as log]
            [quorate.impl.queues.trimming :as trimming]))

(set! *warn-on-reflection* true)

(defn opened!
  "What was opened as `what`, or else the result of `open!`."
  [{:keys [queues]} what open!]
  (or (get @queues what)
      (locking queues
        (or (get @queues what)
            (let [new-one (open!)]
              (swap! queues assoc what new-one)
              new-one)))))

(defn opened-log!
  "The log with these `opts`; a new function `:heft` replaces the one before."
  [store log-name timeout-ms opts]
  (let [found (opened! (:quorate.raft/runtime store) [:log log-name (dissoc opts :heft)]
                       #(let [new-one (log/log store log-name timeout-ms opts)]
                          (trimming/start! (:inside new-one))
                          new-one))]
    (when-let [f (:heft opts)]
      (reset! (:heft (:inside found)) f))
    found))
