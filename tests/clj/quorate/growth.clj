(ns quorate.growth
  "Runs the bank of examples/branches through clients while its store is split, gains servers and loses them."
  (:require [clojure.java.io :as io]
            [clojure.test :as test :refer [is testing]]
            [examples.branches :as bank]
            [quorate.backup :as backup]
            [quorate.clusters :as clusters :refer [eventually]]
            [quorate.connect.support :as support :refer [awaited]]
            [quorate.data :as d]
            [quorate.impl.testing.network :as network]
            [quorate.kv :as kv]
            [quorate.raft :as raft]
            [quorate.test :as qt])
  (:import (java.io Closeable)))

(set! *warn-on-reflection* true)

(def ^:private accounts (vec (for [branch bank/branches, number (range 4)] [branch number])))
(def ^:private money (* 1000 (count accounts)))
(def ^:private config (assoc support/config :heartbeat-ms 200))

;; ---------------------------------------------------------------------------------------------------------- load

(defn- record-failure!
  "A crash can lose a write's outcome. Any other failure is a defect."
  [history failure]
  (swap! history update (if (= :raft/command-timeout (:error (ex-data failure))) :unknown :failures) conj failure))

(def ^:private operations
  (let [between (fn [f] #(f % (rand-nth accounts) (rand-nth accounts) (inc (rand-int 50))))]
    {:transfers  (between bank/transfer!)
     :payments   (between bank/pay!)
     :totals     bank/total
     :statements bank/issue-statement!}))

(defn- start-client!
  "Runs all operations until `over` is delivered. Returns their futures."
  [cluster history over pause-ms]
  (let [client (qt/client cluster {:error-fn #(record-failure! history (:error %))})
        opened (doto (bank/open client) bank/start-clearing!)]
    (mapv (fn [[kind operation]]
            (future
              (while (not (deref over (rand-int (* 2 pause-ms)) false))
                (try
                  (swap! history update kind conj (operation opened))
                  (catch Exception e (record-failure! history e))))))
          operations)))

(defn- await-progress [history]
  (let [before @history]
    (doseq [kind (keys operations)]
      (is (eventually 120 #(< (count (before kind)) (count (@history kind)))) (str "progress of " kind)))))

;; --------------------------------------------------------------------------------------------------------- steps

(defn- check-backup [^java.io.File file]
  (clusters/with-directory
   (fn [directory]
     (backup/restore! file directory)
     (with-open [^Closeable store (kv/open (assoc config :this-server "r", :servers ["r"], :log-directory directory
                                                  :log-level :error, :log-bytes clusters/log-bytes))]
       (let [{:keys [in-transit payments] :as restored} (bank/open store)]
         (is (= money (bank/total restored)) (.getName file))
         (is (= (count @in-transit) (:count @payments)) (.getName file)))))))

(defn- add-server!
  "Starts a new server, which joins by itself. Returns the cluster with it."
  [{:keys [network] :as cluster} server]
  (#'network/listen! network server {:to server, :port #(get-in @(:state network) [:ports server])})
  (doto (update cluster :servers conj server) (qt/restart! server)))

(defn- await-phase
  "Waits until the split has reached at least `phase`, and returns its progress; nil if it has already finished."
  [store split phase]
  (let [reached (set (drop-while (complement #{phase}) [:starting :copying :sealing :purging]))]
    (loop []
      (let [progress (kv/split-progress store)]
        (cond
          (reached (:phase progress)) progress
          (not (future-done? split))  (do (Thread/sleep 2) (recur)))))))

(defn- settled? [cluster store]
  (let [{:keys [members partitions]} (raft/status store)]
    (and (= (count (qt/servers cluster)) (count (filter :voter members)))
         (every? #(and (:leader %) (empty? (:joining %)) (empty? (:leaving %))) partitions))))

(defn- step!
  "Starts a `:split`, if any, and kills a server in its `:phase`: a leader, where possible. Saves a backup meanwhile."
  [cluster history file {:keys [split phase]}]
  (let [operator (rand-nth (remove #{(qt/until-leader cluster support/wait-ms)} ["a" "b" "c"]))
        store    (qt/node cluster operator)
        running  (when split (kv/split! store [split] {:force? (empty? (kv/partitions store))}))
        progress (when split (await-phase store running phase))
        involved (filter (comp (hash-set (:partition progress) (:child progress)) :partition) (kv/partitions store))
        victim   (first (remove #(contains? #{nil operator} %)
                                (concat (shuffle (conj (map :leader involved) (qt/leader cluster))) ["a" "b"])))]
    (qt/kill! cluster victim)
    (let [saved (future (backup/save! store file))]
      (await-progress history)
      (qt/restart! cluster victim)
      (is (:bytes (awaited saved))))
    (when split
      (is (true? (awaited running))))
    (is (eventually 120 #(settled? cluster store)))
    {:killed victim, :in-phase (:phase progress), :partitions (count (kv/partitions store))}))

(defn- fill!
  "Opens the accounts, and writes `ballast` other keys after each branch, so that copying takes a while."
  [{:keys [store] :as opened} ballast]
  (d/dosync store (run! #(bank/deposit! opened % 1000) accounts))
  (doseq [branch bank/branches, batch (partition-all 100 (range ballast))]
    (kv/txn!! store {:then (mapv #(vector :put [(keyword (str (name branch) "-files")) %] (byte-array 500)) batch)})))

(defn- check-end [{:keys [in-transit payments statements] :as opened} history]
  (is (eventually 120 #(and (= {} (deref in-transit support/wait-ms nil)) (= 0 (:count @payments)))))
  (is (= #{money} (set (concat [(bank/total opened)] (:totals @history) (vals @statements)))))
  (is (apply distinct? (:statements @history)))
  (is (empty? (take 3 (:failures @history)))))

(defn grow!
  "Takes the `steps` under load, calls `report` with each result, and asserts the bank's invariants. Returns the final
  number of `:partitions`, and how often each operation ran."
  [directory {:keys [steps ballast pause-ms report]}]
  (let [cluster (atom (clusters/start 3 config))
        history (atom {})
        over    (promise)
        files   (mapv #(io/file directory (str "step-" % ".backup")) (range (count steps)))
        result  (try
                  (let [opened (doto (bank/open (qt/client @cluster)) (fill! ballast))
                        load   (into [] cat (repeatedly 2 #(start-client! @cluster history over pause-ms)))
                        layout #(kv/partitions (qt/node @cluster "a"))]
                    (doseq [[step file] (map vector steps files)]
                      (testing (pr-str step)
                        (some->> (:join step) (add-server! @cluster) (reset! cluster))
                        (report (merge step (step! @cluster history file step)))))
                    (await-progress history)
                    (deliver over true)
                    (run! deref load)
                    (check-end opened history)
                    ;; The status is local, and this server may have just restarted.
                    (raft/sync (qt/node @cluster "a") {:timeout-ms support/wait-ms})
                    (is (eventually 120 #(= (set (qt/servers @cluster)) (set (mapcat :servers (layout))))))
                    (assoc (update-vals @history count) :partitions (count (layout))))
                  (finally
                    (deliver over true)
                    (.close ^Closeable @cluster)))]
    (run! check-backup files)
    result))

(def ^:private all-steps
  [{}
   {:split :madrid, :phase :copying}
   {:split :dublin, :phase :sealing}
   {:join "d"}
   {:split :prague, :phase :starting}
   {:split :berlin, :phase :purging}
   {:join "e"}
   {:split :lisbon, :phase :copying}
   {:split :oslo, :phase :sealing}
   {:split :vienna, :phase :purging}
   {}])

(defn run-all
  "From one log on three servers to eight partitions on five. Returns the counts of assertions."
  [pause-ms]
  (binding [test/*report-counters* (ref test/*initial-report-counters*)]
    (clusters/with-directory
     #(is (= 8 (:partitions (doto (grow! % {:steps all-steps, :ballast 1000, :pause-ms pause-ms, :report prn}) prn)))))
    @test/*report-counters*))

(defn -main [& _]
  (System/exit (if (test/successful? (doto (run-all 100) prn)) 0 1)))
