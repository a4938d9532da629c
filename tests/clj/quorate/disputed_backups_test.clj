(ns quorate.disputed-backups-test
  "While the members' states differ and no majority shows which is right, a backup is taken and marked."
  (:require [clojure.java.io :as io]
            [clojure.string :as str]
            [clojure.test :refer [deftest is]]
            [quorate.backup :as backup]
            [quorate.cli.support :as cli]
            [quorate.clusters :refer [eventually]]
            [quorate.fluree.nodes :refer [in-directory]]
            [quorate.kv :as kv]
            [quorate.raft :as raft]
            [quorate.ring.api :as api]
            [quorate.test :as qt])
  (:import (quorate.java Backup)))

(set! *warn-on-reflection* true)

(defn- start-differing-group [cluster server]
  (raft/start-group (qt/node cluster server) "orders"
                    {:initial-state nil, :reducer (fn [_ _ _] [server :ok]), :log-bytes 1048576}))

;; Every server refused, just when a copy of each state was most wanted.
(deftest a-disputed-backup-says-so-and-displaces-no-other
  (in-directory [root]
    (with-open [cluster (qt/cluster 2 api/patient)]
      (let [store         (qt/node cluster "a")
            {:keys [url]} (api/serve store)
            [group]       (mapv #(start-differing-group cluster %) ["a" "b"])
            file          (io/file root "backup")
            kept          (doto (io/file root "kept") .mkdir)]
        (kv/put!! store :k 1)
        (raft/sync group)
        (cli/output url "backup" kept "--keep" "1")
        (is (= [false] (map backup/disputed? (.listFiles kept))))
        (raft/submit!! group :entry)
        (is (eventually #(= 2 (count (:diverged (raft/status group))))))
        (is (true? (:disputed? (backup/save! store file))))
        (is (Backup/isDisputed (.toPath file)))
        (is (= (:last-backup-ms (raft/status store)) (inst-ms (backup/taken-at file))))
        (is (str/includes? (cli/output url "verify" file) "is disputed"))
        (is (str/includes? (cli/output url "restore" file (io/file root "new")) "is disputed"))
        (is (re-find #"^0 Warning: the backup is disputed" (cli/failure url "backup" kept "--keep" "1")))
        (is (= [false true] (map backup/disputed? (sort (.listFiles kept)))))))))
