(ns quorate.released.rolling-ledger
  "Upgrades three members of `quorate.released.ledger` under load, and passes snapshots between the two releases. The
  upgraded members set a machine version, which must take effect only after the last one.

  `make upgrade` runs it, with a process for each member."
  (:require [clojure.java.io :as io]
            [clojure.test :refer [is testing]]
            [quorate.clusters :as clusters]
            [quorate.released.ledger :as ledger]))

(set! *warn-on-reflection* true)

(def ^:private servers ["a" "b" "c"])
(def ^:private wait-seconds 120)

(def ^:private settings
  "What the application adds to its configuration on each release."
  {:old {}, :new {:machine-version 1}})

(defn- call [{:keys [members]} server & command]
  (let [{:keys [result error message]} ((:execute (@members server)) (vec command))]
    (when error
      (throw (ex-info (str (pr-str command) " failed on " server ": " message) {})))
    result))

(defn- status [run server k]
  (k (call run server :status)))

(defn- await! [what f]
  (clusters/poll what wait-seconds f))

(defn- start! [{:keys [members starts launch! addresses directory]} server release]
  (swap! members assoc server
         (launch! release (assoc (settings release)
                                 :this-server   server
                                 :servers       addresses
                                 :log-directory (str (io/file directory server))
                                 :writer        (str server (swap! starts inc))))))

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
  "Waits for deposits from all running members."
  [run]
  (let [before (:deposits (audit! run))]
    (await! "deposits of three members"
            #(do (call run "a" :audit)
                 (run! (fn [server] (call run server :check)) servers)
                 (<= 3 (count (remove (set before) (:deposits (call run "a" :audited)))))))))

(defn- check-stage! [run version]
  (await-deposits! run)
  (is (= {:version version, :migrations (range 1 (inc version))} (select-keys (audit! run) [:version :migrations]))))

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

(defn- check-mixed! [{:keys [directory] :as run}]
  (testing "the new release installs a snapshot of the old one"
    (restart-from-snapshot! run "c" :new)
    (check-stage! run 0))
  (testing "the new release loads the snapshot that the old one took when it closed"
    (restart! run "b" :new)
    (check-stage! run 0))
  (testing "the status names the server that holds the machine version back"
    (await! "the blockers" #(= ["a"] (map :server (status run "b" :machine-version-blockers)))))
  (testing "the old release installs a snapshot of the new one, and follows a new leader"
    (restart-from-snapshot! run "a" :old)
    (check-stage! run 0))
  (testing "the old release reads a backup of the new one"
    (let [file (str (io/file directory "mixed.backup"))]
      (call run "c" :backup file)
      (is (= #{true} (call run "a" :verify file)))))
  (testing "a server rolls back, with the snapshot that the new release took when it closed"
    (restart! run "b" :old)
    (check-stage! run 0)))

(defn- check-upgraded! [run]
  (testing "the machine version rises once every server is upgraded"
    (restart! run "b" :new)
    (restart! run "a" :new)
    (await! "the machine version to rise" #(= 1 (:version (audit! run))))
    (check-stage! run 1))
  (testing "snapshots of the new version are installed and loaded"
    (restart-from-snapshot! run "c" :new)
    (restart! run "b" :new)
    (check-stage! run 1)))

(defn- check-end! [{:keys [acknowledged] :as run}]
  (testing "the digests agree"
    (doseq [server servers
            :let [index (status run server :index)]]
      (await! (str "the digest of " server " to be confirmed") #(<= index (or (status run server :agreed-index) 0)))
      (is (empty? (status run server :diverged)))))
  (testing "every acknowledged deposit took effect once"
    (run! #(finish! run %) servers)
    (let [{:keys [deposits fees]} (audit! run)]
      (is (= @acknowledged deposits))
      (is (pos? fees) "the new behaviour has begun"))))

(defn check!
  "Upgrades the ledger, and reports through `clojure.test`. `(launch! release options)` starts a member of the release
  `:old` or `:new`. It returns functions to `:execute` a command of the ledger, and to `:stop!` it."
  [launch!]
  (clusters/with-directory
   (fn [directory]
     (let [run {:launch!   launch!, :directory directory
                :addresses (zipmap servers (clusters/free-addresses 3))
                :members   (atom {}), :starts (atom 0), :acknowledged (atom {})}]
       (try
         (run! #(start! run % :old) servers)
         (check-stage! run 0)
         (doto run check-mixed! check-upgraded! check-end!)
         (finally
           (run! #((:stop! %)) (vals @(:members run)))))))))
