(ns quorate.error-details-test
  "Facts that the engine also mentions in messages reach the JVM as data."
  (:require [clojure.java.io :as io]
            [clojure.test :refer [deftest is]]
            [quorate.backup :as backup]
            [quorate.clusters :refer [with-directory]]
            [quorate.kv :as kv]
            [quorate.spi :as spi]))

(set! *warn-on-reflection* true)

(defn- open ^java.io.Closeable [directory server more]
  (kv/open (merge {:this-server server, :servers [server], :log-directory (io/file directory "data")} more)))

(deftest a-directory-of-another-server-names-its-owner
  (with-directory
    (fn [directory]
      (with-open [store (open directory "a" nil)]
        (kv/put!! store :k 1 {:timeout-ms 60000}))
      (is (= {:error :raft/invalid, :owner "a"}
             (try (.close (open directory "b" nil))
                  (catch clojure.lang.ExceptionInfo e (select-keys (ex-data e) [:error :owner]))))))))

(deftest a-backup-gives-the-layout-of-its-store
  (doseq [layout [nil {:replicas 1, :split-at [[:m "]"]], :raw-split-at ["k"]}]]
    (with-directory
      (fn [directory]
        (let [file (io/file directory "backup")]
          (with-open [store (open directory "a" layout)]
            (kv/put!! store :k 1 {:timeout-ms 60000})
            (backup/save! store file))
          (is (= layout (spi/backup-layout file))))))))
