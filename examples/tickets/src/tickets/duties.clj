(ns tickets.duties
  "What only the leader does: it ends holds, and collects payments. Both keep all that they know in the replicated
  state, so the next leader carries on where this one stopped."
  (:require [quorate.raft :as raft]
            [tickets.office :as office]))

(def ^:private pause-ms 100)

(defn- end-holds [node]
  (while true
    (when (seq (office/due @node (System/currentTimeMillis)))
      (raft/submit!! node {:op :tick}))
    (Thread/sleep (long pause-ms))))

(defn- collect-payments
  "A failover between the charge and its entry repeats the charge, which the provider recognizes by its key."
  [node charge!]
  (while true
    (doseq [[index payment] (:outbox @node)]
      (raft/submit!! node {:op :settle, :payment index, :approved? (charge! index payment)}))
    (Thread/sleep (long pause-ms))))

(defn start!
  "Starts both duties until `node` closes. `(charge! key payment)` returns whether the payment was approved. If it
  throws, `lead!` reports that and tries again, while holds go on expiring."
  [node charge!]
  (raft/lead! node (fn [_] (end-holds node)))
  (raft/lead! node (fn [_] (collect-payments node charge!))))
