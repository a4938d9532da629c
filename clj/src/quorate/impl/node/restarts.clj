(ns quorate.impl.node.restarts
  "Keeps a restarted `:state-machine` from running beside a call that outlasted the close of its previous node."
  (:require [clojure.java.io :as io]
            [clojure.string :as str]
            [clojure.tools.logging :as log]
            [quorate.impl.threads.gate :as gate]))

(set! *warn-on-reflection* true)

(def ^:private ^:const wait-ms "Bounded, because a restart is how a program recovers from a call that hangs." 5000)

(defonce ^:private unfinished
  ;; From data directories to the gates of their last nodes.
  (atom {}))

(defn- directory [config]
  (.normalize (.toAbsolutePath (.toPath (io/file (:log-directory config))))))

(defn- still-busy [gates]
  (into {} (filter (comp gate/busy? val)) gates))

(defn closed!
  "Remembers the node's gate if a call is still running."
  [{:keys [config gate]}]
  (when (:state-machine config)
    (swap! unfinished #(still-busy (assoc % (directory config) gate)))))

(defn await-previous!
  "Waits for the calls that the previous node in the directory of `config` left running, and warns if they go on."
  [config]
  (when-let [previous (get (swap! unfinished still-busy) (directory config))]
    (when-let [threads (seq (gate/await-others! previous wait-ms))]
      (log/warn (str "The previous node in " (directory config) " is still in a call of your state machine or a"
                     " snapshot function, on " (str/join ", " threads) ". If that call changes the state of the new"
                     " node, its entry takes effect twice; give each start its own state, or restart the process.")))))
