(ns quorate.released.ledger
  "An application with a reducer or a `:state-machine`, controlled by `quorate.released.rolling-ledger`. It must load on
  release 0.6.0.

  Each member and client deposits from its start until it is told to finish. Nothing is retried."
  (:require [clojure.edn :as edn]
            [quorate.backup :as backup]
            [quorate.raft :as raft]
            [quorate.released.values :as values]))

(set! *warn-on-reflection* true)

(def ^:private timeout-ms 120000)
(def ^:private pause-ms "Between two deposits of a member." 10)
(def ^:private accounts 20)

(def amount "Of each deposit." 1.25M)
(def fee "Charged for each deposit from machine version 2 on." 0.05M)

(defrecord Account [id balance average])

(defn- credit [{:keys [id balance average] :as account} version]
  (cond-> (assoc account
                 :balance (+ balance amount)
                 :average (float (/ (+ (double average) (double balance) (long id)) 3)))
    (<= 2 (long version)) (-> (update :balance - fee) (update :fees + fee))))

(defn- audit
  "A summary of `state`; if `typed?`, with the types of its accounts."
  [state version typed?]
  (let [accounts (vals (:accounts state))]
    (assoc (select-keys state [:deposits :migrations])
           :version  version
           :total    (reduce + (concat (map :balance accounts) (keep :fees accounts)))
           :fees     (reduce + 0M (keep :fees accounts))
           :accounts (when typed? (values/described (:accounts state))))))

(defn- reducer [state [op writer id] {:keys [machine-version untyped?] :or {machine-version 0}}]
  (case op
    :deposit (let [state (-> state
                             (update-in [:deposits writer] (fnil inc 0))
                             (update-in [:accounts id] credit machine-version))]
               [state (get-in state [:deposits writer])])
    :audit   [(assoc state :audit (audit state machine-version (not untyped?))) nil]))

(defn- migrate [state to]
  (-> (reduce #(assoc-in %1 [:accounts %2 :fees] 0M) state (range accounts))
      (update :migrations conj to)))

(def ^:private initial-accounts
  (into (sorted-map) (for [id (range accounts)] [id (->Account id 0M (float 0))])))

(def ^:private initial-state {:accounts initial-accounts, :deposits {}, :migrations []})

(defn- as-reducer [machine-version]
  (cond-> {:reducer reducer, :initial-state initial-state}
    (= 2 machine-version)         (assoc :migrate migrate)
    (resolve 'quorate.raft/query) (assoc :query (fn [state k _] (k state)))))

(defn- as-in-readme
  "The ledger as in fluree/raft's README, in the atom `state`. On 0.6.0, its snapshots do not keep Java's types."
  [state]
  {:state-machine         (fn [entry raft-state]
                            (let [context        {:machine-version (:machine-version raft-state 0), :untyped? true}
                                  [after result] (reducer @state entry context)]
                              (reset! state after)
                              result))
   :snapshot-write        (fn [file value] (spit file (pr-str value)))
   :snapshot-reify        (fn [] @state)
   :snapshot-install      (fn [value _index] (reset! state value))
   :snapshot-xfer         (fn [_value _server] nil)
   :snapshot-list-indexes (fn [_directory] [])})

(def ^:private member-config {:snapshot-threshold 100, :log-keep-entries 10, :log-bytes 1048576})

(defn- deposit!
  "Returns the number of deposits of `writer`. A member that is catching up may get its own deposit as part of a
  snapshot, and so without a result; it then reads the number."
  [{:keys [node current]} writer id]
  (try
    (raft/submit!! node [:deposit writer id])
    (catch clojure.lang.ExceptionInfo e
      (when-not (and current (= :raft/command-timeout (:error (ex-data e))))
        (throw e))
      (get-in (current) [:deposits writer]))))

(defn- deposit-until!
  "Returns the number of deposits."
  [ledger writer finish]
  (loop [n 0]
    (if (deref finish pause-ms false)
      n
      (let [counted (deposit! ledger writer (mod n accounts))]
        (when (not= (inc n) counted)
          (throw (ex-info (str "Deposit " (inc n) " of " writer " was counted as number " counted ".") {})))
        (recur (inc n))))))

(defn- commands [{:keys [node current] :as ledger} writer errors]
  (let [finish   (promise)
        deposits (future (deposit-until! ledger writer finish))]
    {:status   #(select-keys (raft/status node) [:index :last-log-index :purged-log-index :agreed-index :diverged
                                                 :level :machine-version-blockers :problem])
     :audit    #(raft/submit!! node [:audit])
     ;; Throws if a deposit has failed.
     :check    #(deref deposits 0 nil)
     :audited  #(:audit (current))
     ;; 0.6.0 has no such function.
     :query    #(deref ((resolve 'quorate.raft/query) node :migrations))
     :snapshot #(deref (raft/snapshot! node))
     :backup   #(some? (backup/save! node %))
     :verify   #(set (map :ok? (backup/verify %)))
     :finish   (fn []
                 (deliver finish true)
                 {:deposits {writer @deposits}, :errors @errors})}))

(defn- open
  "Returns the `:node`, and for a member a function that reads the `:current` state."
  [kind {:keys [machine-version] :as config}]
  (case kind
    :client        {:node (raft/connect (assoc config :connect-timeout-ms timeout-ms))}
    :state-machine (let [state (atom initial-state)
                         node  (raft/start (merge member-config (as-in-readme state) config))]
                     {:node node, :current #(do (raft/sync node) @state)})
    :reducer       (let [node (raft/start (merge member-config (as-reducer machine-version) config))]
                     {:node node, :current #(raft/state node {:consistency :linearizable})})))

(defn- start
  "Starts a node with `options`, which have its `:kind` and the name of its `:writer`. Returns the `:node`, and a
  function to `:execute` a `[command & args]`, which returns `{:result x}` or `{:error :message}`."
  [{:keys [kind writer] :as options}]
  (let [errors  (atom [])
        ledger  (open kind (assoc (dissoc options :kind :writer)
                                  :log-level               :error
                                  :default-command-timeout timeout-ms
                                  :error-fn                #(swap! errors conj (str (select-keys % [:where :error])))))
        by-name (commands ledger writer errors)]
    {:node    (:node ledger)
     :execute (fn [[command & args]]
                (try {:result (apply (by-name command) args)}
                     (catch Exception e {:error :failed, :message (str e)})))}))

(defn -main
  "Starts a node with the EDN map `options`, and answers one command per line until its input ends."
  [options]
  (let [{:keys [node execute]} (start (edn/read-string options))]
    (run! (comp prn execute edn/read-string) (take-while some? (repeatedly read-line)))
    (raft/close node))
  (shutdown-agents))
