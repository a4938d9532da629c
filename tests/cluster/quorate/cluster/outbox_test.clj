(ns quorate.cluster.outbox-test
  "A state machine is safe with no option set. A ledger with an outbox, in Clojure and in Java, meets each kind of fault
  while payments go on. All that it shows must agree with one history, and every stall must show in its status.

  The servers are `quorate.cluster.outbox-server` and OutboxServer.java. They answer `[:pay id kind]`, `[:read]`,
  `[:local]`, `[:journal]`, `[:status]` and `[:backup]`; `[:hog]` takes half of the heap until `[:free]`. A `:large`
  payment needs the other half, and a `:stuck` one waits while the file `hang` exists. They print what their watch
  sees, and each payment that they send, to stderr."
  (:require [clojure.edn :as edn]
            [clojure.java.io :as io]
            [clojure.test :refer [deftest is testing]]
            [quorate.backup :as backup]
            [quorate.cluster.clients :as clients]
            [quorate.cluster.nodes :as nodes]
            [quorate.cluster.outbox-history :as history]
            [quorate.cluster.process :as process]
            [quorate.clusters :as clusters])
  (:import (javax.tools ToolProvider)))

(set! *warn-on-reflection* true)

(def ^:private names ["a" "b" "c"])
(def ^:private pause-ms "Between two payments of the load, and between two looks at a status." 150)
(def ^:private founding-ms "More than empty servers need to found a cluster, if they are going to." 5000)

;; ------------------------------------------------------------------------------------------------------- servers

