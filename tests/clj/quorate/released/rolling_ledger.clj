(ns quorate.released.rolling-ledger
  "Upgrades three members of `quorate.released.ledger` under load, and passes snapshots between the two releases. The
  cluster version and the machine version may rise only after the last one.

  `make upgrade` runs it, with a process for each member and client."
  (:require [clojure.java.io :as io]
            [clojure.test :refer [is testing]]
            [quorate.clusters :as clusters]
            [quorate.released.ledger :as ledger]))

(set! *warn-on-reflection* true)

(def ^:private servers ["a" "b" "c"])
(def ^:private wait-seconds 120)

(def ^:private cluster-versions {:old 4, :new 5})

(def kinds
  "For each release, the application's `:settings`, and the `:audit` that it gives once all servers run it."
  [{:title    "A reducer without a version"
    :kind     :reducer
    :clients? true
    :audit    {:old {:version 0, :migrations []}, :new {:version 1, :migrations []}}}
   {:title    "A reducer with a version"
    :kind     :reducer
    :settings {:old {:machine-version 1}, :new {:machine-version 2}}
    :audit    {:old {:version 1, :migrations []}, :new {:version 2, :migrations [2]}}}
   {:title    "A :state-machine as in fluree's README"
    :kind     :state-machine
    :audit    {:old {:version 0, :migrations []}, :new {:version 0, :migrations []}}}])

(defn- call [{:keys [members]} server & command]
  (let [{:keys [result error message]} ((:execute (@members server)) (vec command))]
    (when error
      (throw (ex-info (str (pr-str command) " failed on " server ": " message) {})))
    result))

(defn- status [run server k]
  (k (call run server :status)))

(defn- await! [what f]
  (clusters/poll what wait-seconds f))

(defn- start! [{:keys [members starts launch! addresses client-addresses directory kind settings]} server release]
  (swap! members assoc server
         (launch! release (assoc (get settings release)
                                 :kind          kind
                                 :clients       {:listen (client-addresses server)}
                                 :this-server   server
                                 :servers       addresses
                                 :log-directory (str (io/file directory server))
                                 :writer        (str server (swap! starts inc))))))

(defn- connect! [{:keys [members launch! client-addresses]} client release]
  (swap! members assoc client
         (launch! release {:kind :client, :servers (vec (vals client-addresses)), :writer client})))

(defn- finish!
  "Ends the deposits of `server`, and notes how many were acknowledged."
  [{:keys [acknowledged] :as run} server]
  (let [{:keys [deposits errors]} (call run server :finish)]
    (is (= [] errors) (str "the errors that " server " reported"))
    (swap! acknowledged into (filter (comp pos? val)) deposits)))

(defn- stop! [{:keys [members] :as run} server]
  (finish! run server)
  ((:stop! (@members server)))
  (swap! members dissoc server))

(defn- restart! [run server release]
  (stop! run server)
  (start! run server release))

