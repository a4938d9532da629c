(ns quorate.released.ledger
  "An application with a reducer, controlled by `quorate.released.rolling-ledger`. It must load on release 0.6.0.

  Each member deposits from its start until it is told to finish. Nothing is retried."
  (:require [clojure.edn :as edn]
            [quorate.backup :as backup]
            [quorate.raft :as raft]
            [quorate.released.values :as values]))

(set! *warn-on-reflection* true)

(def ^:private timeout-ms 120000)
(def ^:private pause-ms "Between two deposits of a member." 10)
(def ^:private accounts 20)

(def amount "Of each deposit." 1.25M)
(def fee "Charged for each deposit from machine version 1 on." 0.05M)

(defrecord Account [id balance average])

(defn- credit [{:keys [id balance average] :as account} version]
  (cond-> (assoc account
                 :balance (+ balance amount)
                 :average (float (/ (+ (double average) (double balance) (long id)) 3)))
    (pos? (long version)) (-> (update :balance - fee) (update :fees + fee))))

(defn- audit
  "A summary of `state`, with the types of its accounts."
  [state version]
  (let [accounts (vals (:accounts state))]
    (assoc (select-keys state [:deposits :migrations])
           :version  version
           :total    (reduce + (concat (map :balance accounts) (keep :fees accounts)))
           :fees     (reduce + 0M (keep :fees accounts))
           :accounts (values/described (:accounts state)))))

(defn- reducer [state [op writer id] {:keys [machine-version] :or {machine-version 0}}]
  (case op
    :deposit (let [state (-> state
                             (update-in [:deposits writer] (fnil inc 0))
                             (update-in [:accounts id] credit machine-version))]
               [state (get-in state [:deposits writer])])
    :audit   [(assoc state :audit (audit state machine-version)) nil]))

(defn- migrate [state to]
  (-> (reduce #(assoc-in %1 [:accounts %2 :fees] 0M) state (range accounts))
      (update :migrations conj to)))

(def ^:private initial-accounts
  (into (sorted-map) (for [id (range accounts)] [id (->Account id 0M (float 0))])))

(def ^:private config
  {:reducer                 reducer
   :initial-state           {:accounts initial-accounts, :deposits {}, :migrations []}
   :snapshot-threshold      100
   :log-keep-entries        10
   :log-bytes               1048576
   :log-level               :error
   :default-command-timeout timeout-ms})

(defn- deposit!
  "Returns the number of deposits of `writer`. A member that is catching up may get its own deposit as part of a
  snapshot, and so without a result; it then reads the number."
  [node writer id]
  (try
    (raft/submit!! node [:deposit writer id])
    (catch clojure.lang.ExceptionInfo e
      (when-not (= :raft/command-timeout (:error (ex-data e)))
        (throw e))
      (get-in (raft/state node {:consistency :linearizable}) [:deposits writer]))))

(defn- deposit-until!
  "Returns the number of deposits."
  [node writer finish]
  (loop [n 0]
    (if (deref finish pause-ms false)
      n
      (let [counted (deposit! node writer (mod n accounts))]
        (when (not= (inc n) counted)
          (throw (ex-info (str "Deposit " (inc n) " of " writer " was counted as number " counted ".") {})))
        (recur (inc n))))))

(defn- commands [node writer errors]
  (let [finish   (promise)
        deposits (future (deposit-until! node writer finish))]
    {:status   #(select-keys (raft/status node) [:index :last-log-index :purged-log-index :agreed-index :diverged
                                                 :machine-version-blockers])
     :audit    #(raft/submit!! node [:audit])
     ;; Throws if a deposit has failed.
     :check    #(deref deposits 0 nil)
     :audited  #(:audit (raft/state node {:consistency :linearizable}))
     :snapshot #(deref (raft/snapshot! node))
     :backup   #(some? (backup/save! node %))
     :verify   #(set (map :ok? (backup/verify %)))
     :finish   (fn []
                 (deliver finish true)
                 {:deposits {writer @deposits}, :errors @errors})}))

(defn- start
  "Starts a node with `options`, which have the name of its `:writer`. Returns the `:node`, and a function to `:execute`
  a `[command & args]`, which returns `{:result x}` or `{:error :message}`."
  [{:keys [writer machine-version] :as options}]
  (let [errors  (atom [])
        node    (raft/start (merge config
                                   (dissoc options :writer)
                                   {:error-fn #(swap! errors conj (str (select-keys % [:where :error])))}
                                   (when machine-version {:migrate migrate})))
        by-name (commands node writer errors)]
    {:node    node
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