(defn- start!
  "Starts `server` with the code that was deployed last."
  [{:keys [folder main paths addresses code running processes earlier]} server]
  (let [{:keys [version opening servers]} @code
        floor   (if (.exists (io/file folder server)) (count (:journal @earlier)) 0)
        args    (into [folder server (str version) (str opening)] (map #(str % "=" (addresses %))) servers)
        started (assoc (process/interactive ["-Xmx256m"] main args :paths paths)
                       :server server, :floor floor, :local (atom []))]
    (swap! processes conj started)
    (swap! running assoc server started)))

(defn- kill! [{:keys [running]} server]
  (let [killed (@running server)]
    (swap! running dissoc server)
    (process/kill-9 killed)))

(defn- ask-process [{:keys [local] :as asked} command]
  (locking local
    (let [answer (try (clients/ask-all asked command)
                      (catch Exception e
                        (if (= 137 (process/wait-exit asked 10)) {:error :killed} (throw e))))]
      (when (= [:local] command)
        (some->> (:result answer) (swap! local conj)))
      answer)))

(defn- ask [{:keys [running]} server command]
  (ask-process (@running server) command))

(defn- await-answer
  "The first result of `command` on `server` that satisfies `wanted?`."
  [{:keys [running] :as run} server what command wanted?]
  (process/await! (str server " " what) clients/wait-seconds (vals @running)
                  #(let [{:keys [result] :as answer} (ask run server command)]
                     (if (and result (wanted? result))
                       result
                       (do (Thread/sleep (long pause-ms))
                           (clusters/->Miss answer))))))

(defn- await-status [run server what wanted?]
  (await-answer run server what [:status] wanted?))

(defn- await-problem [run server pattern]
  (await-status run server (str "to report " pattern) #(some->> (:problem %) (re-find pattern))))

(defn- await-voters [run]
  (doseq [server names]
    (await-status run server "to be one of three voters" #(and (= 3 (:voters %)) (#{:leader :follower} (:role %))))))

(defn- leader [run]
  (clusters/eventually clients/wait-seconds
                       #(first (filter (fn [server] (= :leader (:role (:result (ask run server [:status]))))) names))))

;; ------------------------------------------------------------------------------------------------------ payments

(defn- pay!
  "Submits a new payment once, and returns the answer."
  [{:keys [ids answers confirmed]} asked kind]
  (let [id     (swap! ids inc)
        answer (ask-process asked [:pay id kind])]
    (swap! answers assoc id answer)
    (when (:result answer)
      (reset! confirmed id))
    answer))

(defn- pay-until-confirmed! [{:keys [running] :as run} server]
  (process/await! (str server " to confirm a payment") clients/wait-seconds (vals @running)
                  #(let [answer (pay! run (@running server) :plain)]
                     (or (:result answer) (do (Thread/sleep (long pause-ms)) (clusters/->Miss answer))))))

(defn- read! [{:keys [confirmed reads]} asked]
  (let [after @confirmed]
    (when-let [state (:result (ask-process asked [:read]))]
      (swap! reads conj {:state state, :after after}))))

(defn- use-until!
  "Reads and pays on `server`, whenever it runs."
  [{:keys [running] :as run} server stop]
  (while (not (deref stop (* (count names) pause-ms) false))
    (when-let [asked (@running server)]
      (ask-process asked [:local])
      (when (read! run asked)
        (pay! run asked :plain)))))

(defn- under-load [run f]
  (let [stop  (promise)
        users (mapv #(future (use-until! run % stop)) names)]
    (try (f)
         (finally (deliver stop true)
                  (run! deref users)))))

(defn- observed [k started]
  (keep (comp k edn/read-string second) (re-seq #"observed (\{.*\})\n" (process/err-text started))))

(defn- check-history!
  "Waits until every server has settled every payment, and checks all that was seen so far."
  [{:keys [running processes answers reads earlier] :as run}]
  (run! #(pay-until-confirmed! run %) (keys @running))
  (doseq [[server asked] @running
          :let [{:keys [length]} (await-answer run server "to settle its payments" [:read] (comp empty? :outbox))]]
    (read! run asked)
    (clusters/poll (str "the watch of " server) clients/wait-seconds
                   #(<= length (:length (last (observed :watched asked)) 0))))
  (let [shown   (mapv #(assoc % :local @(:local %), :watched (vec (observed :watched %))) @processes)
        sent    (frequencies (mapcat #(observed :sent %) @processes))
        journal (await-answer run "a" "to read its journal" [:journal] any?)]
    (history/check journal {:answers @answers, :reads @reads, :processes shown, :sent sent, :earlier @earlier})
    (reset! earlier {:journal journal, :sent sent})))

;; -------------------------------------------------------------------------------------------------------- faults

(defn- restart! [run server]
  (kill! run server)
  (start! run server)
  ;; At once, since a replay is short.
  (ask run server [:local]))

(defn- grow!
  "Two empty servers start while the only one with data is down."
  [{:keys [code running] :as run}]
  (kill! run "a")
  (swap! code assoc :servers names)
  (run! #(start! run %) ["b" "c"])
  (run! #(ask run % [:status]) ["b" "c"])
  (Thread/sleep (long founding-ms))
  (is (:error (pay! run (@running "b") :plain)) "the new servers found no cluster of their own")
  (await-problem run "b" #"no answer from a")
  (start! run "a")
  (await-voters run))

(defn- crash-all! [run]
  (pay-until-confirmed! run "a")
  (run! #(kill! run %) ["a" "b"])
  (await-problem run "c" #"quorum|leader|majority")
  (kill! run "c")
  (run! #(start! run %) names)
  (run! #(ask run % [:local]) names))

(defn- exhaust-heap!
  "The leader alone has no room for a payment."
  [{:keys [running] :as run}]
  (let [starved (leader run)
        healthy (first (remove #{starved} names))
        logged  #(re-find #"OutOfMemoryError: Java heap space" (process/err-text (@running starved)))]
    (ask run starved [:hog])
    ;; An election may refuse the payment.
    (clusters/eventually clients/wait-seconds #(or (logged) (do (pay! run (@running starved) :large) (logged))))
    (await-problem run starved #"OutOfMemoryError at entry \d+")
    (is (= [:raft/unavailable :raft/unavailable] (mapv #(:error (ask run starved [%])) [:local :read])))
    (pay-until-confirmed! run healthy)
    (ask run starved [:free])))

(defn- hang! [{:keys [folder running] :as run}]
  (let [hang (doto (io/file folder "hang") (spit ""))]
    (clusters/eventually clients/wait-seconds #(= :raft/command-timeout (:error (pay! run (@running "a") :stuck))))
    ;; The first timeout may have been that of an election, which dropped the payment.
    (pay! run (@running "b") :stuck)
    (run! #(await-problem run % #"stuck applying entry \d+") names)
    (io/delete-file hang)
    (doseq [server names]
      (await-status run server "to have no problem" (comp nil? :problem)))))

(defn- change-initial-state! [{:keys [code] :as run}]
  (swap! code update :opening * 5)
  (pay-until-confirmed! run "a")
  (restart! run "a"))

(defn- wipe! [{:keys [folder] :as run}]
  (kill! run "c")
  (clusters/delete-tree (io/file folder "c"))
  (start! run "c")
  (await-voters run))

(defn- deploy! [{:keys [code] :as run} version]
  (swap! code assoc :version version)
  (doseq [server names]
    (restart! run server)
    (pay-until-confirmed! run server))
  (doseq [server names]
    (await-status run server (str "to reach version " version) #(= version (:version %)))))

(defn- upgrade-twice!
  "Version 2 converts to cents. Version 3 has dropped that migration, so no crash may need it again."
  [run]
  (let [before (:index (await-status run "a" "to answer" any?))]
    (deploy! run 2)
    (doseq [server names]
      (await-status run server "to take a snapshot after the migration" #(< before (:snapshot-index %))))
    (deploy! run 3)))

(defn- restore!
  "Every disk is lost just after a backup. It runs without load, whose later payments would be lost too."
  [{:keys [folder] :as run}]
  (await-answer run "b" "to take a backup" [:backup] any?)
  (doseq [server names]
    (kill! run server)
    (clusters/delete-tree (io/file folder server)))
  (backup/restore! (io/file folder "backup") (io/file folder "a"))
  (run! #(start! run %) names)
  (await-voters run))

(defn- loaded [fault!]
  (fn [run] (under-load run #(fault! run))))

(def ^:private faults
  [["kill -9 of the only server" (loaded #(restart! % "a"))]
   ["growth from one server" (loaded grow!)]
   ["kill -9 of all servers" (loaded crash-all!)]
   ["an OutOfMemoryError on one server" (loaded exhaust-heap!)]
   ["a hung entry" (loaded hang!)]
   ["a changed initial state" (loaded change-initial-state!)]
   ["a wiped disk" (loaded wipe!)]
   ["two upgrades" (loaded upgrade-twice!)]
   ["a backup and restore" restore!]])

(defn- survive!
  "Starts the program `main`, which is below `paths`, on `servers`, and takes it through `faults`."
  [folder main paths servers faults]
  (let [run {:folder    folder, :main main, :paths paths
             :addresses (zipmap names (clusters/free-addresses 3))
             :code      (atom {:version 1, :opening history/opening-balance, :servers servers})
             :running   (atom {}), :processes (atom [])
             :ids       (atom 0), :confirmed (atom nil), :answers (atom {}), :reads (atom []), :earlier (atom nil)}]
    (run! #(start! run %) servers)
    (dotimes [_ 50] (pay-until-confirmed! run "a"))
    (check-history! run)
    (doseq [[fault fault!] faults]
      (testing fault
        (fault! run)
        (check-history! run)))))

(defn- compile-java! [folder]
  (let [options ["-proc:none" "-cp" (process/classpath) "-d" folder "tests/cluster/quorate/cluster/OutboxServer.java"]]
    (is (zero? (.run (ToolProvider/getSystemJavaCompiler) nil nil nil (into-array String options))))))

(deftest a-ledger-in-clojure-keeps-one-history
  (nodes/with-folder #(survive! % 'quorate.cluster.outbox-server ["tests/cluster"] ["a"] faults)))

(deftest a-ledger-in-java-keeps-one-history
  (nodes/with-folder
    (fn [folder]
      (compile-java! folder)
      (survive! folder "quorate.cluster.OutboxServer" [folder] ["a"] faults))))
