(ns quorate.released.store
  "Writes data directories with this version, for the tests of later ones: `lein run -m quorate.released.store DIR`.
  `quorate.released-test` and the tests beside this namespace check their contents."
  (:require [clojure.java.io :as io]
            [quorate.backup :as backup]
            [quorate.data :as data]
            [quorate.kv :as kv]
            [quorate.locks :as locks]
            [quorate.queues :as queues]
            [quorate.raft :as raft]
            [quorate.released.fixtures :as fixtures]
            [quorate.released.values :as values]
            [quorate.replay :as replay])
  (:import (java.lang AutoCloseable)
           (java.time LocalDate)))

(set! *warn-on-reflection* true)

(defn- config [root directory more]
  (merge {:this-server             "a"
          :servers                 ["a"]
          :log-directory           (io/file root directory)
          :log-bytes               1048576
          :default-command-timeout 30000}
         more))

(defn- entry! [node entry]
  (let [result (promise)]
    (raft/new-entry node entry #(deliver result %))
    @result))

(defn- closed-store [root]
  (let [store (kv/open (config root "kv-closed" {}))]
    (dotimes [i 2000]
      (kv/put! store [:user i] {:name (str "user " i), :tags #{i :x}, :at #inst "2026-12-20"}))
    (kv/put!! store "plain" "text")
    (kv/put!! store :keyword 1.5M)
    (kv/put!! store 42 (byte-array [1 2 3]))
    (kv/put!! store "gone" 1)
    (kv/delete!! store "gone")
    (kv/cas!! store "plain" "text" "Grüße")
    @(raft/snapshot! store)
    (dotimes [i 10] (kv/put!! store [:late i] i))
    (kv/close store)))

(defn- reducer [root]
  (let [sum  (fn [state entry ctx] [(-> state (update :sum + entry) (assoc :last (:index ctx))) (:sum state)])
        node (raft/start (config root "reducer" {:initial-state {:sum 0}, :reducer sum}))]
    (run! #(entry! node %) (range 500))
    @(raft/snapshot! node)
    (dotimes [_ 100] (entry! node 1))
    (raft/close node)))

(defn- state-machine
  "Uses fluree's functions, which store the snapshots themselves."
  [root]
  (let [state    (atom {})
        folder   (io/file root "fluree-snapshots")
        snapshot #(io/file folder (str %))
        machine  {:snapshot-threshold    100
                  :state-machine         (fn [[k v] _] (swap! state assoc k v) true)
                  :snapshot-write        (fn [index done]
                                           (io/make-parents (snapshot index))
                                           (spit (snapshot index) (pr-str @state))
                                           (done))
                  :snapshot-reify        #(reset! state (read-string (slurp (snapshot %))))
                  :snapshot-install      (fn [_])
                  :snapshot-xfer         (fn [_ _])
                  :snapshot-list-indexes #(sort (map parse-long (.list folder)))}
        node     (raft/start (config root "fluree" machine))]
    (dotimes [i 350] (entry! node [(keyword (str "k" (mod i 50))) i]))
    (raft/close node)))

(defn- fill! [store]
  (reset! (data/atom store :config {}) {:workers 5})
  (swap! (data/map store :users) into (for [i (range 300)] [i {:name (str "user " i)}]))
  (swap! (data/set store :online) conj "ada" "bob")
  (kv/add!! store :visits 7)
  (kv/put!! store "same" "typed")
  @(kv/raw-put! store (.getBytes "same") (.getBytes "raw"))
  (kv/put!! store [:session 1] "x" {:ttl-ms 86400000})
  (let [mail (queues/queue store :mail)]
    (dotimes [i 5] (queues/put!! mail i))
    (queues/dead!! (queues/take!! mail) "no address")
    (queues/put!! mail :late {:delay-ms 86400000}))
  (let [events (queues/log store :events)]
    (dotimes [i 10] (queues/append!! events i))
    (with-open [^AutoCloseable reader (queues/reader events :billing)]
      (into [] (take 4) reader)
      @(queues/seen! reader)))
  (with-open [^AutoCloseable grant (locks/acquire!! store :nightly)]
    (kv/put!! store :last-token (:token grant))))

(defn- structures [root directory file more]
  (with-open [^AutoCloseable store (kv/open (config root directory more))]
    (fill! store)
    (backup/save! store (str root "/" file))))

(defn- groups [root]
  (let [machine {:initial-state 0, :reducer fixtures/sum, :log-bytes 1048576}
        node    (raft/start (config root "groups" machine))
        group   (raft/start-group node "orders" machine)]
    (dotimes [i 10]
      (raft/submit!! node i)
      (raft/submit!! group 1))
    (replay/record! node (str root "/sum.rec"))
    (raft/close node)))

(defn- fill-and-split! [store split?]
  (swap! (data/map store :users) into (for [i (range 200)] [i {:born (LocalDate/ofEpochDay i)}]))
  (kv/put!! store [:orders 1] :open {:expires-at #inst "2080-01-01"})
  (when split?
    (kv/split!! store [:orders] {:force? true, :replicas 1})
    (kv/split!! store [:users]))
  (kv/txn!! store {:then [[:put [:accounts 1] 70] [:put [:wallets 1] 30]]})
  (let [reports (queues/queue store :reports {:attempts 3, :limit {:count 50}})]
    (queues/schedule!! reports :leap {:report :leap} {:cron "0 3 29 feb *", :zone "Europe/Berlin"})
    (queues/put!! reports :broken {:id "broken"})
    (queues/dead!! (queues/take!! reports) "no data")
    (queues/put!! reports :later {:id "later", :at #inst "2080-01-01"})))

(defn- splits [root]
  (with-open [store (kv/open (config root "fjall-closed" {:storage :fjall}))]
    (fill-and-split! store false))
  (with-open [store (kv/open (config root "split-closed" {:storage :sled}))]
    (fill-and-split! store true)
    (backup/save! store (str root "/split.backup"))))

(defn- fill-jobs! [store]
  (dotimes [i 50]
    (kv/put!! store [:large i] (fixtures/large-value (- i)))
    (kv/put!! store [:large i] (fixtures/large-value i)))
  (let [ledger (queues/queue store :ledger {:concurrency 1, :retry-max-ms 5000, :retry-jitter 0.5})]
    (queues/put!! ledger 1)
    (queues/done!! (queues/take!! ledger))
    (queues/put!! ledger 2 {:id :failed})
    (queues/retry!! (queues/take!! ledger) {:delay-ms 86400000, :reason "no funds"})
    (doseq [amount [100 -30 5]]
      (queues/put!! ledger amount {:key "ada"}))
    (queues/put!! ledger 50 {:key "bob"})
    (queues/schedule!! ledger :leap 0 {:cron "0 0 3 29 feb ?", :zone "Europe/Berlin", :skip-if-unfinished? true})
    (queues/pause!! ledger)))

(defn- jobs
  "Leaves one store open, with a held job that has a successor."
  [root]
  (with-open [store (kv/open (config root "jobs-sled-closed" {:storage :sled}))]
    (fill-jobs! store)
    (backup/save! store (str root "/jobs.backup")))
  (with-open [store (kv/open (config root "jobs-fjall-closed" {:storage :fjall}))]
    (fill-jobs! store))
  ;; A short session, because the test waits for it to end.
  (let [store   (kv/open (config root "jobs-sled-killed" {:storage :sled, :session-ms 3000}))
        reindex (queues/queue store :reindex)]
    (fill-jobs! store)
    (queues/put!! reindex "v1" {:id "user-7", :successor? true})
    (queues/take!! reindex)
    (queues/put!! reindex "v2" {:id "user-7", :successor? true})))

(defn- start-with-values
  "A node that has applied the samples both before and after its snapshot."
  ^AutoCloseable [root directory machine]
  (let [node (raft/start (config root directory (assoc machine :keep-history 100)))]
    (run! #(raft/submit!! node %) [[:put :before values/samples] [:compute :computed-before]])
    @(raft/snapshot! node)
    (run! #(raft/submit!! node %) [[:put :after values/samples] [:compute :computed-after]])
    node))

(defn- machines-with-values
  "Leaves two nodes open. values.edn describes the samples as this release decodes them."
  [root]
  (with-open [node (start-with-values root "values-closed" values/machine)]
    (spit (io/file root "values.edn") (update-vals (:after (raft/state node)) values/described) :encoding "UTF-8")
    (replay/record! node (str root "/values.rec"))
    (backup/save! node (str root "/values.backup")))
  (start-with-values root "values-killed" values/machine)
  (start-with-values root "values-state-machine" (values/state-machine (atom {}))))

(defn- migrated-ledger
  "Leaves the node open, with entries after its migration and its backup."
  [root]
  (with-open [^AutoCloseable node (raft/start (config root "ledger-killed" (values/versioned 1)))]
    (dotimes [i 100] (raft/submit!! node [(mod i 10) 1.50M])))
  (let [node (raft/start (config root "ledger-killed" (values/versioned 2)))]
    (raft/await-machine-version node 2)
    (backup/save! node (str root "/ledger.backup"))
    (dotimes [_ 10] (raft/submit!! node [0 1.00M]))))

(defn- killed-store
  "Does not return."
  [root]
  (let [store (kv/open (config root "kv-killed" {}))]
    (dotimes [i 300] (kv/put!! store [:n i] (* i i)))
    (.halt (Runtime/getRuntime) 0)))

(defn -main
  "Writes fixtures to `root`: a cleanly closed store, a reducer, a state machine with user snapshots, structures and
  their backups, groups, split stores, job control, and several nodes left open when this process is killed."
  [root]
  (closed-store root)
  (reducer root)
  (state-machine root)
  (structures root "data-closed" "data.backup" {})
  (structures root "partitions" "partitions.backup" {:replicas 1, :split-at [[:orders] [:users]]})
  (groups root)
  (splits root)
  (jobs root)
  (machines-with-values root)
  (migrated-ledger root)
  (fill-and-split! (kv/open (config root "split-fjall-killed" {:storage :fjall})) true)
  (fill! (kv/open (config root "data-killed" {})))
  (killed-store root))
