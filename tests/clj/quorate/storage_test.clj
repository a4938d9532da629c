(ns quorate.storage-test
  "The `:storage` option, compaction and progress reports, from Clojure and Java."
  (:require [clojure.java.io :as io]
            [clojure.test :refer [deftest is]]
            [quorate.backup :as backup]
            [quorate.clusters :as clusters]
            [quorate.impl.config :as config]
            [quorate.kv :as kv]
            [quorate.raft :as raft]
            [quorate.spi :as spi])
  (:import (clojure.lang ExceptionInfo)
           (java.io File)
           (java.time Duration)
           (quorate.java Compaction KvStore Quorate Storage)))

(set! *warn-on-reflection* true)

(defn- settings [directory & {:as more}]
  (merge {:this-server "a", :servers ["a"], :log-directory directory, :log-level :error
          :log-bytes clusters/log-bytes, :default-command-timeout 60000}
         more))

(defn- refusal [f & args]
  (try (apply f args)
       (catch ExceptionInfo e ((juxt :error :key) (ex-data e)))))

(defn- fjall? [directory]
  (boolean (some #(re-matches #"fjall-\d+" %) (.list (io/file directory "group-0/state")))))

(deftest only-members-of-a-store-take-a-storage-engine
  (is (= [:raft/config :storage]
         (refusal config/checked (settings "unused" :machine :kv, :storage :rocksdb))
         (refusal config/checked (settings "unused" :reducer vector, :storage :sled))
         (refusal kv/connect {:servers (clusters/free-addresses 1), :storage :fjall}))))

(deftest defaults-are-left-to-the-engine
  (doseq [machine [{:machine :kv} {:reducer vector}]]
    (is (= {} (-> (settings "unused" (assoc machine :storage nil)) config/checked config/for-engine
                  (select-keys [:storage :snapshot-commands]))))))

(deftest groups-choose-their-own-engine
  (clusters/with-directory
   (fn [directory]
     (with-open [store (kv/open (settings directory :storage :fjall))]
       (raft/start-group store "small" {:machine :kv, :storage :sled})
       (is (= [true false] (map fjall? [directory (io/file directory "group-small")])))
       (is (= [:raft/invalid nil] (refusal spi/compact! (raft/start-group store "sum" {:reducer vector}) 60000)))))))

(deftest compaction-reports-its-progress-and-the-space-it-freed
  (clusters/with-directory
   (fn [directory]
     (with-open [store (kv/open (settings directory))]
       (dotimes [_ 100] (kv/put!! store :k (byte-array 100000)))
       (let [{:keys [bytes-before bytes-after]} (kv/compact!! store)]
         (is (< 100000 bytes-after (- (long bytes-before) 5000000))))
       (is (nil? (spi/progress store)))
       (is (= {:phase "log", :done 0, :total 0, :part 1, :parts 1}
              (clusters/eventually (fn []
                                     (kv/compact! store)
                                     (let [progress (spi/progress store)]
                                       (when (= "log" (:phase progress)) progress))))))))))

(deftest backups-report-progress-and-survive-a-failing-callback
  (clusters/with-directory
   (fn [directory]
     (let [file (io/file directory "backup")
           seen (atom [])
           opts {:progress-fn #(swap! seen conj ((juxt :phase :done :total) %))}]
       (with-open [store (kv/open (settings (io/file directory "a")))]
         (kv/put!! store :k (byte-array 1000000))
         (is (= (:bytes (backup/save! store file {:progress-fn #(throw (ex-info "Expected." %))})) (.length file)))
         (backup/save! store file opts))
       (is (some #{["copy" (.length file) (.length file)]} @seen))
       (is (= (backup/verify file) (backup/verify file opts)))
       (is (pos-int? (:index (backup/restore! file (io/file directory "b") opts))))
       (is (= [:raft/invalid nil] (refusal backup/restore! file (io/file directory "b") opts)))))))

(deftest java-chooses-an-engine-and-compacts
  (clusters/with-directory
   (fn [^File directory]
     (with-open [^KvStore store (.open (doto (Quorate/kv "a")
                                         (.directory (.toPath directory))
                                         (.set "log-bytes" (long clusters/log-bytes))
                                         (.waitForCluster (Duration/ofMinutes 1))
                                         (.storage Storage/FJALL)))]
       (is (pos? (.bytesAfter ^Compaction @(.compact store))))
       (is (fjall? directory))))))