(defn- audit!
  "Checks that all replicas have the same state at one entry, and returns its summary."
  [run]
  ;; Each must have caught up, or it might get the summary in a snapshot instead of computing it.
  (run! #(call run % :audited) servers)
  (call run "a" :audit)
  (let [[{:keys [deposits total] :as audit} & others] (mapv #(call run % :audited) servers)]
    (is (= [audit audit] others))
    (is (= (* ledger/amount (reduce + (vals deposits))) total))
    audit))

(defn- await-deposits!
  "Waits for deposits from all running members and clients."
  [{:keys [members] :as run}]
  (let [before (:deposits (audit! run))]
    (await! "deposits of all"
            #(do (call run "a" :audit)
                 (run! (fn [server] (call run server :check)) (keys @members))
                 (<= (count @members) (count (remove (set before) (:deposits (call run "a" :audited)))))))))

(defn- check-stage!
  "The cluster must work, by the rules of `release`."
  [{:keys [audit] :as run} release]
  (await-deposits! run)
  (is (= (audit release) (select-keys (audit! run) [:version :migrations])))
  (doseq [server servers]
    (is (= [(cluster-versions release) nil] [(status run server :level) (seq (status run server :diverged))]))))

(defn- check-old-gateways! [run]
  (testing "a client of each release submits entries, and the new one is told why it cannot query"
    (connect! run "old-client" :old)
    (connect! run "new-client" :new)
    (is (thrown-with-msg? Exception #"runs a release without queries.*Upgrade the servers"
                          (call run "new-client" :query)))))

(defn- restart-from-snapshot!
  "Stops `server` until both others have purged the entries that it lacks, so that one must send it a snapshot."
  [run server release]
  (stop! run server)
  (let [others (remove #{server} servers)]
    ;; The stopped server cannot have an entry that a later leader has committed.
    (call run (first others) :audit)
    (let [missed (status run (first others) :last-log-index)]
      (doseq [other others]
        (await! (str other " to purge its log")
                #(do (call run other :snapshot)
                     (< missed (or (status run other :purged-log-index) 0)))))))
  (start! run server release))

(defn- check-mixed! [{:keys [directory kind] :as run}]
  (testing "the new release installs a snapshot of the old one"
    (restart-from-snapshot! run "c" :new)
    (check-stage! run :old))
  (testing "the new release loads a snapshot of the old one"
    (restart! run "b" :new)
    (check-stage! run :old))
  (when (= :reducer kind)
    (testing "the status names the server that holds the machine version back"
      (await! "the blockers" #(= ["a"] (map :server (status run "b" :machine-version-blockers))))))
  (testing "the old release installs a snapshot of the new one, and follows a new leader"
    (restart-from-snapshot! run "a" :old)
    (check-stage! run :old))
  (when (= :reducer kind)
    (testing "the old release reads a backup of the new one"
      (let [file (str (io/file directory "mixed.backup"))]
        (call run "c" :backup file)
        (is (= #{true} (call run "a" :verify file))))))
  (testing "a server rolls back, with a snapshot of the new release"
    (restart! run "b" :old)
    (check-stage! run :old)))

(defn- check-upgraded! [{:keys [audit clients?] :as run}]
  (testing "the versions rise once every server is upgraded"
    (restart! run "b" :new)
    (restart! run "a" :new)
    (await! "the cluster version to rise" (fn [] (every? #(= (:new cluster-versions) (status run % :level)) servers)))
    (await! "the machine version to rise" #(= (:version (:new audit)) (:version (audit! run))))
    (check-stage! run :new))
  (when clients?
    (testing "the new client's queries are answered now"
      (is (= (:migrations (:new audit)) (call run "new-client" :query)))))
  (testing "snapshots of the new version are installed and loaded"
    (restart-from-snapshot! run "c" :new)
    (restart! run "b" :new)
    (check-stage! run :new)))

(defn- check-end! [{:keys [acknowledged members audit] :as run}]
  (testing "the digests agree"
    (doseq [server servers
            :let [index (status run server :index)]]
      (await! (str "the digest of " server " to be confirmed") #(<= index (or (status run server :agreed-index) 0)))
      (is (= [nil nil] [(seq (status run server :diverged)) (status run server :problem)]))))
  (testing "every acknowledged deposit took effect once"
    (run! #(finish! run %) (keys @members))
    (let [{:keys [deposits fees]} (audit! run)]
      (is (= @acknowledged deposits))
      (is (= (= 2 (:version (:new audit))) (pos? fees)) "only version 2 charges fees"))))

(defn check!
  "Upgrades the ledger of one of the [[kinds]], and reports through `clojure.test`. `(launch! release options)` starts a
  process of the release `:old` or `:new`. It returns functions to `:execute` a command of the ledger, and to `:stop!`
  it."
  [kind launch!]
  (clusters/with-directory
   (fn [directory]
     (let [run (assoc kind
                      :launch!          launch!, :directory directory
                      :addresses        (zipmap servers (clusters/free-addresses 3))
                      :client-addresses (zipmap servers (clusters/free-addresses 3))
                      :members          (atom {}), :starts (atom 0), :acknowledged (atom {}))]
       (try
         (run! #(start! run % :old) servers)
         (when (:clients? kind)
           (check-old-gateways! run))
         (check-stage! run :old)
         (doto run check-mixed! check-upgraded! check-end!)
         (finally
           (run! #((:stop! %)) (vals @(:members run)))))))))
