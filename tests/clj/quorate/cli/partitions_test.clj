(ns quorate.cli.partitions-test
  "Splitting and recovering partitions through the command line and HTTP."
  (:require [clojure.java.io :as io]
            [clojure.string :as str]
            [clojure.test :refer [deftest is testing]]
            [quorate.backup :as backup]
            [quorate.cli.support :refer [failure objects output]]
            [quorate.clusters :as clusters :refer [eventually]]
            [quorate.kv :as kv]
            [quorate.ring.api :as api]
            [quorate.ring.cluster :as cluster]
            [quorate.spi :as spi]
            [quorate.test :as qt]))

(set! *warn-on-reflection* true)

(deftest the-first-split-needs-confirmation
  (with-open [cluster (qt/cluster 1 api/patient)]
    (let [store (qt/node cluster "a"), {:keys [url] :as server} (api/serve store)]
      (run! #(output url "put" % "v") ["a" "z"])
      (is (re-find #"(?s)^1 - .*rerun with --force" (failure url "split" "m")))
      (is (= 409 (api/status server "POST /_partitions/split?at=m")))
      (is (seq (:differences (first (objects url "split" "m" "--dry-run" "--force")))))
      (is (not (spi/partitioned? store)))
      (is (= "A partition now starts at m." (output url "split" "m" "--force")))
      (is (= [{:differences [], :exists true}] (objects url "split" "m" "--dry-run")))
      (output url "split" "[:users]" "--keys" "edn")
      (output url "split" "n" "--keys" "text")
      (let [[{:keys [partitions replicas]}] (objects url "status")]
        (is (= [nil "n" ["users"] "m"] (map :from partitions)))
        (is (nil? replicas) "new servers join without partition settings"))
      (is (= "a\nz" (output url "keys")))
      (is (= "No split is in progress." (output url "split" "--cancel")))
      (is (str/starts-with? (failure url "split") "2 "))
      (is (str/starts-with? (failure url "split" "_tokens" "--force") "1 ")))))

(deftest the-status-says-whether-the-loss-of-a-zone-is-survived
  (with-open [cluster (qt/cluster 3 #(assoc api/patient :zone (str "zone-" %)))]
    (let [{:keys [url]} (api/serve (qt/node cluster "a"))]
      (is (eventually #(re-find #"(?s)zone-c +c.*survives the loss of any one zone" (output url "status"))))
      (qt/kill! cluster "c")
      (is (eventually 120 #(str/includes? (output url "status") "Losing zone \"zone-b\" would leave the cluster")))
      (is (= {:survives false, :critical ["zone-a" "zone-b"]}
             (select-keys (:zones (first (objects url "status"))) [:survives :critical]))))))

(deftest splits-and-recoveries-need-an-admin-token
  (with-open [cluster (qt/cluster 1 (assoc api/patient :replicas 1))]
    (let [server (api/serve (qt/node cluster "a") :admin-token api/admin)
          writer (api/with-token server {:write [""], :write_edn [""]})]
      (doseq [request ["GET /_partitions/split?at=m" "POST /_partitions/split?at=1&edn=true&keys=edn"
                       "DELETE /_partitions/split" "POST /_partitions/1/recover?force=true&empty=true"]]
        (is (= 403 (api/status writer request)) request))))
  (testing "the report that needs no token has no split key"
    (is (= {} (:status (cluster/own-report {} {:split {:key "secret"}, :unsplittable [{:reason "secret"}]}))))))

(deftest a-lost-partition-is-recovered-from-a-backup
  (with-open [cluster (clusters/start 3 (assoc api/patient :replicas 1))]
    (let [store (qt/node cluster "a"), {:keys [url]} (api/serve store)]
      (output url "put" "k" "v")
      (kv/move!! store 1 ["c"])
      (backup/save! store (io/file (:data-dir (spi/settings store)) "monday.backup"))
      (is (str/includes? (output url "recover" "--partition" 1) "needs no recovery"))
      (qt/kill! cluster "c")
      (is (eventually 120 #(nil? (:leader (first (kv/partitions store))))))
      (is (re-find #"(?s)Unreachable: c.*--from FILE or --empty" (output url "recover" "--partition" 1)))
      (is (re-find #"^1 Copy the backup" (failure url "recover" "--partition" 1 "--force" "--from" "../monday.backup")))
      (is (str/starts-with? (failure url "recover" "data" "--force" "--empty") "2 "))
      (is (str/includes? (output url "recover" "--partition" 1 "--force" "--from" "monday.backup") "is recovered"))
      (is (= "k" (output url "keys"))))))
