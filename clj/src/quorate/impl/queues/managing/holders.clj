(ns quorate.impl.queues.managing.holders
  "Names the servers and clients that hold jobs. A job records only the id of the node that claimed it."
  (:require [clojure.tools.logging :as log]
            [quorate.impl.config :as config]
            [quorate.impl.node :as node]
            [quorate.impl.node.reports :as reports]))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const reports-ms "How long a listing waits for a member that does not answer." 2000)

(defn- names-in [status]
  (into {} (for [{:keys [id name]} (concat [status] (:members status) (:connections (:clients status)))
                 :when id]
             [id (config/server-text name)])))

(defn- names-elsewhere
  "Only its gateway knows a client's name."
  [rt]
  (try
    (into {} (map (comp names-in :status)) @(reports/members! rt reports-ms))
    (catch clojure.lang.ExceptionInfo e
      (log/debug e "Failed to ask the other members for their clients."))))

(defn names
  "A map from each of the node `ids` to its name or, if this process cannot learn that, to the id in hex. Blocks."
  [rt ids]
  (when (seq ids)
    (let [texts (into {} (map (fn [id] [id (Long/toHexString (long id))])) ids)
          here  (names-in (node/status rt))
          known (if (or (:client? rt) (every? here (vals texts))) here (merge (names-elsewhere rt) here))]
      (update-vals texts #(get known % %)))))
