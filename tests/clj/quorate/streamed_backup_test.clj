(ns quorate.streamed-backup-test
  "Backups of a server whose disk has no room for a snapshot."
  (:require [clojure.java.io :as io]
            [clojure.test :refer [deftest is testing]]
            [quorate.backup :as backup]
            [quorate.cli.support :refer [run]]
            [quorate.clusters :as clusters :refer [eventually]]
            [quorate.kv :as kv]
            [quorate.raft :as raft]
            [quorate.ring.api :as api]
            [quorate.spi :as spi])
  (:import (clojure.lang ExceptionInfo)
           (java.io Closeable File InputStream)
           (java.util Arrays Random)))

(set! *warn-on-reflection* true)

(defn- open-store ^Closeable [directory config]
  (kv/open (merge {:this-server "a", :servers ["a"], :log-directory (str directory), :log-level :error
                   :default-command-timeout 60000}
                  config)))

(def ^:private ks [:a :b :c :d :n :o :p :q])

(defn- value ^bytes [k]
  (let [octets (byte-array 900000)]
    (.nextBytes (Random. (long (hash k))) octets)
    octets))

(defn- has-all? [store]
  (every? #(Arrays/equals (value %) ^bytes (:value @(kv/get store %))) ks))

(defn- snapshot-bytes [directory]
  (->> (file-seq directory) (filter #(re-find #"/snapshots/" (str %))) (map #(.length ^File %)) (reduce +)))

(defn- open-stream ^InputStream [store]
  (let [{:keys [stream bytes]} (spi/backup-content @(spi/open-backup! store 60000))]
    (is (nil? bytes) "It is streamed.")
    stream))

(deftest a-server-without-room-streams-its-backups
  (doseq [config [{:storage :sled} {:storage :fjall, :replicas 1, :split-at [:m]}]]
    (clusters/with-directory
     (fn [directory]
       (let [[data saved downloaded restored] (map #(io/file directory %) ["data" "saved" "downloaded" "restored"])]
         (with-open [store (open-store data config)]
           (doseq [k ks] (kv/put!! store k (value k))))
         (with-open [store (open-store data (assoc config :disk-reserve-bytes (bit-shift-left 1 50)))]
           (is (eventually #(re-find #"nearly full" (str (:problem (raft/status store))))))
           (testing "an abandoned backup makes way for the next"
             (with-open [in (open-stream store)]
               (is (= 100 (count (.readNBytes in 100)))))
             (is (eventually #(backup/save! store saved))))
           (is (= 0 (first (run (:url (api/serve store)) "backup" (str downloaded)))))
           (is (= (.length ^File saved) (.length ^File downloaded)))
           (is (< (long (snapshot-bytes data)) 900000) "No file was written.")
           (testing "a stream that its server does not finish is not mistaken for a backup"
             (with-open [in (open-stream store)]
               (.close store)
               (is (thrown? ExceptionInfo (.readAllBytes in))))))
         (backup/restore! downloaded restored)
         (with-open [store (open-store restored config)]
           (is (has-all? store))))))))
