(ns quorate.released-test
  "Data directories of released versions (tests/released) open without a conversion, and are complete."
  (:require [clojure.java.io :as io]
            [clojure.string :as str]
            [clojure.test :refer [deftest is testing]]
            [quorate.backup :as backup]
            [quorate.clusters :as clusters]
            [quorate.kv :as kv]
            [quorate.raft :as raft]
            [quorate.released.fixtures :as fixtures :refer [releases unpack with-data]]))

(set! *warn-on-reflection* true)

(defn- config [directory more]
  (merge {:this-server "a", :servers ["a"], :log-directory directory, :log-level :error,
          :log-bytes clusters/log-bytes, :default-command-timeout 30000} more))

(defn- with-store [directory storage f]
  (let [store (kv/open (config directory {:storage storage}))]
    (try (f store)
         (finally (kv/close store)))))

(defn- state-of
  "The result of `read` after a node with the configuration `more` has applied everything in its `directory`."
  [directory more read]
  (let [node (raft/start (config directory more))]
    (try (raft/sync node)
         (read node)
         (finally (raft/close node)))))

(defn- check-closed-store [store]
  (let [value #(:value (kv/get!! store %))]
    (is (= 2013 (kv/count-keys!! store nil)))
    (is (= {:name "user 7", :tags #{7 :x}, :at #inst "2026-12-20"} (value [:user 7])))
    (is (= ["Grüße" 1.5M [1 2 3] nil 9]
           [(value "plain") (value :keyword) (vec (value 42)) (value "gone") (value [:late 9])]))
    (is (< 2006 (:revision (kv/put!! store "new" 1))) "revisions go on")))

(defn- reducer [state entry ctx]
  [(-> state (update :sum + entry) (assoc :last (:index ctx))) (:sum state)])

(defn- fluree-machine
  "A state machine over the atom `state`, with its snapshots in the folder `snapshots`."
  [state snapshots]
  (let [snapshot #(io/file snapshots (str %))]
    {:snapshot-threshold    100
     :state-machine         (fn [[k v] _] (swap! state assoc k v) true)
     :snapshot-write        (fn [index done] (spit (snapshot index) (pr-str @state)) (done))
     :snapshot-reify        #(reset! state (read-string (slurp (snapshot %))))
     :snapshot-install      (fn [_])
     :snapshot-xfer         (fn [_ _])
     :snapshot-list-indexes #(sort (map parse-long (.list (io/file snapshots))))}))

(deftest what-a-release-stored-opens-and-is-whole
  (is (seq (releases)))
  (doseq [release (releases), storage [nil :fjall]]
    (testing (str release " " storage)
      (with-data
       release
       (fn [directory]
         (with-store (io/file directory "kv-closed") storage check-closed-store)
         (with-store (io/file directory "kv-killed") storage
           (fn [store]
             (is (= 300 (kv/count-keys!! store nil)))
             (is (= 89401 (:value (kv/get!! store [:n 299]))))))
         (is (= {:sum 124850, :last 600}
                (state-of (io/file directory "reducer") {:initial-state {:sum 0}, :reducer reducer} raft/state)))
         (let [state (atom {})]
           (is (= [50 349]
                  (state-of (io/file directory "fluree") (fluree-machine state (io/file directory "fluree-snapshots"))
                            (fn [_] [(count @state) (:k49 @state)]))))))))))

(deftest the-format-number-is-current-after-a-quick-close
  ;; A poll used to save it, so a directory could claim a format whose release cannot read its log.
  (doseq [release (releases)]
    (with-data
     release
     (fn [directory]
       (doseq [child ["kv-killed" "new"]]
         (with-store (io/file directory child) nil
           (fn [store] (clusters/eventually #(= fixtures/cluster-version (:level (raft/status store))))))
         (is (= fixtures/data-format (fixtures/format-of (io/file directory child))) (str release " " child)))))))

(deftest what-a-release-stored-can-be-split
  (doseq [release (releases)]
    (testing (str release)
      (with-data
       release
       (fn [directory]
         (with-store (io/file directory "kv-closed") nil
           (fn [store]
             (let [users  #(into [] (kv/entries store [:user]))
                   before (users)
                   split  (kv/split! store [:user 1000] {:force? true, :replicas 1})
                   counts (into [] (take-while some?)
                                (repeatedly #(when-not (future-done? split) (:value (kv/add!! store [:visits] 1)))))]
               (is (true? @split))
               (is (= (range 1 (inc (count counts))) counts))
               (is (= before (users)) "values and revisions are kept")
               (kv/delete!! store [:visits]))))
         (with-store (io/file directory "kv-closed") nil
           (fn [store]
             (check-closed-store store)
             (is (= [nil [:user 1000]] (map :from (kv/partitions store)))))))))))

(deftest a-backup-of-a-released-version-bootstraps-a-cluster
  (clusters/with-directory
   (fn [directory]
     (unpack (io/file "tests/released/31e8860") directory)
     (let [restored (fn [from] (let [to (str (io/file directory (str (gensym from))))]
                                 ;; A backup is a snapshot file.
                                 (backup/restore! (first (.listFiles (io/file directory from "group-0/snapshots"))) to)
                                 to))]
       (doseq [storage [nil :fjall]]
         (with-store (restored "kv-closed") storage #(is (= "Grüße" (:value (kv/get!! % "plain"))))))
       (is (= 500 (:last (state-of (restored "reducer") {:initial-state {:sum 0}, :reducer reducer} raft/state))))))))

(deftest what-a-newer-version-stored-is-refused-by-name
  (clusters/with-directory
   (fn [directory]
     (spit (io/file directory "node") "quorate-node 999\nwhatever it says\n")
     (let [sentence (try (kv/close (kv/open (config directory {}))) "nothing was refused"
                         (catch Exception e (ex-message e)))]
       (is (str/includes? sentence "has format 999, this version of Quorate knows"))
       (is (str/includes? sentence "use a newer one"))))))
