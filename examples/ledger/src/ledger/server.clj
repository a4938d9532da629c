(ns ledger.server
  "A server for the version of `ledger.book` that is on the class path. It answers one command per line of input."
  (:require [clojure.edn :as edn]
            [ledger.book :as book]
            [quorate.raft :as raft]))

(def ^:private servers {"a" "127.0.0.1:7101", "b" "127.0.0.1:7102", "c" "127.0.0.1:7103"})

(def ^:private status-keys
  [:role :index :machine-version :machine-version-blockers :agreed-index :diverged :out-of-service])

(defn- execute [node command]
  (case command
    :status (select-keys (raft/status node) status-keys)
    :book   (-> (raft/state node {:consistency :linearizable})
                (update :accounts update-vals #(into {} %)))
    (raft/submit!! node command)))

(defn- answer [node line]
  (try
    (execute node (edn/read-string line))
    (catch RuntimeException e
      {:error (:error (ex-data e)), :message (ex-message e)})))

(defn -main
  "Runs the server `server` until the input ends. `settings` is an EDN map that overrides the configuration."
  [server & [settings]]
  (let [config (merge {:this-server server, :servers servers, :log-directory (str "data/ledger-" server)}
                      book/machine
                      (edn/read-string settings))
        node   (raft/start config)]
    (try
      (doseq [line (take-while some? (repeatedly read-line))]
        (prn (answer node line)))
      (finally
        (raft/close node)
        (shutdown-agents)))))
