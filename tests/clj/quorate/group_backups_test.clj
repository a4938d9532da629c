(ns quorate.group-backups-test
  "A node's backup has each of its named groups, or it fails."
  (:require [clojure.java.io :as io]
            [clojure.string :as str]
            [clojure.test :refer [deftest is testing]]
            [quorate.backup :as backup]
            [quorate.cli.support :as cli]
            [quorate.clusters :as clusters :refer [failure]]
            [quorate.fluree.nodes :refer [in-directory]]
            [quorate.impl.codec.snapshots :as snapshots]
            [quorate.kv :as kv]
            [quorate.raft :as raft]
            [quorate.ring.api :as api])
  (:import (java.io Closeable InputStream)))

(set! *warn-on-reflection* true)

(def ^:private small {:log-bytes 1048576})

(def ^:private orders (assoc small :initial-state [], :reducer (fn [state entry _] [(conj state entry) :ok])))

(defn- open ^Closeable [directory more]
  (kv/open (merge small {:this-server "a", :servers ["a"], :log-directory directory, :log-level :error
                         :default-command-timeout 60000}
                  more)))

(defn- start-groups [store]
  [(raft/start-group store "orders" orders) (kv/attach (raft/start-group store "stock" (assoc small :machine :kv)))])

(defn- fill! [store]
  (let [[orders stock] (start-groups store)]
    (kv/put!! store :k "the node's")
    (raft/submit!! orders 500)
    ;; More than one piece of a part.
    (kv/put!! stock :k (byte-array 1500000))
    [orders stock]))

(defn- contents [store]
  (let [[orders stock] (start-groups store)]
    [(:value (kv/get!! store :k))
     (raft/state orders {:consistency :linearizable})
     (count (:value (kv/get!! stock :k)))]))

(def ^:private filled ["the node's" [500] 1500000])

;; The backup succeeded without them, and the restored groups served their initial states.
(deftest a-restore-brings-back-every-group
  (doseq [layout [nil {:replicas 1, :split-at ["m"]}]]
    (in-directory [root]
      (let [file (io/file root "backup")]
        (with-open [store (open (io/file root "old") layout)]
          (let [[orders] (fill! store)]
            (backup/save! store file)
            (is (apply = (inst-ms (backup/taken-at file)) (map (comp :last-backup-ms raft/status) [store orders])))))
        (is (= [["backup" true] ["orders/backup" true] ["stock/backup" true]]
               (map (juxt :part :ok?) (backup/verify file))))
        (testing "the state of a reducer is parsed"
          (with-redefs [snapshots/flaw #(with-open [^InputStream in (%)]
                                          (when (str/ends-with? (slurp in) "[500]") "Seen."))]
            (is (= ["orders/contents"] (map :part (remove :ok? (backup/verify file)))))))
        (backup/restore! file (io/file root "new"))
        (with-open [store (open (io/file root "new") layout)]
          (is (= filled (contents store))))))))

(deftest a-download-has-the-groups-or-names-the-one-that-it-lacks
  (in-directory [root]
    (api/with-server [store {:keys [url]} {}]
      (let [[orders] (fill! store)
            file     (io/file root "backup")]
        (cli/output url "backup" file)
        (is (str/includes? (cli/output url "verify" file) "stock/backup"))
        (is (str/includes? (cli/output url "export" "--from" file) "the node's"))
        (cli/output url "restore" file (io/file root "new"))
        (with-open [restored (open (io/file root "new") nil)]
          (is (= filled (contents restored))))
        (raft/close orders)
        (is (re-find #"^3 .*the group \"orders\" cannot be saved.*does not run"
                     (cli/failure url "backup" (io/file root "second"))))))))

(deftest an-export-names-the-groups-that-it-leaves-out
  (in-directory [root]
    (let [[file saved] (map #(io/file root %) ["backup" "saved"])
          export       #(apply cli/failure "localhost:1" "export" "--from" file %&)]
      (with-open [store (open (io/file root "store") nil)]
        (fill! store)
        (backup/save! store file))
      (is (re-find #"^0 .*groups \"orders\", \"stock\".*quorate restore" (export "--output" saved)))
      (is (re-find #"(?s)^1 .*\"stock\".*No keys" (export "none/" "--output" saved)))
      (with-open [^Closeable node (raft/start (assoc orders :this-server "a", :servers ["a"], :log-level :error
                                                     :log-directory (io/file root "reducer")
                                                     :default-command-timeout 60000))]
        (raft/submit!! node 1)
        (backup/save! node file)
        (is (re-find #"^1 .*state of a reducer.*quorate restore" (export)))
        (start-groups node)
        (backup/save! node file)
        (is (re-find #"(?s)^1 .*state of a reducer.*\"stock\"" (export)))))))

(deftest a-group-that-cannot-be-saved-fails-the-backup
  (in-directory [root]
    (clusters/with-nodes ["a" "b"] #(kv/open (assoc % :log-directory (io/file root (:this-server %)))) kv/close
      (fn [{store "a"}]
        (doseq [[group config cause] [["own" {:state-machine (fn [_ _]), :servers ["a"]} "manages its own snapshots"]
                                      ["waiting" orders "needs a quorum"]]]
          (with-open [^Closeable _ (raft/start-group store group (merge small config))]
            (let [{:keys [message]} (failure (backup/save! store (io/file root "backup") {:timeout-ms 3000}))]
              (is (re-find (re-pattern (str "the group \"" group "\" cannot be saved.*" cause)) (str message)))))
          (clusters/delete-tree (io/file root "a" (str "group-" group))))
        (is (= [false nil] [(.exists (io/file root "backup")) (:last-backup-ms (raft/status store))]))))))

(deftest a-server-that-never-started-a-group-takes-no-backup-without-it
  (in-directory [root]
    (clusters/with-nodes ["a" "b"] #(kv/open (assoc % :log-directory (io/file root (:this-server %)))) kv/close
      (fn [{a "a", b "b"}]
        (raft/start-group a "confined" (assoc orders :servers ["a"]))
        (is (pos? (long (:bytes (backup/save! b (io/file root "first"))))))
        (raft/start-group a "orders" orders)
        (is (re-find #"the group \"orders\" cannot be saved. It runs on \"a\""
                     (str (:message (failure (backup/save! b (io/file root "second")))))))))))

(deftest a-group-with-a-backup-of-its-own-is-neither-overwritten-nor-removed
  (in-directory [root]
    (let [place #(io/file root %)]
      (with-open [store (open (place "old") nil)]
        (backup/save! store (place "without"))
        (backup/save! (first (fill! store)) (place "orders"))
        (backup/save! store (place "with")))
      (backup/restore! (place "orders") (place "new/group-orders"))
      (is (re-find #"group-orders has data" (str (:message (failure (backup/restore! (place "with") (place "new")))))))
      (backup/restore! (place "without") (place "new"))
      (with-open [store (open (place "new") nil)]
        (is (= [nil [500] 0] (contents store)))))))
