(ns windows.embedded
  "Runs on Windows: whatever renames, locks, syncs or deletes files."
  (:require [clojure.java.io :as io]
            [clojure.string :as str]
            [clojure.test :refer [deftest is run-tests testing]]
            [quorate.backup :as backup]
            [quorate.kv :as kv]
            [quorate.raft :as raft]
            [quorate.test :as qt])
  (:import (clojure.lang ExceptionInfo)
           (com.sun.nio.file ExtendedOpenOption)
           (java.io Closeable File)
           (java.lang ProcessHandle)
           (java.nio.channels FileChannel)
           (java.nio.file FileSystemException Files OpenOption)
           (java.nio.file.attribute FileAttribute)))

(set! *warn-on-reflection* true)

(def ^:private patient {:timeout-ms 1500, :default-command-timeout 300000})

(defn- new-folder ^File []
  (.toFile (Files/createTempDirectory "my données " (make-array FileAttribute 0))))

(defn- open ^Closeable [folder & {:as options}]
  (kv/open (merge patient {:this-server "a", :servers ["a"], :log-directory (str folder)} options)))

(defn- write! [store numbers]
  (run! #(kv/put!! store % (.repeat (str %) 3000)) numbers))

(defn- has? [store numbers]
  (every? #(= (.repeat (str %) 3000) (:value (kv/get!! store %))) numbers))

(defn- eventually
  "Whether `holds?` becomes true within five minutes."
  [holds?]
  (some (fn [_] (or (holds?) (Thread/sleep 100))) (range 3000)))

(defn- files-in [folder]
  (filter #(.isFile ^File %) (file-seq folder)))

(defn- named [folder pattern]
  (filter #(re-matches pattern (.getName ^File %)) (file-seq folder)))

(defn- open-elsewhere?
  "Windows could not rename the directory of such a file, although Wine can."
  [^File file]
  (let [alone (into-array OpenOption [ExtendedOpenOption/NOSHARE_READ ExtendedOpenOption/NOSHARE_WRITE])]
    (try (.close (FileChannel/open (.toPath file) alone))
         false
         (catch FileSystemException _ true))))

(defn- test-clusters []
  (filter #(str/starts-with? (.getName ^File %) (str "quorate-test-" (.pid (ProcessHandle/current)) "-"))
          (.listFiles (io/file (System/getProperty "java.io.tmpdir")))))

(deftest a-test-cluster-fails-over-sends-a-snapshot-and-deletes-its-files
  (doseq [storage [:sled :fjall]]
    (testing storage
      (with-open [^Closeable cluster (qt/cluster 3 (assoc patient :storage storage :log-keep-entries 1))]
        (let [old    (qt/until-leader cluster 300000)
              others (map #(qt/node cluster %) (remove #{old} (qt/servers cluster)))]
          (write! (qt/node cluster old) (range 10))
          (qt/kill! cluster old)
          (write! (first others) (range 10 30))
          ;; This purges the log, so the former leader needs a snapshot.
          (run! kv/compact!! others)
          (is (has? (qt/restart! cluster old) (range 30)))
          (is (eventually #(<= 30 (or (:snapshot-index (raft/status (qt/node cluster old))) 0))))
          (is (= 1 (count (test-clusters))))))
      (is (empty? (test-clusters))))))

(deftest a-moved-partition-is-deleted
  (with-open [^Closeable cluster (qt/cluster 4 patient)]
    (let [store    (qt/node cluster "a")
          replicas #(for [^File directory (test-clusters)
                          server          (.listFiles directory)
                          replica         (.list ^File server)
                          :when (str/ends-with? replica "partition-2")]
                      (.getName ^File server))]
      (write! store (range 10))
      (kv/split!! store 5 {:force? true})
      (doseq [servers [["a" "b" "c"] ["b" "c" "d"]]]
        (kv/move!! store 2 servers)
        (is (eventually #(= servers (sort (replicas))))))
      (is (has? store (range 10))))))

(deftest a-store-is-locked-closed-and-converted
  (let [folder (new-folder)]
    (with-open [store (open folder :storage :sled)]
      (write! store (range 10))
      (is (some open-elsewhere? (files-in folder)))
      (is (= :raft/locked (try (open folder) (catch ExceptionInfo e (:error (ex-data e)))))))
    (is (seq (named folder #"sealed")))
    (doseq [storage [:fjall :sled]]
      (with-open [store (open folder :storage storage)]
        (is (has? store (range 10))))
      (is (= [] (filter open-elsewhere? (files-in folder)))))
    (is (every? :ok? (backup/verify folder)))))

(deftest a-copied-directory-is-recognized
  (let [folder (new-folder), copy (new-folder)]
    (with-open [store (open folder)]
      (write! store (range 3)))
    (doseq [^File file (rest (file-seq folder))
            :let [target (io/file copy (str (.relativize (.toPath folder) (.toPath file))))]]
      (if (.isDirectory file) (.mkdir target) (io/copy file target)))
    (is (false? (backup/confirm-copy! folder)))
    (is (true? (backup/confirm-copy! copy)))))

(deftest a-split-store-is-backed-up-and-restored
  (let [file (io/file (new-folder) "backup"), restored (new-folder)]
    (with-open [store (open (new-folder))]
      (write! store (range 10))
      (kv/split!! store 5 {:force? true})
      (backup/save! store file))
    (with-open [in (io/input-stream file)]
      (backup/restore! in restored))
    (with-open [store (open restored)]
      (is (has? store (range 10))))))

(deftest a-reducer-restarts-from-its-snapshot
  (let [config (merge patient {:this-server   "a", :servers ["a"], :log-directory (str (new-folder))
                               :initial-state 0, :reducer (fn [sum n _] [(+ sum n) :ok])})]
    (with-open [^Closeable node (raft/start config)]
      (raft/submit!! node 5)
      @(raft/snapshot! node))
    (with-open [^Closeable node (raft/start config)]
      (is (= 5 (raft/state node {:consistency :linearizable}))))))

(deftest a-panic-unwinds-and-is-caught
  (let [folder (new-folder)]
    (with-open [store (open folder :storage :fjall)]
      (write! store (range 3)))
    ;; fjall panics if a journal is not a file.
    (.mkdir (io/file (.getParentFile ^File (first (named folder #"keyspaces"))) "9.jnl"))
    (is (some #(str/includes? (:found %) "panicked at") (backup/verify folder)))
    (with-open [store (open folder)]
      (is (has? store (range 3))))
    (is (seq (named folder #".*\.corrupt-\d+")))))

(defn -main []
  (let [{:keys [fail error]} (run-tests 'windows.embedded)]
    (System/exit (min 1 (+ fail error)))))
